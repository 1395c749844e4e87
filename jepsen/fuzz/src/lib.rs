//! Treats any bytes as a frame from another cloud. Nothing may panic, and whatever a cloud admits, the next cloud must admit unchanged.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tercet_core::codec;
use tercet_core::events::PackedBody;
use tercet_core::register::change::{Change, read_secret};
use tercet_core::register::link::Block;
use tercet_core::register::motion::Motion;
use tercet_core::transparency::{Leaf, SignedNote};
use tercetd_federation::peers::frames::{Answer, Extension, Reply, Request};
use tercetd_federation::peers::replication::admission::{self, Message, Refused};
use tercetd_federation::peers::requests::CloudRequest;
use tercetd_federation::topics::{TopicVisitor, visit_topics};

/// Returns the types as which the frame was admitted.
pub fn receive(frame: &[u8]) -> Vec<String> {
    let mut admitted = Vec::new();
    match Extension::decode(&Bytes::copy_from_slice(frame)) {
        Some(extension) => {
            assert_eq!(Extension::decode(&extension.encode()).as_ref(), Some(&extension));
            visit_topics(&mut Topics { extension, admitted: &mut admitted });
        }
        None => {
            admitted.extend(admit(frame, Request::admit).map(|_| "Request".to_owned()));
            admitted.extend(admit(frame, Reply::admit).map(read_parts).map(|()| "Reply".to_owned()));
        }
    }
    admitted
}

fn admit<T: Serialize + DeserializeOwned>(bytes: &[u8], check: fn(&mut T) -> Result<(), Refused>) -> Option<T> {
    let passed_on = codec::encode(&admission::decode(bytes, check).ok()?.into_inner());
    let again = admission::decode(&passed_on, check).expect("the next cloud admits it").into_inner();
    assert_eq!(codec::encode(&again), passed_on, "the next cloud admits it unchanged");
    Some(again)
}

struct Topics<'a> {
    extension: Extension,
    admitted: &'a mut Vec<String>,
}

impl TopicVisitor for Topics<'_> {
    fn visit<R: CloudRequest>(&mut self) {
        let admitted = match &self.extension {
            Extension::Request { topic, body, .. } if topic == R::TOPIC => admit(body, R::admit).map(|_| "Ask"),
            // An answer names no topic, so it is tried as the answer to each.
            Extension::Response { body: Some(body), .. } => admit(body, R::admit_answer).map(|_| "Answer"),
            _ => None,
        };
        self.admitted.extend(admitted.map(|side| format!("{side} {}", R::TOPIC)));
    }
}

/// Runs the decoders and encoders that an admitted reply reaches next.
fn read_parts(reply: Reply) {
    match reply {
        Reply::Welcome { notes, .. } => notes.iter().for_each(read_checkpoint),
        Reply::Chunk { chunk, .. } => {
            read_checkpoint(&chunk.note);
            chunk.leaves.iter().for_each(|leaf| drop(Leaf::decode(&leaf.bytes())));
            chunk.bodies.iter().for_each(read_body);
        }
        Reply::Answer { answer: Answer::Bodies(bodies), .. } => bodies.iter().for_each(read_body),
        Reply::Answer { answer: Answer::Evidence(all), .. } => all.iter().for_each(|evidence| _ = evidence.id()),
        _ => {}
    }
}

fn read_checkpoint(note: &SignedNote) {
    let _ = SignedNote::parse(&note.text());
}

fn read_body(packed: &PackedBody) {
    let Ok(body) = packed.unpack() else { return };
    let content = &body.content;
    let _ = (content.hash(), content.check(), body.envelope.is_within_limits());
    let _ = (Block::read(content), Change::read(content), Motion::read(content), read_secret(content));
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    struct Names(BTreeSet<String>);

    impl TopicVisitor for Names {
        fn visit<R: CloudRequest>(&mut self) {
            self.0.extend(["Ask", "Answer"].map(|side| format!("{side} {}", R::TOPIC)));
        }
    }

    #[test]
    fn the_corpus_has_every_type_and_each_admitted_frame_can_be_passed_on() {
        let frames = include_str!("../corpus.txt").lines().map(|line| hex::decode(line).unwrap());
        let admitted = BTreeSet::from_iter(frames.flat_map(|frame| receive(&frame)));
        let mut all = Names(["Request", "Reply"].map(String::from).into());
        visit_topics(&mut all);
        assert_eq!(admitted, all.0, "jepsen/fuzz/run extends the corpus");
    }
}
