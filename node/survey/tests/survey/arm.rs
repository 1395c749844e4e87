use crate::authority::Party;
use crate::{NONCE, NOW_MS, flipped, judge, judge_at, refused, replaced, root};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ciborium::Value;
use rcgen::PKCS_ECDSA_P256_SHA256;
use sha2::{Digest, Sha256};
use tercet_survey::hardware::{Vendor, Verdict};

const TOKEN: &str = "attestation/cca_token_02.cbor";
const ANCHORS: &str = "attestation/cca_ta_02_ok.json";
const PROFILE: &str = "tag:arm.com,2023:cca_platform#1.0.0";

#[test]
fn published_tokens_verify_under_their_anchors() {
    let roots = [root(&[&shared!(ANCHORS), &shared!("attestation/cca_cpak.json")])];
    roots[0].check().unwrap();
    let verdict = judge(&[&shared!(TOKEN)], &roots).unwrap();
    assert_eq!((verdict.vendor, verdict.root.as_str(), verdict.expires_ms), (Vendor::Arm, "lab", u64::MAX));
    assert_ne!(judge(&[&shared!("attestation/cca_token_01.cbor")], &roots).unwrap().hardware, verdict.hardware);
    refused(judge_at(&[&shared!(TOKEN)], &roots, NOW_MS, Some(NONCE)), "another nonce");
}

#[test]
fn an_anchor_that_is_wrong_or_for_another_machine_or_not_pinned_vouches_for_nothing() {
    let (token, anchors) = (shared!(TOKEN), shared!(ANCHORS));
    refused(judge(&[&token], &[root(&[&shared!("attestation/cca_ta_02_bad.json")])]), "no pinned anchor");
    refused(judge(&[&token], &[root(&[&replaced(&anchors, b"0102", b"0103")])]), "no pinned anchor");
    refused(judge(&[&token, &anchors], &[]), "no pinned anchor");
}

#[test]
fn each_flipped_byte_of_a_token_is_refused() {
    let (token, roots) = (shared!(TOKEN), [root(&[&shared!(ANCHORS)])]);
    (0..token.len()).for_each(|at| refused(judge(&[&flipped(&token, at)], &roots), ""));
}

#[test]
fn a_realm_counts_only_on_the_secured_platform_that_it_is_bound_to() {
    judge_made(PROFILE, 0x3000, true).unwrap();
    refused(judge_made(PROFILE, 0x3000, false), "not bound");
    refused(judge_made(PROFILE, 0x2000, true), "secured");
    refused(judge_made(PROFILE, 0x4000, true), "secured");
    refused(judge_made("another", 0x3000, true), "profile");
}

#[test]
fn tag_907_wraps_each_part_in_a_record_of_its_content_format() {
    let record = |format: i64| move |part| Value::Array(vec![format.into(), part]);
    for profile in [PROFILE, "tag:arm.com,2024:cca_platform#2.0.0"] {
        assert_eq!(judge_wrapped(907, record(263), profile, 0x3000, true).unwrap().vendor, Vendor::Arm);
    }
    refused(judge_wrapped(907, record(263), PROFILE, 0x3000, false), "not bound");
    refused(judge_wrapped(907, record(601), PROFILE, 0x3000, true), "damaged");
    refused(judge_wrapped(907, |part| part, PROFILE, 0x3000, true), "damaged");
    refused(judge_wrapped(399, record(263), PROFILE, 0x3000, true), "damaged");
}

fn judge_made(profile: &str, lifecycle: u16, bound: bool) -> Result<Verdict, String> {
    judge_wrapped(399, |part| part, profile, lifecycle, bound)
}

fn judge_wrapped(
    tag: u16,
    wrap: impl Fn(Value) -> Value,
    profile: &str,
    lifecycle: u16,
    bound: bool,
) -> Result<Verdict, String> {
    let [platform, realm] = ["platform", "realm"].map(|name| Party::root(name, &PKCS_ECDSA_P256_SHA256));
    let (x, y) = realm.key.public_key_raw()[1..].split_at(32);
    let key = map([(1, 2.into()), (-1, 1.into()), (-2, x.into()), (-3, y.into())]);
    let platform_claims = map([
        (10, Sha256::digest(if bound { &key } else { x }).to_vec().into()),
        (256, vec![1_u8; 33].into()),
        (265, profile.into()),
        (2395, lifecycle.into()),
        (2396, vec![2_u8; 32].into()),
    ]);
    let realm_claims = map([(10, [NONCE, [0; 32]].concat().into()), (44237, key.into()), (44240, "sha-256".into())]);
    let halves = map([(44234, wrap(signed(&platform, platform_claims))), (44241, wrap(signed(&realm, realm_claims)))]);
    let [x, y] = [1..33, 33..65].map(|half| BASE64_URL_SAFE_NO_PAD.encode(&platform.key.public_key_raw()[half]));
    let anchor = serde_json::json!({ "kty": "EC", "crv": "P-256", "x": x, "y": y }).to_string();
    judge_at(
        &[&[vec![0xd9], tag.to_be_bytes().into(), halves].concat()],
        &[root(&[anchor.as_bytes()])],
        NOW_MS,
        Some(NONCE),
    )
}

fn signed(party: &Party, claims: Vec<u8>) -> Value {
    let (header, claims) = (Value::Bytes(map([(1, (-7).into())])), Value::Bytes(claims));
    let message = vec!["Signature1".into(), header.clone(), Value::Bytes(Vec::new()), claims.clone()];
    let parts = vec![header, Value::Map(Vec::new()), claims, party.sign(&cbor(&message.into())).into()];
    cbor(&Value::Tag(18, Box::new(parts.into()))).into()
}

fn map<const N: usize>(entries: [(i64, Value); N]) -> Vec<u8> {
    cbor(&Value::Map(entries.map(|(label, value)| (label.into(), value)).into()))
}

fn cbor(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).unwrap();
    bytes
}
