//! Content negotiation for CloudEvents: structured, batch or binary mode, according to `Accept`. A plain event lacks the `type` that
//! CloudEvents require, so it is served as JSON only.

use super::view::content_shown;
use crate::Context;
use crate::error::Problem;
use axum::body::Bytes;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use std::borrow::Cow;
use tercet_api::events::{EventPage, EventSummary, MAX_BATCH_BYTES, level_name};
use tercet_core::canonical::{self, Json};
use tercet_core::cloudevents::{self, SPEC_VERSION, SUPERSEDES_ID, SUPERSEDES_SOURCE, to_header};
use tercet_core::content::Content;
use tercet_core::events::Level;
use tercet_core::ids::EventKey;
use tercet_core::rejection::Code;
use tercet_core::tenants::Tenant;

pub const JSON: &str = "application/json";
pub const STRUCTURED: &str = "application/cloudevents+json";
pub const BATCH: &str = "application/cloudevents-batch+json";
/// The media type that requests binary mode when the event's own content type is also one of the API's, such as JSON.
const BINARY: &str = "application/cloudevents;mode=binary";
/// The response header that carries the event's level.
const LEVEL: HeaderName = HeaderName::from_static("tercet-level");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// The whole event with its votes.
    Whole,
    Structured,
    Batch,
    Binary,
}

/// Returns the form of an event that `Accept` prefers. `own` is the event's content type, which its binary form has.
pub fn choose(headers: &HeaderMap, own: &str) -> Result<Form, Problem> {
    let offers = [
        (Form::Whole, JSON),
        (Form::Structured, STRUCTURED),
        (Form::Batch, BATCH),
        (Form::Binary, BINARY),
        (Form::Binary, own),
    ];
    choose_among(headers, &offers)
}

/// Returns the offered form that `Accept` prefers. The earlier offer wins a tie.
pub fn choose_among(headers: &HeaderMap, offers: &[(Form, &str)]) -> Result<Form, Problem> {
    let values = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let accepted: Vec<&str> = values.flat_map(|value| value.split(',')).collect();
    if accepted.iter().all(|range| range.trim().is_empty()) {
        return Ok(Form::Whole);
    }
    let wanted: Vec<(Form, u32)> =
        offers.iter().map(|(form, media_type)| (*form, quality(&accepted, media_type))).collect();
    let most = wanted.iter().map(|(_, quality)| *quality).max().unwrap_or_default();
    let chosen = wanted.into_iter().find(|(_, quality)| *quality == most && most > 0);
    chosen.map(|(form, _)| form).ok_or_else(|| {
        let known = offers.iter().map(|(_, media_type)| *media_type).filter(|media_type| !media_type.is_empty());
        let detail = format!(
            "this resource is available as {}; name one of them in Accept",
            known.collect::<Vec<_>>().join(" or ")
        );
        Problem::new(Code::NotAcceptable, detail)
    })
}

/// Returns a media type's quality value in thousandths, taken from the most specific range that matches it (RFC 9110,
/// section 12.5.1).
fn quality(accepted: &[&str], media_type: &str) -> u32 {
    let (essence, mode) = split(media_type);
    let (kind, _) = essence.split_once('/').unwrap_or_default();
    let covers = |range: &&str| {
        let (wanted, wanted_mode) = split(range);
        let specific = match wanted.as_str() {
            "*/*" => 1,
            _ if wanted.strip_suffix("/*") == Some(kind) => 2,
            _ if wanted == essence && wanted_mode == mode => 3,
            _ => return None,
        };
        let quality = parameter(range, "q").map_or(1.0, |text| text.parse::<f32>().unwrap_or_default());
        Some((specific, (quality.clamp(0.0, 1.0) * 1000.0) as u32))
    };
    // A wildcard range never selects a media type that has a `mode` parameter.
    let ranges = accepted.iter().filter_map(covers).filter(|(specific, _)| *specific == 3 || mode.is_none());
    ranges.max().map_or(0, |(_, quality)| quality)
}

/// Splits a media type into its `type/subtype` and its `mode` parameter.
fn split(media_type: &str) -> (String, Option<String>) {
    let essence = media_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    (essence, parameter(media_type, "mode").map(str::to_ascii_lowercase))
}

fn parameter<'a>(range: &'a str, wanted: &str) -> Option<&'a str> {
    let mut parameters = range.split(';').skip(1).filter_map(|parameter| parameter.split_once('='));
    parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted)).map(|(_, value)| value.trim())
}

/// Renders an event as a CloudEvent in the given mode.
pub fn show(form: Form, content: &Content, level: Level) -> Result<Response, Problem> {
    let level = [(LEVEL, HeaderValue::from_static(level_name(level)))];
    let none = || {
        let detail =
            format!("{} was submitted as a plain event, not as a CloudEvent; set Accept to {JSON}", content.key);
        Problem::new(Code::NotAcceptable, detail)
    };
    let event = structured(content).ok_or_else(none)?;
    Ok(match form {
        Form::Whole | Form::Structured => (level, [(header::CONTENT_TYPE, STRUCTURED)], event).into_response(),
        Form::Batch => (level, [(header::CONTENT_TYPE, BATCH)], batch(&[event])).into_response(),
        Form::Binary => (level, binary(content), Bytes::from(content.payload.clone())).into_response(),
    })
}

fn batch(events: &[Vec<u8>]) -> Vec<u8> {
    [b"[", events.join(&b',').as_slice(), b"]"].concat()
}

/// Renders as many of a page's events as fit into a CloudEvents batch. The `Link` header names the next page. Plain
/// events are omitted, so an empty batch may still have a next page.
pub async fn show_page(context: &Context, tenant: &Tenant, page: EventPage, search: &str) -> Result<Response, Problem> {
    let (mut events, mut bytes, mut next) = (Vec::new(), 0, page.next);
    let mut last = None;
    for EventSummary { seq, id, source, .. } in page.events {
        let key = EventKey::new(source, id)?;
        let event = context.api.replica.read(|view| view.state.event(view.records, &tenant.id, &key))?;
        let content = event.and_then(|event| {
            let shown = content_shown(&event.record, tenant);
            event.bodies.into_iter().map(|body| body.content).find(|content| Some(content.hash()) == shown)
        });
        if let Some(event) = content.as_ref().and_then(structured) {
            bytes += event.len();
            if bytes > MAX_BATCH_BYTES && last.is_some() {
                next = last;
                break;
            }
            events.push(event);
        }
        last = Some(seq);
    }
    let mut answer = ([(header::CONTENT_TYPE, BATCH)], batch(&events)).into_response();
    if let Some(next) = next {
        let link = HeaderValue::try_from(format!("<?after={next}{search}>; rel=\"next\"")).expect("visible ASCII");
        answer.headers_mut().insert(header::LINK, link);
    }
    Ok(answer)
}

/// Renders an event in the structured mode of CloudEvents. An attribute whose text is a boolean or an integer is
/// written as that JSON type, so it round-trips; CloudEvents treats both spellings as equal. Attributes that the
/// specification or its documented extensions define as strings stay strings.
pub fn structured(content: &Content) -> Option<Vec<u8>> {
    let text = cloudevents::to_structured(content)?;
    let Ok(Json::Object(members)) = canonical::parse(&text) else { return None };
    Some(Json::object(members.into_iter().map(|(name, value)| typed(name, value))).canonical())
}

fn typed<'a>(name: Cow<'a, str>, value: Json<'a>) -> (Cow<'a, str>, Json<'a>) {
    let value = match value {
        Json::String(text) if !is_string(&name) => match text.as_ref() {
            "true" => Json::Bool(true),
            "false" => Json::Bool(false),
            digits if digits.parse::<i32>().is_ok_and(|number| number.to_string() == digits) => Json::Number(text),
            _ => Json::String(text),
        },
        other => other,
    };
    (name, value)
}

fn is_string(name: &str) -> bool {
    const STRINGS: [&str; 18] = [
        "specversion",
        "id",
        "source",
        "type",
        "datacontenttype",
        "dataschema",
        "subject",
        "time",
        "data",
        "data_base64",
        SUPERSEDES_ID,
        SUPERSEDES_SOURCE,
        "partitionkey",
        "sequence",
        "correlationid",
        "causationid",
        "traceparent",
        "tracestate",
    ];
    STRINGS.contains(&name)
}

fn binary(content: &Content) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let supersedes =
        content.supersedes.iter().flat_map(|key| [(SUPERSEDES_ID, key.id()), (SUPERSEDES_SOURCE, key.source())]);
    let context = [("specversion", SPEC_VERSION), ("id", content.key.id()), ("source", content.key.source())];
    let attributes = content.attributes.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    for (name, value) in context.into_iter().chain(attributes).chain(supersedes) {
        let (name, value) = (HeaderName::try_from(format!("ce-{name}")), HeaderValue::try_from(to_header(value)));
        if let (Ok(name), Ok(value)) = (name, value) {
            headers.insert(name, value);
        }
    }
    // As bytes, because a parameter need not be ASCII.
    if let Ok(content_type) = HeaderValue::from_bytes(content.content_type.as_bytes())
        && !content.content_type.is_empty()
    {
        headers.insert(header::CONTENT_TYPE, content_type);
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tercet_core::ids::TenantId;

    fn chosen(accept: &str, own: &str) -> Option<Form> {
        let headers = HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_str(accept).unwrap())]);
        choose(&headers, own).ok()
    }

    #[test]
    fn a_content_type_that_is_not_ascii_comes_back_in_binary_mode() {
        let (tenant, sent) = (TenantId::new("shop").unwrap(), "text/plain;name=\"café\"");
        let event = json!({ "specversion": "1.0", "id": "1", "source": "/s", "type": "t", "datacontenttype": sent, "data": "x" });
        let content = cloudevents::from_structured(&tenant, event.to_string().as_bytes()).unwrap();
        assert_eq!(binary(&content)[header::CONTENT_TYPE].as_bytes(), sent.as_bytes());
    }

    #[test]
    fn the_form_is_the_one_that_is_wanted_most() {
        for (accept, own, form) in [
            ("*/*", "text/plain", Some(Form::Whole)),
            ("application/json, */*;q=0.1", JSON, Some(Form::Whole)),
            ("application/cloudevents+json", JSON, Some(Form::Structured)),
            ("application/json;q=0.5, Application/CloudEvents+JSON; charset=utf-8", JSON, Some(Form::Structured)),
            ("application/cloudevents-batch+json", JSON, Some(Form::Batch)),
            ("application/cloudevents; mode=binary", JSON, Some(Form::Binary)),
            ("text/*", "text/plain;charset=utf-8", Some(Form::Binary)),
            ("image/png", "text/plain", None),
            ("application/json;q=0", JSON, None),
        ] {
            assert_eq!(chosen(accept, own), form, "{accept} of {own}");
        }
    }

    #[test]
    fn numbers_booleans_and_null_come_out_as_they_came_in() {
        let tenant = TenantId::new("shop").unwrap();
        for event in [
            r#"{"count":-5,"data":null,"flag":true,"id":"1","sequence":"7","source":"/s","specversion":"1.0","type":"t","zip":"012"}"#,
            r#"{"id":"1","source":"/s","specversion":"1.0","type":"t"}"#,
        ] {
            let content = cloudevents::from_structured(&tenant, event.as_bytes()).unwrap();
            let mut shown = String::from_utf8(structured(&content).unwrap()).unwrap();
            shown = shown.replace(r#""datacontenttype":"application/json","#, "");
            assert_eq!(shown, event);
            let again = cloudevents::from_structured(&tenant, &structured(&content).unwrap()).unwrap();
            assert_eq!(again.hash(), content.hash());
        }
    }
}
