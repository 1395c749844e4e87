//! Creates API tokens. A new token works at one cloud at a time: this client sends each cloud only the value that is bound to it.

use crate::random;
use tercet_core::ids::FedId;
use tercet_core::register::tokens::SecretToken;

/// Generates a random token that can be bound to each cloud.
pub fn new_token(fed: FedId) -> String {
    SecretToken::new(fed, &random()).to_text()
}
