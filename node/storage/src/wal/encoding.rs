//! The encoding of raft-log's records.

use super::{Done, Position, SavedVote, invalid};
use bytes::Bytes;
use raft_log::codeq::{Decode, Encode};
use std::io::{self, Read, Write};

/// The longest payload that is decoded, in bytes.
const MAX_PAYLOAD_BYTES: u32 = 64 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogTypes;

impl raft_log::Types for LogTypes {
    type LogId = Position;
    type LogPayload = Payload;
    type Vote = SavedVote;
    type Callback = Done;
    type UserData = Position;

    fn log_index(position: &Position) -> u64 {
        position.index
    }

    fn payload_size(payload: &Payload) -> u64 {
        payload.0.len() as u64
    }
}

#[derive(Debug, Clone)]
pub struct Payload(pub Bytes);

impl Encode for Payload {
    fn encode<W: Write>(&self, mut w: W) -> io::Result<usize> {
        let len = u32::try_from(self.0.len()).ok().filter(|len| *len <= MAX_PAYLOAD_BYTES);
        let len = len.ok_or_else(|| invalid("a log entry exceeds 64 MiB"))?;
        // The length is followed by its complement. Otherwise a flipped bit in it would look like a torn tail, and
        // acknowledged entries would be cut off silently.
        w.write_all(&len.to_be_bytes())?;
        w.write_all(&(!len).to_be_bytes())?;
        w.write_all(&self.0)?;
        Ok(8 + self.0.len())
    }
}

impl Decode for Payload {
    fn decode<R: Read>(mut r: R) -> io::Result<Self> {
        let (len, complement) = (u32::decode(&mut r)?, u32::decode(&mut r)?);
        if len != !complement || len > MAX_PAYLOAD_BYTES {
            return Err(invalid("the length of a log entry is damaged"));
        }
        let mut bytes = vec![0; len as usize];
        r.read_exact(&mut bytes)?;
        Ok(Self(bytes.into()))
    }
}

impl Encode for Position {
    fn encode<W: Write>(&self, mut w: W) -> io::Result<usize> {
        Ok(self.term.encode(&mut w)? + self.node.encode(&mut w)? + self.index.encode(&mut w)?)
    }
}

impl Decode for Position {
    fn decode<R: Read>(mut r: R) -> io::Result<Self> {
        Ok(Self { term: u64::decode(&mut r)?, node: u64::decode(&mut r)?, index: u64::decode(&mut r)? })
    }
}

impl Encode for SavedVote {
    fn encode<W: Write>(&self, mut w: W) -> io::Result<usize> {
        Ok(self.term.encode(&mut w)? + self.node.encode(&mut w)? + u64::from(self.committed).encode(&mut w)?)
    }
}

impl Decode for SavedVote {
    fn decode<R: Read>(mut r: R) -> io::Result<Self> {
        let (term, node, committed) = (u64::decode(&mut r)?, u64::decode(&mut r)?, u64::decode(&mut r)?);
        Ok(Self { term, node, committed: committed != 0 })
    }
}
