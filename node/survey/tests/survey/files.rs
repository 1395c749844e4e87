use crate::{NONCE, judge, refused, root};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use tercet_survey::hardware::{MAX_FILE_BYTES, MAX_FILES, Vendor, test_evidence};

const SETS: [&[&str]; 3] = [
    &["snp_vlek_report.bin", "snp_vlek.der", "snp_milan_ask_ark_asvk.pem"],
    &["tdx_quote.bin", "tdx_quote_collateral.json"],
    &["cca_token_02.cbor"],
];

#[test]
fn files_are_understood_in_any_order_and_as_tools_and_editors_leave_them() {
    let roots = [root(&[&shared!("attestation/cca_ta_02_ok.json")])];
    each_file(|file, others| {
        let verdict = Ok(judge(&[&[file], others].concat(), &roots).unwrap());
        assert_eq!(judge(&[others, &[file, file]].concat(), &roots), verdict);
        let lines = file.chunks(30).map(hex::encode_upper).collect::<Vec<_>>().join("\n");
        let texts = [
            lines,
            format!("0x{}", hex::encode(file)),
            BASE64_STANDARD.encode(file),
            BASE64_URL_SAFE_NO_PAD.encode(file),
            file.chunks(48).map(|line| format!("> {}", BASE64_STANDARD.encode(line))).collect::<Vec<_>>().join("\n"),
        ];
        for text in texts.into_iter().chain(String::from_utf8(file.to_vec())) {
            let windows = format!("\u{feff}{text}\n").replace('\n', "\r\n");
            let wide = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
            let forms =
                [wide(&windows, u16::to_le_bytes), wide(&windows, u16::to_be_bytes), wide(&text, u16::to_le_bytes)];
            for form in forms.into_iter().chain([windows.into_bytes(), text.into_bytes()]) {
                assert_eq!(judge(&[others, &[&form]].concat(), &roots), verdict);
            }
        }
    });
}

#[test]
fn a_file_that_is_cut_short_is_refused() {
    let roots = [root(&[&shared!("attestation/cca_ta_02_ok.json")])];
    each_file(|file, others| {
        // The very end of a file may be padding, or the rest of PEM's last line.
        for length in (0..file.len() - 80).step_by(file.len() / 150) {
            refused(judge(&[others, &[&file[..length]]].concat(), &roots), "");
        }
    });
}

#[test]
fn a_binary_report_that_was_sent_as_text_is_said_to_be_changed_in_transit() {
    for name in ["snp_vlek_report.bin", "snp_vlek.der", "azure_genoa_hcl.bin"] {
        let file = shared!(&format!("attestation/{name}"));
        let as_utf8: String = file.iter().copied().map(char::from).collect();
        refused(judge(&[as_utf8.as_bytes()], &[]), "changed in transit");
    }
}

#[test]
fn random_damage_never_leads_to_another_verdict() {
    let roots = [root(&[&shared!("attestation/cca_ta_02_ok.json")])];
    let mut random = fastrand::Rng::with_seed(26);
    each_file(|file, others| {
        let verdict = judge(&[others, &[file]].concat(), &roots);
        for _ in 0..150 {
            let (mut damaged, at) = (file.to_vec(), random.usize(..file.len() - 2));
            let new: Vec<u8> = (0..random.usize(..3)).map(|_| file[random.usize(..file.len())]).collect();
            damaged.splice(at..at + random.usize(..3), new);
            let result = judge(&[others, &[&damaged]].concat(), &roots);
            if result != verdict {
                refused(result, "");
            }
        }
    });
}

#[test]
fn noise_is_refused_however_it_begins() {
    let starts: [&[u8]; 10] = [
        b"",
        b"HCLA",
        b"\xd9\x03\x8b",
        b"\x02\0\0\0",
        b"\x04\0\x02\0\x81\0\0\0",
        b"\xd9\x01\x8f",
        b"\x30\x82",
        b"\xff\xfe",
        b"{",
        b"-----BEGIN ",
    ];
    let mut random = fastrand::Rng::with_seed(26);
    for start in starts.iter().cycle().take(4000) {
        let (mut file, most) = (start.to_vec(), if random.bool() { 127 } else { 255 });
        file.resize_with(if random.bool() { 1184 } else { random.usize(..40) }, || random.u8(..=most));
        refused(judge(&[&file], &[]), "");
        refused(root(&[&file]).check(), "");
    }
}

#[test]
fn too_little_too_much_and_too_deep_are_refused() {
    let [one, two] = ["one", "two"].map(|machine| test_evidence(&[1; 32], Vendor::Amd, machine, &NONCE));
    refused(judge(&[], &[]), "no evidence");
    refused(judge(&[&one, &two], &[]), "more than one");
    refused(judge(&[&one[..]; MAX_FILES + 1], &[]), "more than 16 files");
    refused(judge(&[&vec![0; MAX_FILE_BYTES + 1]], &[]), "too large");
    refused(judge(&[&vec![b'['; MAX_FILE_BYTES]], &[]), "JSON");
    refused(judge(&[b"{}"], &[]), "no known kind");
    for filler in [0x81, 0xc6, 0x9b, 0x5b, 0x5f] {
        refused(judge(&[&[vec![0xd9, 0x01, 0x8f], vec![filler; 60_000]].concat()], &[]), "damaged");
    }
    assert_eq!(judge(&[b"{", b""], &[]), judge(&[b"", b"{"], &[]));
}

/// One feature of `dcap-qvl` would change how all of Tercet writes JSON.
#[test]
fn no_dependency_changes_how_json_is_written() {
    let json: serde_json::Value = serde_json::from_str(r#"{"b":1.50,"a":0}"#).unwrap();
    assert_eq!(json.to_string(), r#"{"a":0,"b":1.5}"#);
}

/// Calls `check` with each real file and the others of its set.
fn each_file(mut check: impl FnMut(&[u8], &[&[u8]])) {
    for names in SETS {
        let mut files = Vec::new();
        for name in names {
            files.push(shared!(&format!("attestation/{name}")));
        }
        for file in &files {
            check(file, &files.iter().filter(|other| *other != file).map(Vec::as_slice).collect::<Vec<_>>());
        }
    }
}
