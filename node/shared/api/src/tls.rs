//! The cryptography of every TLS connection that Tercet's programs make or accept.

use rustls::crypto::CryptoProvider;

#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange; docs/internals/dependencies.md says why it stays"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Makes [`provider`] the default of this process, which reqwest needs even for plain HTTP.
pub fn install_provider() {
    // It fails only if the program has chosen a provider already, which is then used.
    let _ = provider().install_default();
}
