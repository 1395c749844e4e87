//! Real evidence shows that the formats are read rightly. Evidence made here under own roots shows each refusal that needs a good
//! signature over a bad fact. The real files lie outside the repository, and their tests say so where they are absent.

/// The content of a public test file, or the end of the test.
macro_rules! shared {
    ($name:expr) => {
        match crate::read_shared($name) {
            Some(bytes) => bytes,
            None => return,
        }
    };
}

mod addresses;
mod amd;
mod arm;
mod authority;
mod azure;
mod files;
mod intel;
mod trial;

use std::fmt::Debug;
use tercet_survey::hardware::{Policy, Root, Verdict, verify};

/// 1 July 2025, when all the good vectors were valid.
const NOW_MS: u64 = 1_751_328_000_000;
const NONCE: [u8; 32] = [7; 32];

fn read_shared(name: &str) -> Option<Vec<u8>> {
    tercet_needs::shared(name).map(|path| std::fs::read(path).unwrap())
}

fn root(files: &[&[u8]]) -> Root {
    Root { name: "lab".into(), files: files.iter().map(|file| file.to_vec()).collect(), test: false, least_tcb: None }
}

fn judge(files: &[&[u8]], roots: &[Root]) -> Result<Verdict, String> {
    judge_at(files, roots, NOW_MS, None)
}

fn judge_at(files: &[&[u8]], roots: &[Root], now_ms: u64, nonce: Option<[u8; 32]>) -> Result<Verdict, String> {
    let files: Vec<Vec<u8>> = files.iter().map(|file| file.to_vec()).collect();
    verify(&files, &Policy { roots, now_ms, nonce })
}

/// Also holds every error to its form: one short line, what is wrong and then what to do.
#[track_caller]
fn refused<T: Debug>(result: Result<T, String>, words: &str) {
    let error = result.expect_err(words);
    assert!(error.contains(words), "{error}");
    assert!(error.len() < 200 && !error.contains('\n') && error.contains(": "), "{error}");
}

fn flipped(bytes: &[u8], at: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[at] ^= 1 << (at % 8);
    bytes
}

fn replaced(bytes: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let at = bytes.windows(old.len()).position(|window| window == old).unwrap();
    [&bytes[..at], new, &bytes[at + old.len()..]].concat()
}
