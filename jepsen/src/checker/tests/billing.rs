//! Each invariant of billing rejects a constructed bad history, and accepts the corrected one.

use super::*;
use serde_json::{Value, json};

fn invoice(month: &str, events: u64, tokens: u64, cents: u64) -> Value {
    let line = json!({ "events": events, "tokens": tokens, "cents": cents });
    json!({ "customer": "ant", "month": month, "is_closed": month == "2023-11", "lines": [line] })
}

/// The audit log has one event of 5 tokens, and one of 8.
fn ended(invoices: &[Value]) -> Value {
    json!({ "ended": { "at": "aws", "usage": ["ant.5.1.0", "ant.8.1.1"], "invoices": invoices } })
}

fn history(notes: impl IntoIterator<Item = Value>) -> Vec<What> {
    let noted = notes.into_iter().map(|note| What::Noted { workload: "billing".into(), note });
    good(&[]).into_iter().chain(noted).collect()
}

#[test]
fn usage_that_is_lost_charged_twice_or_rounded_wrongly_is_found() {
    let (november, december) = (invoice("2023-11", 1, 5, 2), invoice("2023-12", 1, 8, 4));
    holds(history([ended(&[november.clone(), december.clone()])]));
    broken(history([ended(std::slice::from_ref(&november))]), "charges (1, 5)");
    broken(history([ended(&[november, invoice("2023-12", 2, 13, 6)])]), "charges (3, 18)");
    broken(history([ended(&[invoice("2023-11", 1, 5, 3), december])]), "3 cents for 5 tokens");
}

#[test]
fn a_closed_invoice_that_changes_is_found() {
    let after = |first| {
        history([json!({ "closed": { "at": "gcp", "invoice": first } }), ended(&[invoice("2023-11", 2, 13, 6)])])
    };
    holds(after(invoice("2023-11", 2, 13, 6)));
    broken(after(invoice("2023-11", 1, 5, 2)), "gcp closed");
}

#[test]
fn a_price_step_beyond_its_bounds_is_found() {
    let step = |customer, from, ppm| json!({ "adjusted": { "customer": customer, "from": from, "factor_ppm": ppm } });
    let then = |second| history([step("ant", "2023-12-05", 1_050_000), second]);
    holds(then(step("ant", "2023-12-12", 1_100_000)));
    broken(then(step("ant", "2023-12-11", 1_100_000)), "less than seven days");
    broken(then(step("bee", "2023-12-05", 949_999)), "over 5 %");
    broken(then(step("cat", "2023-12-05", 1_010_000)), "contract");
}
