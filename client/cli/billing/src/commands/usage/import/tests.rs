use super::*;
use crate::sheet::Spelling;
use serde_json::{Value, json};
use std::path::Path;

const PLAIN: &str = "time,tokens,seconds\n2023-11-16 18:17:03.5,4808,0.5\n2023-11-17 09:00:00,7,1250.25\n";

fn meter() -> (String, MeterSpec) {
    let spec = json!({ "tenant": "default", "type": "llm.request", "quantity": "Tokens", "by": ["model"] });
    ("tokens".into(), serde_json::from_value(spec).unwrap())
}

fn mapping() -> Mapping {
    let (customer, event_type) = (Some("code".into()), Some("llm.request".into()));
    Mapping { customer, event_type, set: vec![("model".into(), "gpt-4o".into())], ..Mapping::default() }
}

/// Each row's event, or `LINE: WHY`.
fn read(text: &str, mapping: &Mapping, meters: &[(String, MeterSpec)]) -> Result<Vec<Value>, String> {
    let input = Input::of(Path::new("f.csv"), text.as_bytes());
    let mut rows = Rows::open(&input, mapping, &Spelling::default(), meters, [None, None]).map_err(|it| it.message)?;
    let rows = std::iter::from_fn(|| rows.next().unwrap()).map(|row| match row {
        Ok((_, event)) => serde_json::from_str(&event).unwrap(),
        Err(bad) => format!("{}: {}", bad.line, bad.why).into(),
    });
    Ok(rows.collect())
}

fn events(text: &str) -> Vec<Value> {
    read(text, &mapping(), &[meter()]).unwrap()
}

/// If this ID changes, files that users imported before count a second time.
#[test]
fn a_row_becomes_an_event_with_a_pinned_id() {
    let expected = json!({
        "specversion": "1.0", "id": "efda9764cfcfea3c775c37cd4f7a0c38-1", "source": "/usage/llm.request/code", "type": "llm.request",
        "subject": "code", "time": "2023-11-16T18:17:03.5Z", "data": { "model": "gpt-4o", "seconds": "0.5", "tokens": 4808 },
        "writtentime": "2023-11-16T18:17:03.5",
    });
    assert_eq!(events(PLAIN)[0], expected);
}

/// If this ID changes, the dates of rows with IDs are forgotten.
#[test]
fn the_mark_of_a_date_has_a_pinned_id() {
    let row = tercet_core::ids::EventKey::new("/usage/u/a", "d1").unwrap();
    let mark = Mark::Date(&row, tercet_core::billing::Day::new(2024, 3, 10).unwrap());
    assert_eq!(mark.key().id(), "date-40738563d5d3603007a2a8c0ec536bb9");
}

/// If this ID changes, a file beside which other usage was counted needs a flag when it is repeated.
#[test]
fn the_mark_of_a_file_has_a_pinned_id() {
    assert_eq!(Mark::File(1).key().id(), "file-391552c099c101b131feaf24c5795a6a");
}

#[test]
fn a_file_that_is_sorted_extended_and_saved_in_another_spelling_has_the_same_events() {
    let resaved = "Usage of November\r\n\r\n;SECONDS;Date;Time;TOKENS\r\n0;1.250,25;17.11.2023;09:00;7\r\n\
                   1;1;18.11.2023;09:00;1.000,0\r\n2;0,50;16.11.2023;18:17:03,500;4.808\r\nSumme;1.251,75;;;5.815\r\n";
    let (plain, resaved) = (events(PLAIN), events(resaved));
    assert_eq!(resaved.len(), 3, "{resaved:?}");
    assert_eq!([&resaved[2], &resaved[0]], [&plain[0], &plain[1]]);
}

#[test]
fn ids_do_not_depend_on_the_meters() {
    assert_eq!(read(PLAIN, &mapping(), &[]).unwrap(), events(PLAIN));
}

#[test]
fn identical_rows_count_separately_unless_they_have_an_id() {
    let twice = events("time,tokens\n2023-11-16,5\n2023-11-16,5\n");
    assert_eq!(twice[0]["id"].as_str().unwrap().replace("-1", "-2"), twice[1]["id"]);
    let named = events("Request ID,time,tokens\na,2023-11-16,5\na,2023-11-16,5\na,2023-11-16,6\n");
    assert_eq!((&named[0]["id"], &named[0]), (&json!("a"), &named[1]));
    assert!(named[2].as_str().unwrap().starts_with("4: Request ID \"a\" is in an earlier row"), "{named:?}");
}

#[test]
fn each_bad_row_is_named_and_the_others_are_read() {
    let text = "time,customer,tokens\nsoon,a,1\n2023-11-16,a,n/a\n2023-11-16,a,\n2023-11-16,a\n2023-11-16,,1\n2023-11-16,ACME,-3";
    let found = read(text, &Mapping { customer: None, ..mapping() }, &[meter()]).unwrap();
    let causes = [
        "2: time \"soon\"",
        "3: Tokens \"n/a\" is not a number",
        "4: Tokens is empty",
        "5: the row ends",
        "6: customer",
    ];
    for (found, cause) in found.iter().zip(causes) {
        assert!(found.as_str().is_some_and(|found| found.starts_with(cause)), "{found}");
    }
    assert_eq!((&found[5]["subject"], &found[5]["data"]["tokens"]), (&json!("acme"), &json!(-3)));
    assert!(events(text)[5].as_str().unwrap().contains("contradicts --customer code"));
}

#[test]
fn a_file_is_refused_whole_if_it_is_ambiguous_or_lacks_a_metered_field() {
    let refused = |text, mapping: &Mapping| read(text, mapping, &[meter()]).unwrap_err();
    assert!(refused("time,tokens\n01/02/2024,1", &mapping()).contains("--date-order"));
    assert!(refused("time;tokens;version\n2024-02-01;1.234;3.5", &mapping()).contains("--decimal"));
    assert!(refused("time,input\n2024-02-01,1", &mapping()).contains("--rename"));
    assert!(refused(PLAIN, &Mapping { set: Vec::new(), ..mapping() }).contains("model=VALUE"));
    let renamed = Mapping { rename: vec![("Input".into(), "tokens".into())], ..mapping() };
    assert_eq!(read("time,input\n2024-02-01,1", &renamed, &[meter()]).unwrap(), events("time,tokens\n2024-02-01,1"));
}

#[test]
fn a_zone_does_not_move_a_date_without_a_time() {
    let spelling = Spelling { zone: tercet_cli_kit::zone::Zone::parse("Europe/Berlin").ok(), ..Spelling::default() };
    let input = Input::of(Path::new("f.csv"), b"time,tokens\n2024-06-01,1\n2024-06-01 00:00,1\n");
    let mut rows = Rows::open(&input, &mapping(), &spelling, &[meter()], [None, None]).unwrap();
    for time in ["2024-06-01T00:00:00Z", "2024-05-31T22:00:00Z"] {
        assert!(rows.next().unwrap().unwrap().unwrap().1.contains(time), "{time}");
    }
}
