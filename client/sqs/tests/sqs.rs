//! The parts that need no cluster. `tests/sqs` tries the actions with stock clients.

use axum::http::Request;
use tercet_sqs::error::Kind;
use tercet_sqs::name::Name;
use tercet_sqs::signature::Authorization;
use time::OffsetDateTime;

/// The headers and the body of a request that botocore signed with the key `secret`, at `SIGNED_AT`.
const SIGNED: &str = "host: 127.0.0.1:9324
x-amz-target: AmazonSQS.ListQueues
x-amz-date: 20270101T195246Z
authorization: AWS4-HMAC-SHA256 Credential=tercet/20270101/us-east-1/sqs/aws4_request, \
SignedHeaders=host;x-amz-date;x-amz-target, Signature=81783adba342fb74f3b0c00c4cfc5e369c7aa5034e0075c1101258a6c7233fd5

{}";
const SIGNED_AT: i64 = 1_798_833_166;

fn verify(text: &str, secret: &str, now: i64) -> Result<(), Kind> {
    let (headers, body) = text.split_once("\n\n").unwrap();
    let headers = headers.lines().map(|line| line.split_once(": ").unwrap());
    let request = headers.fold(Request::post("/"), |request, (name, value)| request.header(name, value));
    let (head, ()) = request.body(()).unwrap().into_parts();
    let read = Authorization::read(&head.headers, OffsetDateTime::from_unix_timestamp(now).unwrap());
    read.and_then(|it| it.verify(secret, &head, body)).map_err(|error| error.kind)
}

#[test]
fn a_signature_holds_only_for_its_secret_and_for_fifteen_minutes() {
    assert_eq!(verify(SIGNED, "other", SIGNED_AT), Err(Kind::SignatureDoesNotMatch));
    for sign in [-1, 1] {
        assert_eq!(verify(SIGNED, "secret", SIGNED_AT + sign * 900), Ok(()));
        assert_eq!(verify(SIGNED, "secret", SIGNED_AT + sign * 901), Err(Kind::RequestExpired));
    }
}

#[test]
fn a_changed_request_is_refused() {
    for (from, to, kind) in [
        ("{}", "{ }", Kind::SignatureDoesNotMatch),
        ("ListQueues", "PurgeQueue", Kind::SignatureDoesNotMatch),
        (":9324", ":9325", Kind::SignatureDoesNotMatch),
        ("T195246Z", "T195247Z", Kind::SignatureDoesNotMatch),
        (";x-amz-target", "", Kind::IncompleteSignature),
        ("=host", "=host;host", Kind::IncompleteSignature),
        ("/sqs/", "/s3/", Kind::IncompleteSignature),
        ("/20270101/", "/20261231/", Kind::IncompleteSignature),
        ("authorization", "other", Kind::MissingAuthenticationToken),
    ] {
        assert_eq!(verify(&SIGNED.replace(from, to), "secret", SIGNED_AT), Err(kind), "{from}");
    }
}

#[test]
fn names_that_differ_in_sqs_differ_in_tercet() {
    let id = |name: &str| Name::try_from(name.to_owned()).unwrap().id().to_string();
    assert_eq!(["jobs", "jobs.fifo", "My_Jobs"].map(id), ["jobs", "jobs--fifo", "my-jobs-13539531899dc3ad"]);
    let names =
        ["a", "A", "a_", "a-", "-a", "_", "-", "a.fifo", "a--fifo", "a-.fifo", &"a".repeat(79), &"a".repeat(80)];
    assert_eq!(std::collections::BTreeSet::from(names.map(id)).len(), names.len());
    for wrong in ["", ".fifo", "a.b", "a/b", "é", &"a".repeat(81)] {
        assert!(Name::try_from(wrong.to_owned()).is_err(), "{wrong}");
    }
}
