use crate::authority::Party;
use crate::azure::{ZEROS, claims, hcl};
use crate::{NONCE, NOW_MS, flipped, judge, judge_at, refused, replaced, root};
use base64::prelude::{BASE64_URL_SAFE, Engine};
use dcap_qvl::QuoteCollateralV3;
use dcap_qvl::quote::Quote;
use rcgen::{CustomExtension, PKCS_ECDSA_P256_SHA256};
use sha2::{Digest, Sha256};
use std::ops::Range;
use tercet_survey::hardware::{Vendor, Verdict};
use x509_cert::der::Decode;

const QUOTE: &str = "attestation/tdx_quote.bin";
const COLLATERAL: &str = "attestation/tdx_quote_collateral.json";

// The parts of a quote of version 4.
const BODY: Range<usize> = 0..632;
const ATTRIBUTES: usize = 168;
const SIGNATURE: Range<usize> = 636..700;
const KEY: Range<usize> = 700..764;
const ENCLAVE: Range<usize> = 770..1154;
const ENCLAVE_SIGNATURE: Range<usize> = 1154..1218;
const AUTHENTICATION: Range<usize> = 1220..1252;

#[test]
fn a_real_quote_verifies_inside_the_dates_of_its_collateral() {
    let files: [&[u8]; 2] = [&shared!(QUOTE), &shared!(COLLATERAL)];
    let verdict = judge(&files, &[]).unwrap();
    assert_eq!((verdict.vendor, verdict.root.as_str(), verdict.test), (Vendor::Intel, "Intel SGX Root CA", false));
    assert!(verdict.hardware.is_some());
    assert_eq!(verdict.remarks.len(), 3, "{verdict:?}");
    refused(judge_at(&files, &[], NOW_MS, Some(NONCE)), "another nonce");
    refused(judge_at(&files, &[], NOW_MS - 30 * 86_400_000, None), "not valid yet");
    refused(judge(&files[..1], &[]), "collateral");
    assert_eq!(judge_at(&files, &[], verdict.expires_ms - 1, None), Ok(verdict));
}

#[test]
fn expiry_is_told_in_the_same_words_at_any_later_time() {
    let files: [&[u8]; 2] = [&shared!(QUOTE), &shared!(COLLATERAL)];
    let end_ms = judge(&files, &[]).unwrap().expires_ms;
    refused(judge_at(&files, &[], end_ms, None), "expired");
    for now_ms in [end_ms + 1000, end_ms + 86_400_000, 2 * end_ms, u64::MAX] {
        assert_eq!(judge_at(&files, &[], now_ms, None), judge_at(&files, &[], end_ms, None));
    }
}

#[test]
fn a_real_platform_that_is_out_of_date_is_refused() {
    let collateral = shared!("attestation/tdx_quote_outdated_collateral.json");
    let in_march_2026 = |quote: &[u8]| judge_at(&[quote, &collateral], &[], 1_772_323_200_000, None);
    refused(in_march_2026(&shared!("attestation/tdx_quote_outdated.bin")), "not up to date");
    refused(in_march_2026(&shared!(QUOTE)), "another platform");
}

#[test]
fn each_flipped_signed_byte_of_a_quote_is_refused() {
    let (quote, collateral) = (shared!(QUOTE), shared!(COLLATERAL));
    for at in [BODY, SIGNATURE, KEY, ENCLAVE, ENCLAVE_SIGNATURE, AUTHENTICATION].into_iter().flatten() {
        refused(judge(&[&flipped(&quote, at), &collateral], &[]), "");
    }
}

#[test]
fn collateral_cannot_be_made_to_last_longer() {
    for date in [b"2025-07-19T10:16", b"2025-07-19T10:32"] {
        let longer = replaced(&shared!(COLLATERAL), date, b"2035-07-19T10:00");
        refused(judge(&[&shared!(QUOTE), &longer], &[]), "wrongly signed");
    }
}

#[test]
fn another_root_counts_once_it_is_pinned() {
    let maker = Maker::after(shared!(QUOTE), &shared!(COLLATERAL));
    assert_eq!(maker.judge(&[]).unwrap().root, "lab");
    refused(judge(&[&maker.quote(), &maker.collateral(&[])], &[]), "trusted root");
    let real = judge(&[&shared!(QUOTE), &shared!(COLLATERAL)], &[root(&[&maker.root.der])]);
    assert_eq!(real.unwrap().root, "Intel SGX Root CA");
}

#[test]
fn a_revoked_platform_authority_or_signer_is_refused() {
    let maker = Maker::after(shared!(QUOTE), &shared!(COLLATERAL));
    for party in [&maker.platform, &maker.authority, &maker.signer] {
        refused(maker.judge(&[party]), "revoked");
    }
}

#[test]
fn any_status_but_up_to_date_is_refused() {
    for status in ["OutOfDate", "SWHardeningNeeded", "ConfigurationNeeded"] {
        let mut maker = Maker::after(shared!(QUOTE), &shared!(COLLATERAL));
        let (before, after) = maker.collateral.tcb_info.rsplit_once("UpToDate").unwrap();
        maker.collateral.tcb_info = [before, status, after].concat();
        refused(maker.judge(&[]), "not up to date");
    }
}

#[test]
fn a_guest_that_can_be_debugged_or_moved_is_refused() {
    for (bit, words) in [(0, "debugging"), (29, "migration")] {
        let mut maker = Maker::after(shared!(QUOTE), &shared!(COLLATERAL));
        maker.quote[ATTRIBUTES + bit / 8] |= 1 << (bit % 8);
        refused(maker.judge(&[]), words);
    }
}

#[test]
fn a_quote_from_behind_azures_paravisor_answers_the_challenge_in_the_hcl_report() {
    let mut maker = Maker::after(shared!(QUOTE), &shared!(COLLATERAL));
    let verify = |maker: &Maker, hcl: &[u8], nonce| {
        let quote = serde_json::json!({ "quote": BASE64_URL_SAFE.encode(maker.quote()) }).to_string();
        judge_at(&[hcl, quote.as_bytes(), &maker.collateral(&[])], &[root(&[&maker.root.der])], NOW_MS, Some(nonce))
    };
    let own = hcl(&[], 4, 1, &claims(NONCE));
    refused(verify(&maker, &own, NONCE), "do not match");
    maker.data = Sha256::digest(claims(NONCE)).into();
    assert_eq!(verify(&maker, &own, NONCE).unwrap().vendor, Vendor::Intel);
    refused(verify(&maker, &own, ZEROS), "another nonce");

    // No collateral exists for the real quote, so its report data and attributes are signed again here.
    let evidence = shared!("attestation/azure_tdx_evidence.json");
    refused(judge(&[&evidence], &[]), "exactly one file of collateral");
    let evidence: serde_json::Value = serde_json::from_slice(&evidence).unwrap();
    let field = |name: &str| evidence[name].as_str().unwrap();
    let quote = BASE64_URL_SAFE.decode(field("td_quote")).unwrap();
    maker.data = quote[BODY.end - 64..][..32].try_into().unwrap();
    verify(&maker, field("hcl_report").as_bytes(), ZEROS).unwrap();
    maker.quote[ATTRIBUTES..][..8].copy_from_slice(&quote[ATTRIBUTES..][..8]);
    refused(verify(&maker, field("hcl_report").as_bytes(), ZEROS), "SEPT_VE_DISABLE");
}

/// Signs a real quote and its collateral again, under a root of its own.
struct Maker {
    root: Party,
    authority: Party,
    platform: Party,
    signer: Party,
    quote: Vec<u8>,
    /// The first half of the report data.
    data: [u8; 32],
    collateral: QuoteCollateralV3,
}

impl Maker {
    fn after(quote: Vec<u8>, collateral: &[u8]) -> Self {
        let chain = dcap_qvl::intel::extract_cert_chain(&Quote::parse(&quote).unwrap()).unwrap();
        let real = x509_cert::Certificate::from_der(&chain[0]).unwrap();
        let facts = real.tbs_certificate().extensions().unwrap().last().unwrap().extn_value.as_bytes().to_vec();
        let root = Party::root("root", &PKCS_ECDSA_P256_SHA256);
        let (authority, signer) = (root.authority("authority"), root.leaf("signer", Vec::new()));
        let facts = CustomExtension::from_oid_content(&[1, 2, 840, 113_741, 1, 13, 1], facts);
        let platform = authority.leaf("platform", vec![facts]);
        Self {
            root,
            authority,
            platform,
            signer,
            quote,
            data: NONCE,
            collateral: serde_json::from_slice(collateral).unwrap(),
        }
    }

    fn quote(&self) -> Vec<u8> {
        let mut quote = self.quote.clone();
        quote[BODY.end - 64..BODY.end].copy_from_slice([self.data, [0; 32]].as_flattened());
        quote[KEY].copy_from_slice(&self.platform.key.public_key_raw()[1..]);
        let binding = Sha256::digest([&quote[KEY], &quote[AUTHENTICATION]].concat());
        quote[ENCLAVE.end - 64..][..32].copy_from_slice(&binding);
        for (part, place) in [(BODY, SIGNATURE), (ENCLAVE, ENCLAVE_SIGNATURE)] {
            let signature = self.platform.sign(&quote[part]);
            quote[place].copy_from_slice(&signature);
        }
        quote
    }

    fn collateral(&self, revoked: &[&Party]) -> Vec<u8> {
        let chain = |party: &Party| format!("{}{}", party.pem, self.root.pem);
        let collateral = QuoteCollateralV3 {
            root_ca_crl: self.root.revoking(revoked, 2026),
            pck_crl: self.authority.revoking(revoked, 2026),
            pck_crl_issuer_chain: chain(&self.authority),
            pck_certificate_chain: Some(format!("{}{}", self.platform.pem, chain(&self.authority))),
            tcb_info_issuer_chain: chain(&self.signer),
            tcb_info_signature: self.signer.sign(self.collateral.tcb_info.as_bytes()),
            qe_identity_issuer_chain: chain(&self.signer),
            qe_identity_signature: self.signer.sign(self.collateral.qe_identity.as_bytes()),
            ..self.collateral.clone()
        };
        serde_json::to_vec(&collateral).unwrap()
    }

    fn judge(&self, revoked: &[&Party]) -> Result<Verdict, String> {
        judge_at(&[&self.quote(), &self.collateral(revoked)], &[root(&[&self.root.der])], NOW_MS, Some(NONCE))
    }
}
