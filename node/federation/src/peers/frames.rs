//! The messages between two clouds. The subscriber dials and the server streams; requests and responses share the connection with log
//! chunks. All input is untrusted: it passes `admission.rs`, and signatures are verified afterwards. The types are public so that
//! fault injection can read and alter messages in transit.
//!
//! Both ends run the same release. [`Request`] and [`Reply`] carry the logs, and an [`Extension`] what the domains exchange.

use crate::peers::replication::admission::{self, Admitted, Message};
use bytes::{BufMut, Bytes};
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use tercet_core::codec;
use tercet_core::epochs::{MAX_SIGNER_SETS, Opening};
use tercet_core::events::PackedBody;
use tercet_core::evidence::{Evidence, Statement};
use tercet_core::genesis::CLOUDS;
use tercet_core::ids::{CloudId, EpochId, FedId, Hash, NodeId, Tag};
use tercet_core::mirrors::{LogChunk, MAX_BODIES};
use tercet_core::ordering::Signed;
use tercet_core::register::driver;
use tercet_core::roots::MAX_ROOT_UPDATES;
use tercet_core::transparency::{Leaf, SignedNote};
use tercetd_host::env::{Connection, FrameSink, FrameSource};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::task::AbortOnDropHandle;

/// The largest message, in bytes: a full chunk with its bodies, leaves and proofs.
pub(super) const MAX_MESSAGE_BYTES: usize = 12 << 20;
/// Maximum received messages that wait to be handled. Together with the window, this bounds a connection's memory.
const READ_AHEAD: usize = 8;
/// A connection is closed if the peer leaves a message unread for this long.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// Chunks of one subscription that may be sent and not yet acknowledged.
pub(super) const WINDOW_CHUNKS: usize = 4;
/// Maximum tags in one request for bodies.
pub(super) const MAX_ASKED_TAGS: usize = 512;
/// Maximum pieces of evidence, and maximum openings, in one answer.
pub(super) const MAX_ASKED_EVIDENCE: usize = 16;
pub(super) const MAX_OPENINGS: usize = 256;
/// Maximum openings, signer sets and root updates in one answer. The latter two are sent in the form of openings.
pub(super) const MAX_TRUSTED_KEYS: usize = MAX_OPENINGS + CLOUDS * MAX_SIGNER_SETS as usize + MAX_ROOT_UPDATES as usize;
/// Maximum evidence ids in an announcement. The latest ones are sent.
pub(super) const MAX_ANNOUNCED: usize = 1024;

/// The first byte of an [`Extension`]. Other frames begin with the codec's version.
pub(super) const EXTENSION: u8 = 0xE0;

/// A message from the subscriber, which dialled, to the server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// The first message. `notes` holds the subscriber's latest note of each log. They show the server how much of its
    /// own log is known elsewhere.
    Hello {
        fed: FedId,
        cloud: CloudId,
        node: NodeId,
        notes: Vec<SignedNote>,
    },
    /// Streams a log from an index on. A new serial replaces the subscription of that log.
    Subscribe {
        cloud: CloudId,
        epoch: EpochId,
        from: u64,
        serial: u64,
    },
    Unsubscribe {
        cloud: CloudId,
    },
    /// Acknowledges that one chunk of the subscription is durable, or was dropped.
    Ack {
        cloud: CloudId,
        serial: u64,
    },
    Ask {
        id: u64,
        question: Question,
    },
}

/// A message from the server to the subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Welcome {
        notes: Vec<SignedNote>,
        openings: Vec<EpochId>,
        evidence: Vec<Hash>,
        /// The subscriber's highest statements about the register that the server holds. Like the notes, they show
        /// whether the subscriber runs on an old copy of its disks.
        statements: Vec<Signed>,
    },
    /// This node does not lead its cloud.
    Redirect {
        leader: Option<NodeId>,
    },
    Chunk {
        serial: u64,
        chunk: Box<LogChunk>,
    },
    /// Announces that the server holds new evidence or new epochs.
    News {
        openings: Vec<EpochId>,
        evidence: Vec<Hash>,
    },
    Answer {
        id: u64,
        answer: Answer,
    },
    /// The server's latest message about the register. It replaces the one before.
    Register(Box<driver::Message>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    Bodies(Vec<Tag>),
    Evidence(Vec<Hash>),
    Openings,
    /// Asks for the latest note that the server holds of a cloud, in the given epoch or else the current one.
    Note(CloudId, Option<EpochId>),
    /// Asks for the root of a log at a size.
    Root {
        cloud: CloudId,
        epoch: EpochId,
        size: u64,
    },
    /// Asks for a leaf, and its inclusion proof in the log of that size.
    Leaf {
        cloud: CloudId,
        epoch: EpochId,
        index: u64,
        size: u64,
    },
    /// Asks for convicted clouds' votes on these tags, and for their notes that match no mirror.
    Testimony(Vec<Tag>),
    /// Asks for all proofs of convicted clouds' votes on an event, for its certificate. The answer has the form of testimony, and
    /// includes votes that the server has not audited.
    Proofs(Tag),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Bodies(#[serde(deserialize_with = "codec::list::<MAX_BODIES, _, _>")] Vec<PackedBody>),
    Evidence(Vec<Evidence>),
    Openings(Vec<Opening>),
    Note(Option<Box<SignedNote>>),
    Root(Option<Hash>),
    Leaf(Option<(Leaf, Vec<Hash>)>),
    Testimony {
        statements: Vec<Statement>,
        strays: Vec<SignedNote>,
    },
    /// The answer to a cloud that asks for its own note, if the server runs on an old copy of its state. The server's
    /// note would then prove nothing.
    Outdated,
}

/// A domain's request or response, or a leader's report of its waits. A node skips one of an unknown type.
///
/// Its frame is the byte `0xE0`, a type byte and a big-endian 64-bit number, followed by the topic with its length byte, and the body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Extension {
    /// From the subscriber: a domain's request.
    Request { id: u64, topic: String, body: Bytes },
    /// From the server; without a body if it does not know the topic or cannot decode the request.
    Response { id: u64, body: Option<Bytes> },
    /// From the server: how long it has waited for its disk, and for its next commit. Zeros end a wait.
    /// `is_slow` says that its disk keeps its commits slow.
    Waits { disk_ms: u32, commit_ms: u32, is_slow: bool },
}

impl Extension {
    pub fn encode(&self) -> Bytes {
        let (kind, number, topic, body): (u8, u64, &str, &[u8]) = match self {
            Self::Request { id, topic, body } => (1, *id, topic, body),
            Self::Response { id, body: Some(body) } => (2, *id, "", body),
            Self::Response { id, body: None } => (3, *id, "", &[]),
            Self::Waits { disk_ms, commit_ms, is_slow } => {
                let body: &[u8] = if *is_slow { &[1] } else { &[] };
                (4, (u64::from(*disk_ms) << 32) | u64::from(*commit_ms), "", body)
            }
        };
        let mut frame = vec![EXTENSION, kind];
        frame.put_u64(number);
        frame.put_u8(u8::try_from(topic.len()).expect("topics are short constants"));
        frame.put_slice(topic.as_bytes());
        frame.put_slice(body);
        frame.into()
    }

    /// Decodes an extension. Returns `None` for any other frame, and for an unknown type.
    pub fn decode(frame: &Bytes) -> Option<Self> {
        let (&[EXTENSION, kind], rest) = frame.split_first_chunk::<2>()? else { return None };
        let (number, rest) = rest.split_first_chunk::<8>()?;
        let (length, rest) = rest.split_first()?;
        let (topic, body) = rest.split_at_checked(usize::from(*length))?;
        let (id, body) = (u64::from_be_bytes(*number), frame.slice_ref(body));
        match kind {
            1 => Some(Self::Request { id, topic: String::from_utf8(topic.to_vec()).ok()?, body }),
            2 => Some(Self::Response { id, body: Some(body) }),
            3 => Some(Self::Response { id, body: None }),
            4 => Some(Self::Waits { disk_ms: (id >> 32) as u32, commit_ms: id as u32, is_slow: !body.is_empty() }),
            _ => None,
        }
    }
}

/// One frame of a connection.
pub(super) enum Frame<T> {
    Message(T),
    Extension(Extension),
}

/// The sending half of a connection. It encodes messages, and times out if the peer does not read.
pub(super) struct Sender(Box<dyn FrameSink>);

impl Sender {
    pub async fn send<T: Serialize>(&mut self, message: &T) -> io::Result<()> {
        self.send_bytes(codec::encode(message).into()).await
    }

    pub async fn send_frame<T: Serialize>(&mut self, frame: &Frame<T>) -> io::Result<()> {
        match frame {
            Frame::Message(message) => self.send(message).await,
            Frame::Extension(extension) => self.send_bytes(extension.encode()).await,
        }
    }

    pub async fn send_bytes(&mut self, frame: Bytes) -> io::Result<()> {
        match tokio::time::timeout(SEND_TIMEOUT, self.0.send(frame)).await {
            Ok(sent) => sent,
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the peer does not read")),
        }
    }
}

/// A sending half with its own task. Without it, both ends could block on sending large messages, and neither would
/// read.
pub(super) struct Outbox {
    requests: mpsc::Sender<Frame<Request>>,
    _task: AbortOnDropHandle<io::Result<()>>,
}

impl Outbox {
    pub fn new(mut sender: Sender, room: usize) -> Self {
        let (requests, mut waiting) = mpsc::channel::<Frame<Request>>(room);
        let task = tokio::spawn(async move {
            while let Some(request) = waiting.recv().await {
                sender.send_frame(&request).await?;
            }
            Ok(())
        });
        Self { requests, _task: AbortOnDropHandle::new(task) }
    }

    pub async fn send(&self, request: Request) -> io::Result<()> {
        self.send_frame(Frame::Message(request)).await
    }

    pub async fn send_frame(&self, frame: Frame<Request>) -> io::Result<()> {
        self.requests.send(frame).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    pub async fn failed(&self) -> io::Error {
        self.requests.closed().await;
        io::ErrorKind::BrokenPipe.into()
    }
}

/// The receiving half: a task reads ahead, so that neither side waits for the other to read.
pub(super) struct Receiver<T> {
    messages: mpsc::Receiver<io::Result<Admitted<Frame<T>>>>,
    task: JoinHandle<()>,
}

impl<T> Receiver<T> {
    /// The next message; `None` once the peer closed. Cancel-safe.
    pub async fn recv(&mut self) -> Option<io::Result<Admitted<Frame<T>>>> {
        self.messages.recv().await
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Splits a connection into its sending and receiving halves.
pub(super) fn split<T: Message>(connection: Connection) -> (Sender, Receiver<T>) {
    let Connection { sink, source, .. } = connection;
    let (sender, messages) = mpsc::channel(READ_AHEAD);
    let task = tokio::spawn(read_ahead(source, sender));
    (Sender(sink), Receiver { messages, task })
}

async fn read_ahead<T: Message>(mut source: Box<dyn FrameSource>, out: mpsc::Sender<io::Result<Admitted<Frame<T>>>>) {
    loop {
        let message = match source.recv().await {
            Ok(None) => return,
            Ok(Some(frame)) => match admission::frame(&frame).transpose() {
                Some(admitted) => admitted.map_err(io::Error::from),
                None => continue,
            },
            Err(error) => Err(error),
        };
        let last = message.is_err();
        if out.send(message).await.is_err() || last {
            return;
        }
    }
}
