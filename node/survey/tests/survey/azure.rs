use crate::{NONCE, NOW_MS, flipped, judge, judge_at, refused, replaced, root};
use ring::digest::{SHA256, SHA384, SHA512, digest};
use tercet_survey::hardware::Vendor;

const HCL: &str = "attestation/azure_genoa_hcl.bin";
const VCEK: &str = "attestation/azure_genoa_vcek.pem";
const CHAIN: &str = "attestation/snp_genoa_ask_ark_asvk.pem";
const CLAIMS_AT: usize = 1236;
/// 1 January 2026, when the real VCEK was valid.
const THEN_MS: u64 = 1_767_225_600_000;
/// What the real VMs had in `user-data`.
pub const ZEROS: [u8; 32] = [0; 32];

#[test]
fn a_real_hcl_report_answers_the_challenge_in_its_user_data() {
    let (hcl, vcek, chain) = (shared!(HCL), shared!(VCEK), shared!(CHAIN));
    let answers = |hcl: &[u8], nonce| judge_at(&[hcl, &vcek, &chain], &[], THEN_MS, nonce);
    let verdict = answers(&hcl, Some(ZEROS)).unwrap();
    assert_eq!((verdict.vendor, verdict.root.as_str()), (Vendor::Amd, "AMD ARK-Genoa"));
    refused(answers(&hcl, Some(NONCE)), "another nonce");
    refused(answers(&shared!("attestation/azure_genoa_report.bin"), Some(ZEROS)), "whole HCL report");
    let rewritten = replaced(&hcl, &[b'0'; 64], hex::encode(NONCE).as_bytes());
    for nonce in [Some(NONCE), None] {
        refused(answers(&rewritten, nonce), "do not match");
    }
    let end = hcl.iter().rposition(|byte| *byte != 0).unwrap();
    (CLAIMS_AT - 16..=end).step_by(7).for_each(|at| refused(answers(&flipped(&hcl, at), None), ""));
    refused(answers(&hcl[..end], None), "cut short");
    refused(root(&[&hcl]).check(), "not a root");
}

#[test]
fn real_evidence_is_read_from_the_json_that_tools_write() {
    let (hcl, vcek, chain) = (shared!(HCL), shared!(VCEK), shared!(CHAIN));
    let verify = |files: &[&[u8]]| judge_at(files, &[], THEN_MS, Some(ZEROS));
    let verdict = Ok(verify(&[&hcl, &vcek, &chain]).unwrap());
    assert_eq!(verify(&[&shared!("attestation/azure_genoa_evidence.json"), &chain]), verdict);
    let [vcek, chain] = [vcek, chain].map(|pem| String::from_utf8(pem).unwrap());
    let metadata = serde_json::json!({ "vcekCert": vcek, "tcbm": "00", "certificateChain": chain });
    assert_eq!(verify(&[&hcl, metadata.to_string().as_bytes()]), verdict);
}

#[test]
fn sev_snp_behind_a_paravisor_answers_the_challenge_with_each_hash() {
    let maker = crate::amd::Maker::milan();
    let claims = claims(NONCE);
    for (hash_type, algorithm) in [(1, &SHA256), (2, &SHA384), (3, &SHA512)] {
        let mut data = digest(algorithm, &claims).as_ref().to_vec();
        data.resize(64, 0);
        maker.judge_report(&hcl(&maker.report(0x50, &data), 2, hash_type, &claims)).unwrap();
        data[63] ^= 1;
        refused(maker.judge_report(&hcl(&maker.report(0x50, &data), 2, hash_type, &claims)), "do not match");
    }
    let twice = replaced(&claims, b"{", format!(r#"{{"user-data":"{}","#, "0".repeat(128)).as_bytes());
    refused(maker.judge_report(&hcl(&maker.report(0, &[]), 2, 1, &twice)), "user-data");
}

#[test]
fn an_hcl_report_for_tdx_proves_nothing_without_its_quote() {
    refused(judge(&[&hcl(&[], 4, 1, &claims(NONCE))], &[]), "add the TDX quote");
    refused(judge_at(&[br#"{"quote": 5}"#], &[], NOW_MS, None), "damaged");
}

pub fn claims(nonce: [u8; 32]) -> Vec<u8> {
    format!(r#"{{"keys":[],"user-data":"{}{}"}}"#, hex::encode_upper(nonce), "0".repeat(64)).into_bytes()
}

pub fn hcl(report: &[u8], report_type: u32, hash_type: u32, claims: &[u8]) -> Vec<u8> {
    let mut hcl = [b"HCLA\x02".as_slice(), &[0; 27], report].concat();
    hcl.resize(CLAIMS_AT - 20, 0);
    let length = claims.len() as u32;
    hcl.extend([length + 20, 1, report_type, hash_type, length].map(u32::to_le_bytes).as_flattened());
    hcl.extend(claims);
    hcl.resize(2600, 0);
    hcl
}
