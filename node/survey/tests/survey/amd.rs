use crate::authority::Party;
use crate::{NONCE, NOW_MS, flipped, judge, judge_at, refused, root};
use rcgen::{CustomExtension, PKCS_ECDSA_P384_SHA384};
use tercet_survey::hardware::{Root, Vendor, Verdict};

const REPORT: &str = "attestation/snp_milan_report.hex";
const VCEK: &str = "attestation/snp_milan_vcek.der";
const CHAIN: &str = "attestation/snp_milan_chain.pem";

#[test]
fn a_real_report_verifies_until_its_vcek_ends() {
    let files: [&[u8]; 3] = [&shared!(REPORT), &shared!(VCEK), &shared!(CHAIN)];
    let verdict = judge(&files, &[]).unwrap();
    assert_eq!((verdict.vendor, verdict.root.as_str(), verdict.test), (Vendor::Amd, "AMD ARK-Milan", false));
    assert_eq!(verdict.remarks, ["no revocation list was given"]);
    assert_eq!(verdict.expires_ms, 1_901_474_623_000);
    assert!(verdict.hardware.is_some());
    refused(judge_at(&files, &[], verdict.expires_ms, None), "expired");
    refused(judge_at(&files, &[], 0, None), "not valid yet");
    refused(judge_at(&files, &[], NOW_MS, Some(NONCE)), "another nonce");
    assert_eq!(judge_at(&files, &[], verdict.expires_ms - 1, None), Ok(verdict));
}

#[test]
fn a_real_vlek_verifies_under_the_asvk_alone_and_names_no_chip() {
    let (report, vlek) = (shared!("attestation/snp_vlek_report.bin"), shared!("attestation/snp_vlek.der"));
    let verdict = judge(&[&report, &vlek, &shared!("attestation/snp_milan_ask_ark_asvk.pem")], &[]).unwrap();
    assert_eq!(verdict.hardware, None);
    assert!(verdict.remarks.iter().any(|remark| remark.contains("VMPL 1")));
    refused(judge(&[&report, &vlek, &shared!(CHAIN)], &[]), "ASVK");
}

#[test]
fn a_real_guest_that_can_be_debugged_is_refused() {
    let report = shared!("attestation/snp_debug_enabled_report.bin");
    refused(judge(&[&report, &shared!("attestation/snp_debug_enabled_vcek.der"), &shared!(CHAIN)], &[]), "debugging");
}

#[test]
fn each_flipped_byte_of_a_report_its_signature_and_its_vcek_is_refused() {
    let (report, vcek, chain) = (hex::decode(shared!(REPORT)).unwrap(), shared!(VCEK), shared!(CHAIN));
    (0..0x330).for_each(|at| refused(judge(&[&flipped(&report, at), &vcek, &chain], &[]), ""));
    (0..vcek.len()).for_each(|at| refused(judge(&[&report, &flipped(&vcek, at), &chain], &[]), ""));
}

#[test]
fn a_chain_that_is_pinned_need_not_come_with_each_device() {
    let (report, vcek, roots) = (shared!(REPORT), shared!(VCEK), [root(&[&shared!(CHAIN)])]);
    roots[0].check().unwrap();
    assert_eq!(judge(&[&report, &vcek], &roots).unwrap().root, "AMD ARK-Milan");
    refused(judge(&[&report, &vcek], &[]), "add AMD's chain");
    refused(judge(&[&report], &roots), "add the VCEK");
}

#[test]
fn a_root_that_only_bears_amds_name_counts_once_it_is_pinned() {
    let maker = Maker::milan();
    let files: [&[u8]; 4] = [&maker.report(0, &[]), &maker.vcek.der, &maker.ask.der, &maker.ark.der];
    refused(judge(&files, &[]), "trusted root");
    let roots = [root(&[&maker.ark.der]), Root { name: "trial".into(), test: true, ..root(&[&maker.ark.der]) }];
    assert_eq!(judge(&files, &roots[..1]).map(|verdict| (verdict.root, verdict.test)), Ok(("lab".into(), false)));
    assert!(judge(&files, &roots).unwrap().test);
}

#[test]
fn a_chips_key_certifies_no_other_key() {
    let mut maker = Maker::milan();
    maker.ask = maker.ark.leaf("SEV-Milan", Vec::new());
    maker.vcek = maker.ask.leaf("SEV-VCEK", Vec::new());
    refused(maker.judge(&[], &[]), "no certificate vouches");
}

#[test]
fn a_well_signed_report_is_refused_for_each_bad_fact() {
    let maker = Maker::milan();
    maker.judge(&[], &[]).unwrap();
    let facts: [(usize, &[u8], &str); 13] = [
        (0, &[6], "version"),
        (0x0a, &[0x08], "debugging"),
        (0x0a, &[0x04], "migration"),
        (0x30, &[0xff; 4], "VMPL"),
        (0x34, &[2], "algorithm"),
        (0x48, &[4], "kind of key"),
        (0x50, &[0], "nonce"),
        (0x8f, &[1], "nonce"),
        (0x180, &[9], "certified for"),
        (0x181, &[9], "certified for"),
        (0x186, &[9], "certified for"),
        (0x187, &[9], "certified for"),
        (0x1df, &[1], "another chip"),
    ];
    for (at, bytes, words) in facts {
        refused(maker.judge_changed(at, bytes), words);
    }
}

#[test]
fn masking_its_id_does_not_make_a_chip_another() {
    for maker in [Maker::milan(), Maker::turin()] {
        assert_eq!(maker.judge_changed(0x1a0, &[0; 64]).unwrap(), maker.judge(&[], &[]).unwrap());
    }
    assert_ne!(Maker::milan().judge(&[], &[]), Maker::turin().judge(&[], &[]));
    refused(Maker::turin().judge_changed(0x180, &[9]), "certified for");
}

#[test]
fn each_part_of_a_least_tcb_holds_under_the_root_that_it_is_meant_for() {
    for maker in [Maker::milan(), Maker::turin()] {
        let least = |tcb, files: &[&[u8]]| {
            let root = Root { name: "long ".repeat(50), least_tcb: Some(tcb), ..root(files) };
            root.check().unwrap();
            maker.judge(&[], &[root])
        };
        least([1, 2, 3, 4], &[]).unwrap();
        least([9; 4], &[&Maker::milan().ark.der]).unwrap();
        for tcb in [[2, 0, 0, 0], [0, 3, 0, 0], [0, 0, 4, 0], [0, 0, 0, 5]] {
            refused(least(tcb, &[]), "below");
            refused(least(tcb, &[&maker.ark.der]), "below");
            refused(least(tcb, &[&maker.ark.revoking(&[], 2026)]), "below");
        }
    }
}

#[test]
fn a_revoked_ask_is_refused_whoever_brought_the_list() {
    let maker = Maker::milan();
    let (clean, revoking) = (maker.ark.revoking(&[], 2027), maker.ark.revoking(&[&maker.ask], 2026));
    refused(maker.judge(&[&revoking], &[]), "revoked");
    refused(maker.judge(&[], &[root(&[&revoking])]), "revoked");
    refused(maker.judge(&[&clean], &[root(&[&revoking])]), "revoked");
    refused(maker.judge(&[&clean], &[root(&[&maker.ark.revoking(&[&maker.ask], 2021)])]), "revoked");
}

#[test]
fn a_verdict_ends_with_its_freshest_revocation_list() {
    let maker = Maker::milan();
    let (stale, fresh) = (maker.ark.revoking(&[], 2021), maker.ark.revoking(&[&maker.ark.authority("other")], 2026));
    refused(maker.judge(&[], &[root(&[&stale])]), "expired");
    let verdict = maker.judge(&[&stale], &[root(&[&fresh])]).unwrap();
    assert_eq!((verdict.expires_ms, verdict.remarks.len()), (1_767_225_600_000, 0));
}

#[test]
fn a_list_that_another_key_signed_is_never_believed() {
    let (maker, other) = (Maker::milan(), Maker::milan());
    let list = other.ark.revoking(&[&maker.ask], 2026);
    refused(maker.judge(&[&list], &[]), "not signed");
    refused(maker.judge(&[], &[root(&[&list])]), "bad signature");
    refused(root(&[&maker.ark.der, &list]).check(), "not signed");
    maker.judge(&[], &[root(&[&other.ark.der, &list])]).unwrap();
}

#[test]
fn what_is_no_root_cannot_be_pinned() {
    let maker = Maker::milan();
    refused(root(&[]).check(), "empty");
    refused(root(&[&maker.ask.der]).check(), "self-signed");
    refused(root(&[&maker.ark.der, &maker.ask.der, &maker.vcek.der]).check(), "self-signed");
    refused(root(&[&maker.report(0, &[])]).check(), "with the device");
    refused(root(&[maker.ark.key.serialize_pem().as_bytes()]).check(), "private key");
}

pub struct Maker {
    ark: Party,
    ask: Party,
    vcek: Party,
    tcb: [u8; 8],
    chip: Vec<u8>,
}

impl Maker {
    pub fn milan() -> Self {
        Self::new([1, 2, 0, 0, 0, 0, 3, 4], &[(1, 1), (2, 2), (3, 3), (8, 4)], vec![0xc1; 64])
    }

    fn turin() -> Self {
        Self::new([5, 1, 2, 3, 0, 0, 0, 4], &[(9, 5), (1, 1), (2, 2), (3, 3), (8, 4)], vec![0xc2; 8])
    }

    fn new(tcb: [u8; 8], certified: &[(u64, u8)], chip: Vec<u8>) -> Self {
        let extension = |arcs: &[u64], value| {
            CustomExtension::from_oid_content(&[&[1, 3, 6, 1, 4, 1, 3704, 1], arcs].concat(), value)
        };
        let versions = certified.iter().map(|&(arc, version)| extension(&[3, arc], vec![2, 1, version]));
        let ark = Party::root("ARK-Milan", &PKCS_ECDSA_P384_SHA384);
        let ask = ark.authority("SEV-Milan");
        let vcek = ask.leaf("SEV-VCEK", versions.chain([extension(&[4], chip.clone())]).collect());
        Self { ark, ask, vcek, tcb, chip }
    }

    /// A good report, but for `bytes`, which are written before it is signed.
    pub fn report(&self, at: usize, bytes: &[u8]) -> Vec<u8> {
        let mut report = vec![0; 0x2a0];
        for (at, bytes) in
            [(0, &[3][..]), (0x34, &[1]), (0x50, &NONCE), (0x180, &self.tcb), (0x1a0, &self.chip), (at, bytes)]
        {
            report[at..at + bytes.len()].copy_from_slice(bytes);
        }
        for half in self.vcek.sign(&report).chunks(48) {
            report.extend(half.iter().rev().chain(&[0; 24]));
        }
        report.resize(0x4a0, 0);
        report
    }

    fn judge(&self, files: &[&[u8]], roots: &[Root]) -> Result<Verdict, String> {
        let own: [&[u8]; 3] = [&self.report(0, &[]), &self.vcek.der, &self.ask.der];
        judge_at(&[&own, files].concat(), &[&[root(&[&self.ark.der])], roots].concat(), NOW_MS, Some(NONCE))
    }

    fn judge_changed(&self, at: usize, bytes: &[u8]) -> Result<Verdict, String> {
        self.judge_report(&self.report(at, bytes))
    }

    pub fn judge_report(&self, report: &[u8]) -> Result<Verdict, String> {
        judge_at(&[report, &self.vcek.der, &self.ask.der], &[root(&[&self.ark.der])], NOW_MS, Some(NONCE))
    }
}
