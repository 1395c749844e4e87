//! Tests of the event formats, above all that they yield the same content.

use super::*;
use crate::base::ids::FedId;
use crate::base::signature::SigningKey;
use proptest::prelude::*;

fn tenant() -> TenantId {
    TenantId::new("default").expect("valid")
}

fn structured(text: &str) -> Result<Content, EventError> {
    from_structured(&tenant(), text.as_bytes())
}

fn plain(text: &str) -> Result<Content, EventError> {
    from_plain(&tenant(), text.as_bytes()).map(|(content, _)| content)
}

const EXAMPLE: &str = r#"{"specversion":"1.0","id":"A-1","source":"/repos/etcd","type":"git.commit",
    "time":"2013-06-07T00:43:32Z","datacontenttype":"application/json","data":{"tree":"77","parents":[1.0]},"nothing":null}"#;

#[test]
fn a_structured_event_becomes_content() {
    let content = structured(EXAMPLE).expect("accepted");
    assert_eq!(content.key, EventKey::new("/repos/etcd", "A-1").expect("valid"));
    let attributes = [("time", "2013-06-07T00:43:32Z"), ("type", "git.commit")];
    assert_eq!(content.attributes, attributes.map(|(name, value)| (name.to_owned(), value.to_owned())));
    assert_eq!(content.content_type, JSON_TYPE);
    assert_eq!(content.payload, br#"{"parents":[1],"tree":"77"}"#);
    assert_eq!(content.supersedes, None);
}

#[test]
fn the_same_event_in_binary_mode_has_the_same_hash() {
    let headers: [(&str, &[u8]); 5] = [
        ("specversion", b"1.0"),
        ("ID", b"A-1"),
        ("Source", b"/repos/etcd"),
        ("type", b"git.commit"),
        ("time", b"2013-06-07T00:43:32Z"),
    ];
    let body = br#" { "tree" : "77", "parents": [1] } "#;
    for content_type in ["application/json", "Application/JSON; charset=\"UTF-8\""] {
        let binary = from_binary(&tenant(), headers, Some(content_type), body).expect("accepted");
        assert_eq!(binary.hash(), structured(EXAMPLE).expect("accepted").hash());
    }
}

#[test]
fn a_missing_content_type_of_data_is_json() {
    let with =
        r#"{"specversion":"1.0","id":"1","source":"s","type":"t","datacontenttype":"application/json","data":[1]}"#;
    let without = r#"{"specversion":"1.0","id":"1","source":"s","type":"t","data":[1]}"#;
    let base64 = r#"{"specversion":"1.0","id":"1","source":"s","type":"t","datacontenttype":"application/json","data_base64":"WyAxIF0="}"#;
    assert_eq!(structured(with), structured(without));
    assert_eq!(structured(with), structured(base64));
}

#[test]
fn bytes_that_are_not_json_stay_as_they_are() {
    let event = r#"{"specversion":"1.0","id":"1","source":"s","type":"t","datacontenttype":"application/cbor","data_base64":"AP8="}"#;
    assert_eq!(structured(event).expect("accepted").payload, [0, 255]);
    let text =
        r#"{"specversion":"1.0","id":"1","source":"s","type":"t","datacontenttype":"text/plain","data":"a\u0020{"}"#;
    assert_eq!(structured(text).expect("accepted").payload, b"a {");
}

#[test]
fn header_values_are_percent_decoded_and_unquoted() {
    let headers: [(&str, &[u8]); 5] = [
        ("specversion", b"1.0"),
        ("id", b"\"a \\\"b\\\"\""),
        ("source", b"/a%2520b"),
        ("type", b"t%25"),
        ("subject", b"Euro%20%E2%82%AC%20%F0%9F%98%80"),
    ];
    let content = from_binary(&tenant(), headers, None, b"").expect("accepted");
    assert_eq!(content.key, EventKey::new("/a%20b", "a \"b\"").expect("valid"));
    assert_eq!((content.attributes[0].1.as_str(), content.attributes[1].1.as_str()), ("Euro € 😀", "t%"));
    for bad in [&b"%E2"[..], b"%zz", b"%2", b"\xff"] {
        let headers: [(&str, &[u8]); 4] = [("specversion", b"1.0"), ("id", b"1"), ("source", b"s"), ("type", bad)];
        assert_eq!(from_binary(&tenant(), headers, None, b""), Err(EventError::Header("type".into())));
    }
    let twice: [(&str, &[u8]); 2] = [("id", b"1"), ("ID", b"2")];
    assert_eq!(from_binary(&tenant(), twice, None, b""), Err(EventError::Header("id".into())));
}

#[test]
fn a_source_in_a_header_is_judged_as_it_was_written() {
    let sent = |source: &'static [u8]| {
        let headers = [("specversion", &b"1.0"[..]), ("id", b"1"), ("source", source), ("type", b"t")];
        from_binary(&tenant(), headers, None, b"")
    };
    assert_eq!(sent(b"/repos/%C3%BC%20x").expect("accepted").key.source(), "/repos/ü x");
    let refused = sent(b"/my shop").expect_err("a space").to_string();
    assert!(refused.contains("write /my%20shop"), "{refused}");
}

#[test]
fn an_instant_has_one_settled_spelling_and_that_one_keeps_its_hash() {
    let timed = |time: &str| structured(&EXAMPLE.replace("2013-06-07T00:43:32Z", time)).expect("accepted");
    let typed = timed("2013-06-07T02:43:32.000+02:00");
    let known = structured(EXAMPLE).expect("accepted");
    assert_ne!(typed.hash(), known.hash(), "what a client signed stays what it signed");
    assert_eq!((typed.settled(), typed.settled_hash()), (Some(known.clone()), known.hash()));
    assert_eq!((known.settled(), known.settled_hash()), (None, known.hash()));
}

#[test]
fn what_was_stored_before_these_rules_is_still_valid() {
    let attributes =
        [("time", "yesterday"), ("type", "a\u{7}")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let key = EventKey::new("my shop", "1").expect("valid");
    let stored = Content { key, attributes: attributes.into(), ..structured(EXAMPLE).expect("accepted") };
    assert_eq!((stored.check(), stored.settled()), (Ok(()), None));
}

#[test]
fn an_appeal_is_written_with_two_attributes() {
    let event = r#"{"specversion":"1.0","id":"2","source":"s","type":"t","supersedesid":"1"}"#;
    let content = structured(event).expect("accepted");
    assert_eq!(content.supersedes, Some(EventKey::new("s", "1").expect("valid")));
    assert!(content.attributes.iter().all(|(name, _)| name == "type"));
    let only_source = r#"{"specversion":"1.0","id":"2","source":"s","type":"t","supersedessource":"1"}"#;
    assert_eq!(structured(only_source), Err(EventError::Missing(SUPERSEDES_ID)));
    let itself = r#"{"specversion":"1.0","id":"2","source":"s","type":"t","supersedesid":"2"}"#;
    assert_eq!(structured(itself), Err(EventError::Content(ContentError::SupersedesItself)));
}

#[test]
fn wrong_events_are_refused_with_a_reason() {
    let base = |more: &str| format!(r#"{{"specversion":"1.0","id":"1","source":"s","type":"t"{more}}}"#);
    let refused: Vec<(String, &str)> = vec![
        ("[]".into(), "an event must be a JSON object, not an array"),
        (r#"{"id":"1","source":"s","type":"t"}"#.into(), "\"specversion\" is missing"),
        (r#"{"specversion":"0.3","id":"1","source":"s","type":"t"}"#.into(), "is not supported"),
        (r#"{"specversion":"1.0","source":"s","type":"t"}"#.into(), "\"id\" is missing"),
        (r#"{"specversion":"1.0","id":"","source":"s","type":"t"}"#.into(), "\"id\" is missing"),
        (r#"{"specversion":"1.0","id":"1","type":"t"}"#.into(), "\"source\" is missing"),
        (r#"{"specversion":"1.0","id":"1","source":"s"}"#.into(), "\"type\" is missing"),
        (base(r#","data":1,"data_base64":"AA==""#), "are mutually exclusive"),
        (base(r#","data_base64":"A""#), "is not base64"),
        (base(r#","data_base64":7"#), "must be a string, not a number"),
        (base(r#","Upper":"x""#), "is not valid"),
        (base(r#","snake_case":"x""#), "is not valid"),
        (base(r#","nested":{}"#), "must be a string, a boolean or an integer, not an object"),
        (base(r#","half":0.5"#), "must be a string, a boolean or an integer"),
        (base(r#","datacontenttype":"text/plain","data":{}"#), "is not JSON; send a string, or base64"),
        (base(r#","datacontenttype":"text","data":"x""#), "is not \"type/subtype\""),
        (base(r#","datacontenttype":"application/json;charset=latin1","data":"x""#), "charset"),
        (base(r#","datacontenttype":"application/json","data_base64":"AP8=""#), "declared as JSON"),
        (base(r#","time":"yesterday""#), "time \"yesterday\" is not RFC 3339; write it as 2026-03-04T09:15:00Z"),
        (base(r#","time":1772615700"#), "is not RFC 3339"),
        (base(r#","subject":"a\u0007""#), "control character"),
        (base("").replace("\"s\"", "\"my shop\""), "is not a valid URI reference; write my%20shop"),
        (base(r#","data":{"a":1,"a":2}"#), "occurs twice"),
        (base(r#","data":9007199254740993"#), "beyond 2^53"),
        (base(&format!(r#","data":"{}""#, "x".repeat(crate::base::content::MAX_PAYLOAD_BYTES))), "are allowed"),
        (base(&format!(r#","long":"{}""#, "x".repeat(1025))), "is not valid"),
    ];
    for (event, reason) in refused {
        let error = structured(&event).expect_err(&event).to_string();
        assert!(error.contains(reason), "{event:.200}: {error}");
    }
}

#[test]
fn the_plain_form_is_strict() {
    let refused = [
        (r#"{}"#, "\"id\" is missing"),
        (r#"{"id":1}"#, "\"id\" must be a string, not a number"),
        (r#"{"id":null}"#, "\"id\" must be a string, not null"),
        (r#"{"id":""}"#, "event id"),
        (r#"{"id":"a\u0000"}"#, "without control characters"),
        (r#"{"id":".."}"#, "not `.` or `..`"),
        (r#"{"id":"a","source":7}"#, "\"source\" must be a string"),
        (r#"{"id":"a","extra":1}"#, "\"extra\" is not a field"),
        (r#"{"id":"a","payload":1,"payloadBase64":""}"#, "are mutually exclusive"),
        (r#"{"id":"a","contentType":"text/plain","payload":1}"#, "is not JSON"),
        (r#"{"id":"a","supersedes":5}"#, "\"supersedes\" must be"),
        (r#"{"id":"a","source":"s","supersedes":{"id":"b"}}"#, "\"supersedes.source\" is missing"),
        (r#"{"id":"a","source":"s","supersedes":"a"}"#, "supersede itself"),
        (r#"{"id":"a","supersedes":{"id":"a"}}"#, "supersede itself"),
        (r#"{"id":"a","supersedes":{"id":"b","x":1}}"#, "\"x\" is not a field"),
        (r#"{"id":"a","signature":{"form":"single"}}"#, "not a tenant signature"),
        (r#"{"id":"a","id":"b"}"#, "occurs twice"),
        (r#"{"id":"a""#, "ends too early"),
    ];
    for (event, reason) in refused {
        let error = plain(event).expect_err(event).to_string();
        assert!(error.contains(reason), "{event}: {error}");
    }
}

#[test]
fn the_plain_form_carries_its_signature() {
    let key = SigningKey::from_seed(&[7; 32]);
    let content = plain(r#"{"id":"a","payload":{"b":1,"a":[true,null]}}"#).expect("accepted");
    assert_eq!(content.payload, br#"{"a":[true,null],"b":1}"#);
    let signature = TenantSignature::sign(&FedId([1; 32]), &content.hash(), &key);
    let bytes = to_plain(&content, Some(&signature)).expect("plain");
    assert_eq!(from_plain(&tenant(), &bytes), Ok((content, Some(signature.clone()))));
    let header = serde_json::to_vec(&signature).expect("JSON");
    assert_eq!(signature_from_text(&header), Ok(signature));
}

#[test]
fn an_event_that_came_in_one_form_is_not_written_in_the_other() {
    assert_eq!(to_structured(&plain(r#"{"id":"a"}"#).expect("accepted")), None);
    assert_eq!(to_plain(&structured(EXAMPLE).expect("accepted"), None), None);
}

#[test]
fn every_real_event_is_accepted_in_both_modes() {
    let Some(path) = tercet_needs::shared("events/etcd-commits.ndjson") else { return };
    let file = std::fs::read_to_string(path).expect("readable");
    for line in file.lines() {
        let content = structured(line).expect("accepted");
        assert_eq!(structured_again(&content), content);
        assert_eq!(binary_again(&content), content);
    }
}

fn structured_again(content: &Content) -> Content {
    from_structured(&content.tenant, &to_structured(content).expect("a CloudEvent")).expect("accepted again")
}

fn binary_again(content: &Content) -> Content {
    let mut headers: Vec<(String, String)> = vec![
        ("specversion".into(), SPEC_VERSION.into()),
        ("id".into(), to_header(content.key.id())),
        ("source".into(), to_header(content.key.source())),
    ];
    headers.extend(content.attributes.iter().map(|(name, value)| (name.clone(), to_header(value))));
    if let Some(key) = &content.supersedes {
        headers.push((SUPERSEDES_ID.into(), to_header(key.id())));
        headers.push((SUPERSEDES_SOURCE.into(), to_header(key.source())));
    }
    let headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    let content_type = Some(content.content_type.as_str()).filter(|value| !value.is_empty());
    from_binary(&content.tenant, headers, content_type, &content.payload).expect("accepted again")
}

/// Text without control characters that survives trimming, as ids and attributes are.
fn name() -> impl Strategy<Value = String> {
    "[!-~äß€😀]{1,20}( [!-~é]{1,10})?"
}

fn event_id() -> impl Strategy<Value = String> {
    name().prop_filter("URLs cannot name it", |id| ![".", ".."].contains(&id.as_str()))
}

prop_compose! {
    fn event()(
        id in event_id(),
        source in "[a-zA-Z0-9/._~!$&'()*+,;=-]{1,20}(%[0-9A-F]{2}[a-z]{0,3})?",
        kind in name(),
        extra in prop::collection::btree_map("[a-z0-9]{1,12}x", name(), 0..4),
        appeal in prop::option::of((name(), name())),
        payload in prop_oneof![
            Just((None, None, None)),
            prop::collection::vec(any::<u8>(), 1..40).prop_map(|bytes| (Some("application/cbor"), None, Some(bytes))),
            "[ -~]{1,20}".prop_map(|text| (Some("text/plain"), Some(serde_json::Value::from(text)), None)),
            prop::collection::vec((any::<i32>(), any::<String>()), 0..4).prop_map(|data| {
                (Some("application/vnd.x+json"), Some(serde_json::json!(data)), None)
            }),
            any::<f32>().prop_map(|number| (None, Some(serde_json::json!({ "n": f64::from(number) / 1e30 })), None)),
        ],
    ) -> serde_json::Value {
        let mut event = serde_json::json!({ "specversion": "1.0", "id": id, "source": source, "type": kind });
        let fields = event.as_object_mut().expect("an object");
        fields.extend(extra.into_iter().map(|(name, value)| (name, value.into())));
        if let Some((source, id)) = appeal {
            fields.insert(SUPERSEDES_ID.into(), format!("appealed {id}").into());
            fields.insert(SUPERSEDES_SOURCE.into(), source.into());
        }
        let (content_type, data, bytes) = payload;
        fields.extend(content_type.map(|value| ("datacontenttype".to_owned(), value.into())));
        fields.extend(data.map(|value| ("data".to_owned(), value)));
        fields.extend(bytes.map(|bytes| ("data_base64".to_owned(), BASE64.encode(bytes).into())));
        event
    }
}

proptest! {
    #[test]
    fn structured_and_binary_retries_agree(event in event()) {
        let content = structured(&event.to_string()).expect("accepted");
        prop_assert_eq!(structured(&serde_json::to_string_pretty(&event).expect("JSON")), Ok(content.clone()));
        prop_assert_eq!(structured_again(&content).hash(), content.hash());
        prop_assert_eq!(binary_again(&content), content.clone());
        prop_assert_eq!(binary_again(&content).hash(), content.hash());
    }

    #[test]
    fn the_plain_form_round_trips(id in event_id(), source in "[a-z]{0,5}", numbers in prop::collection::vec(any::<i32>(), 0..5)) {
        let event = serde_json::json!({ "id": id, "source": source, "payload": numbers });
        let content = plain(&event.to_string()).expect("accepted");
        let again = from_plain(&tenant(), &to_plain(&content, None).expect("plain")).expect("accepted");
        prop_assert_eq!(again, (content, None));
    }
}
