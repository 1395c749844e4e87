//! The types of all messages between clouds, and their conversion to and from JSON.

use super::invent::Inventor;
use crate::random::Random;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::ser::{Formatter, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use tercet_core::codec;
use tercetd::federation::frames::{Reply, Request};
use tercetd::federation::requests::CloudRequest;
use tercetd::topics::{TopicVisitor, visit_topics};

/// The types that are no variant of a request or a reply, and no topic.
const PARTS: [&str; 10] =
    ["Version", "Waits", "block", "body", "change", "checkpoint", "envelope", "leaf", "proposal", "unfinished chunk"];
/// So many invented requests or replies contain every variant.
const SAMPLES: usize = 2_000;
/// Begins the text that stands for an integer of 128 bits, which [`Value`] cannot hold.
const WIDE: &str = "\"u128:";

/// One type in the encoding between clouds.
#[derive(Clone, Copy)]
pub struct Format {
    pub read: fn(&[u8]) -> Option<Value>,
    /// Returns `None` if the JSON is no value of this type.
    pub write: fn(&Value) -> Option<Vec<u8>>,
    pub invent: fn(&mut Inventor<'_>) -> Option<Value>,
}

impl Format {
    pub fn of<T: Serialize + DeserializeOwned>() -> Self {
        Self {
            read: |bytes| to_json(&codec::decode::<T>(bytes).ok()?),
            write: |json| Some(codec::encode(&from_json::<T>(json)?)),
            invent: |inventor| to_json(&T::deserialize(inventor).ok()?),
        }
    }

    /// The messages of the side that dialled, or of the other side.
    pub fn of_frames(dialled: bool) -> Self {
        if dialled { Self::of::<Request>() } else { Self::of::<Reply>() }
    }
}

/// The formats of each topic's request and answer.
pub struct Topics(pub BTreeMap<&'static str, (Format, Format)>);

impl Topics {
    pub fn all() -> Self {
        let mut topics = Self(BTreeMap::new());
        visit_topics(&mut topics);
        topics
    }
}

impl TopicVisitor for Topics {
    fn visit<R: CloudRequest>(&mut self) {
        self.0.insert(R::TOPIC, (Format::of::<R>(), Format::of::<R::Answer>()));
    }
}

/// The names of all types that a campaign must change.
pub fn message_types() -> BTreeSet<String> {
    let mut inventor = Inventor { random: &mut Random::new(0, 0), ids: &[] };
    let frames = (0..SAMPLES).filter_map(|sample| (Format::of_frames(sample % 2 == 0).invent)(&mut inventor));
    let topics = Topics::all().0.into_keys().flat_map(|topic| [format!("Ask {topic}"), format!("Answer {topic}")]);
    frames.map(|frame| type_of(&frame)).chain(topics).chain(PARTS.map(ToOwned::to_owned)).collect()
}

/// The variant of a request or a reply, and that of the question or answer in it.
pub fn type_of(frame: &Value) -> String {
    fn variant(value: &Value) -> Option<&str> {
        value.as_str().or_else(|| Some(value.as_object()?.keys().next()?))
    }
    Vec::from_iter([frame, &frame["Ask"]["question"], &frame["Answer"]["answer"]].into_iter().filter_map(variant))
        .join(" ")
}

pub fn to_json(value: &impl Serialize) -> Option<Value> {
    struct Wide;

    impl Formatter for Wide {
        fn write_u128<W: ?Sized + io::Write>(&mut self, out: &mut W, number: u128) -> io::Result<()> {
            write!(out, "{WIDE}{number}\"")
        }
    }

    let mut text = Vec::new();
    value.serialize(&mut Serializer::with_formatter(&mut text, Wide)).ok()?;
    str::from_utf8(&text).ok()?.parse().ok()
}

pub fn from_json<T: DeserializeOwned>(json: &Value) -> Option<T> {
    let text = json.to_string();
    let mut parts = text.split(WIDE);
    let first = parts.next()?.to_owned();
    serde_json::from_str(&parts.fold(first, |text, part| text + &part.replacen('"', "", 1))).ok()
}
