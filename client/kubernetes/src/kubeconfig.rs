//! Writes the kubeconfig, and keeps the self-signed certificate that it pins. Kubernetes' clients send a token only over TLS.

use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use std::fs;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use tercet::Error;
use tercet::files::{self, Readers};

/// The name of the kubeconfig's only cluster, user and context.
const NAME: &str = "tercet-proxy";
const CERTIFICATE_START: &str = "-----BEGIN CERTIFICATE-----";
const CERTIFICATE_END: &str = "-----END CERTIFICATE-----";

/// Loads or creates the certificate for this address. Returns the server's settings, and the certificate as PEM.
pub fn certificate(folder: &Path, ip: IpAddr) -> Result<(ServerConfig, String), Error> {
    let path = folder.join(format!("kubernetes-{ip}.pem"));
    if !path.exists() {
        create(&path, ip).map_err(|error| cannot_write(&path, &error))?;
    }
    load(&path).map_err(|error| {
        Error::Invalid(format!("cannot use {}: {error}; delete the file to get a new certificate", path.display()))
    })
}

fn create(path: &Path, ip: IpAddr) -> io::Result<()> {
    let issued = rcgen::generate_simple_self_signed([ip.to_string()]).map_err(io::Error::other)?;
    let pem = issued.signing_key.serialize_pem() + &issued.cert.pem();
    match files::create(path, pem.as_bytes(), Readers::Owner) {
        // Another proxy with the same folder was faster.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

fn load(path: &Path) -> Result<(ServerConfig, String), Box<dyn std::error::Error>> {
    let pem = fs::read_to_string(path)?;
    let section = pem.split_once(CERTIFICATE_START).and_then(|(_, rest)| rest.split_once(CERTIFICATE_END));
    let certificate = format!("{CERTIFICATE_START}{}{CERTIFICATE_END}\n", section.ok_or("it has no certificate")?.0);
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes())?];
    let config = ServerConfig::builder_with_provider(Arc::new(tercet_api::tls::provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(pem.as_bytes())?)?;
    Ok((config, certificate))
}

/// Writes the kubeconfig as JSON, which is also YAML. It replaces only one that a proxy wrote, never the user's own.
pub fn write(path: &Path, url: &str, certificate: &str, token: &str) -> Result<(), Error> {
    let contexts = json!([{ "name": NAME, "context": { "cluster": NAME, "user": NAME } }]);
    if path.is_file() {
        let old = fs::read(path).map_err(|error| cannot_write(path, &error))?;
        if !old.is_empty() && !serde_json::from_slice::<Value>(&old).is_ok_and(|old| old["contexts"] == contexts) {
            let why = "exists, and the proxy did not write it; name another file with --kubeconfig-out";
            return Err(Error::Invalid(format!("{} {why}", path.display())));
        }
    }
    let cluster = json!({ "server": url, "certificate-authority-data": BASE64_STANDARD.encode(certificate) });
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{ "name": NAME, "cluster": cluster }],
        "users": [{ "name": NAME, "user": { "token": token } }],
        "contexts": contexts,
        "current-context": NAME,
    });
    files::replace(path, format!("{config:#}\n").as_bytes(), Readers::Owner).map_err(|error| cannot_write(path, &error))
}

fn cannot_write(path: &Path, error: &io::Error) -> Error {
    Error::Invalid(format!("cannot write {}: {error}", path.display()))
}
