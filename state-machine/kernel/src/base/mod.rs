//! The base layer: identifiers, time, encodings, hashes, signatures, and the records that make up the state. It depends
//! on no other layer.

#[macro_use]
mod formats;

pub mod address;
pub mod attributes;
pub mod canonical;
pub mod cloudevents;
pub mod code;
pub mod codec;
mod compat;
#[doc(hidden)]
pub mod confirmer;
pub mod consent;
pub mod content;
pub mod decision;
pub mod declared;
pub mod genesis;
mod hex_digits;
#[macro_use]
pub mod ids;
#[doc(hidden)]
pub mod learnt;
pub mod limits;
pub mod opening;
pub(crate) mod prefix;
pub mod quote;
pub mod records;
pub mod rejection;
pub mod renewal;
pub mod root_update;
pub mod roots;
pub mod rules;
pub mod salted_value;
pub mod secrecy;
pub mod severity;
pub mod signature;
pub mod signer_set;
#[doc(hidden)]
pub mod table;
pub mod text;
pub mod time;
pub mod transparency;
pub mod wire;
pub mod withdrawal;
