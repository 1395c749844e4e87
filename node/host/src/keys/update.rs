//! Writes the credentials that `tercetd rotate --all` sends through the API. After a crash between any two writes, the node still starts.

use super::admin_tokens::{self, PUBLIC_FILES, TOKEN_FILES};
use super::certificates::{make_tls_key, tls_public_key};
use super::{CLIENT_CA, CLIENT_CERT, CLIENT_KEY, KeyError, PEER_CA, PEER_CERT, PEER_KEY};
use super::{files, fingerprint, fits, load_authorities, read_private, shown, write_private};
use anyhow::{Context, Result, ensure};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::{Path, PathBuf};
use tercet_api::credentials::{NextKeys, Update};
use tercet_core::register::tokens::PublicToken;

/// The authorities, certificate and key of each plane.
pub const PLANES: [[&str; 3]; 2] = [[PEER_CA, PEER_CERT, PEER_KEY], [CLIENT_CA, CLIENT_CERT, CLIENT_KEY]];

/// The path at which a new key is kept until its certificate is stored.
pub fn next_key(key: &Path) -> PathBuf {
    key.with_extension("key.next")
}

/// Generates the node's next TLS keys unless they exist, and returns their public keys.
pub(super) fn next_keys(data: &Path) -> Result<NextKeys> {
    let public = |[_, cert, key]: [&str; 3]| -> Result<String> {
        finish_switch(&data.join(cert), &data.join(key))?;
        let next = next_key(&data.join(key));
        if !next.exists() {
            write_private(&next, make_tls_key()?.as_bytes())?;
        }
        Ok(hex::encode(tls_public_key(&String::from_utf8(read_private(&next)?)?)?))
    };
    let mut keys = NextKeys::default();
    (keys.peer, keys.client) = (public(PLANES[0])?, public(PLANES[1])?);
    Ok(keys)
}

pub(super) fn apply(root: &Path, data: &Path, update: &Update) -> Result<()> {
    match update {
        Update::Tls { authorities, certificates } => tls(root, data, authorities, certificates.as_ref()),
        Update::Tokens { previous, current, next } => tokens(root, [*next, Some(*current), *previous]),
        _ => anyhow::bail!("this node does not know such an update"),
    }
}

fn tls(root: &Path, data: &Path, authorities: &[String; 2], certificates: Option<&[String; 2]>) -> Result<()> {
    for (at, [ca, cert, key]) in PLANES.into_iter().enumerate() {
        let listed = CertificateDer::pem_slice_iter(authorities[at].as_bytes()).collect::<Result<Vec<_>, _>>()?;
        let names = |all: &[CertificateDer<'_>]| Vec::from_iter(all.iter().map(fingerprint));
        expect_step(&names(&load_authorities(&root.join(ca))?), &names(&listed))?;
        let pem = certificates.map_or_else(|| files::read(&data.join(cert)), |new| Ok(new[at].clone().into()))?;
        let presented = CertificateDer::from_pem_slice(&pem)?;
        ensure!(
            listed.iter().any(|ca| shown::is_issuer(ca, &presented)),
            "none of these authorities has issued the node's certificate"
        );
        ensure!(
            certificates.is_none() || fits(&presented, &next_key(&data.join(key))),
            "a certificate is not for the node's next key"
        );
    }
    for (at, [ca, cert, key]) in PLANES.into_iter().enumerate() {
        write_private(&root.join(ca), authorities[at].as_bytes())?;
        if let Some(new) = certificates {
            write_private(&data.join(cert), new[at].as_bytes())?;
            finish_switch(&data.join(cert), &data.join(key))?;
        }
    }
    Ok(())
}

/// Puts the next key in place, if the certificate is already for it.
pub fn finish_switch(cert: &Path, key: &Path) -> Result<()> {
    if fits(&CertificateDer::from_pem_slice(&files::read(cert)?)?, &next_key(key)) {
        files::shredding(key, || files::rename(&next_key(key), key))?;
    }
    Ok(())
}

/// Replaces the accepted cluster tokens. `wanted` is in the order of [`PUBLIC_FILES`].
fn tokens(root: &Path, wanted: [Option<PublicToken>; 3]) -> Result<()> {
    ensure!(
        !root.join(PEER_CA).with_extension("key").exists(),
        "this node runs in a cluster folder, whose token it must not delete"
    );
    let oldest_first = |all: &[PublicToken]| Vec::from_iter(all.iter().rev().map(|token| token.hash));
    expect_step(
        &oldest_first(&admin_tokens::load_all(root)?),
        &oldest_first(&Vec::from_iter(wanted.into_iter().flatten())),
    )?;
    let named = || PUBLIC_FILES.into_iter().zip(wanted).rev();
    for (name, token) in named() {
        token.iter().try_for_each(|token| admin_tokens::write_public(&root.join(name), token))?;
    }
    let unwanted = named().filter(|(_, token)| token.is_none()).map(|(name, _)| name);
    // Without `admin.token`, the node reads the public files.
    let mut gone = [super::ADMIN_TOKEN].into_iter().chain(TOKEN_FILES).chain(unwanted);
    Ok(gone.try_for_each(|name| -> Result<(), KeyError> { files::remove(&root.join(name)) })?)
}

/// A step of a rotation keeps the newest credential, and adds only a newer one. Anything else comes from an old copy of the cluster
/// folder, and would lock the current one out or bring a revoked credential back. Both lists have the oldest first.
pub fn expect_step<T: PartialEq>(held: &[T], wanted: &[T]) -> Result<()> {
    let (_, older) = wanted.split_last().context("the update is empty")?;
    ensure!(
        held.last().is_some_and(|newest| wanted.contains(newest)) && older.iter().all(|it| held.contains(it)),
        "another copy of the cluster folder has taken a later step of a rotation; use that copy"
    );
    Ok(())
}

#[cfg(test)]
#[test]
fn only_the_next_step_of_a_rotation_or_its_repetition_is_taken() {
    let is_taken = |held: &str, wanted: &str| expect_step(held.as_bytes(), wanted.as_bytes()).is_ok();
    assert!(is_taken("a", "ab") && is_taken("ab", "ab") && is_taken("ab", "b"));
    assert!(
        !is_taken("ab", "a")
            && !is_taken("ab", "ac")
            && !is_taken("b", "ab")
            && !is_taken("a", "b")
            && !is_taken("a", "")
    );
}
