//! Decodes a lease from Kubernetes' protobuf encoding: a magic number, and a `runtime.Unknown` that wraps the object. The field numbers
//! are those of `generated.proto` in k8s.io/api and k8s.io/apimachinery. Answers are JSON, which these clients accept too.

use crate::lease::Lease;
use tercet_core::codec::take_number;

const MAGIC: &[u8] = b"k8s\0";

/// Returns `None` if the body is malformed.
pub fn lease(body: &[u8]) -> Option<Lease> {
    let envelope = Message::parse(body.strip_prefix(MAGIC)?)?;
    let (type_meta, object) = (envelope.message(1)?, envelope.message(2)?);
    let (metadata, spec) = (object.message(1)?, object.message(2)?);
    let mut lease = Lease { api_version: type_meta.text(1)?, kind: type_meta.text(2)?, ..Lease::default() };
    lease.metadata.name = metadata.text(1)?;
    lease.metadata.namespace = metadata.text(3)?;
    lease.metadata.resource_version = metadata.text(6)?;
    lease.spec.holder_identity = Some(spec.text(1)?);
    lease.spec.lease_duration_seconds = Some(spec.int32(2)?);
    Some(lease)
}

/// The fields of a message, with their numbers. An absent field has its default value, and one of the wrong type gives `None`.
struct Message<'a>(Vec<(u64, Value<'a>)>);

#[derive(Clone, Copy)]
enum Value<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
    Fixed,
}

impl<'a> Message<'a> {
    fn parse(mut rest: &'a [u8]) -> Option<Self> {
        let mut fields = Vec::new();
        while !rest.is_empty() {
            let tag = take_number(&mut rest)?;
            let value = match tag & 7 {
                0 => Value::Varint(take_number(&mut rest)?),
                1 => rest.split_off(..8).map(|_| Value::Fixed)?,
                2 => {
                    let length = usize::try_from(take_number(&mut rest)?).ok()?;
                    Value::Bytes(rest.split_off(..length)?)
                }
                5 => rest.split_off(..4).map(|_| Value::Fixed)?,
                _ => return None,
            };
            fields.push((tag >> 3, value));
        }
        Some(Self(fields))
    }

    fn field(&self, number: u64) -> Option<Value<'a>> {
        self.0.iter().rfind(|(found, _)| *found == number).map(|(_, value)| *value)
    }

    fn bytes(&self, number: u64) -> Option<&'a [u8]> {
        let Value::Bytes(bytes) = self.field(number).unwrap_or(Value::Bytes(&[])) else { return None };
        Some(bytes)
    }

    fn int32(&self, number: u64) -> Option<i32> {
        let Value::Varint(value) = self.field(number).unwrap_or(Value::Varint(0)) else { return None };
        i32::try_from(value.cast_signed()).ok()
    }

    fn text(&self, number: u64) -> Option<String> {
        String::from_utf8(self.bytes(number)?.to_vec()).ok()
    }

    fn message(&self, number: u64) -> Option<Self> {
        Self::parse(self.bytes(number)?)
    }
}
