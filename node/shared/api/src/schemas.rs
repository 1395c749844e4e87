//! OpenAPI schemas for the core's types, with their patterns and limits. The core does not depend on OpenAPI, so its types are
//! described again here, and a test compares the descriptions with the JSON that the core writes.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::{KnownFormat, ObjectBuilder, Schema, SchemaFormat, Type};
use utoipa::{PartialSchema, ToSchema};

macro_rules! texts {
    ($($(#[doc = $about:literal])+ $name:ident: $pattern:literal, $lengths:expr, $example:literal;)+) => {
        $(
            $(#[doc = $about])+
            #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
            pub struct $name(pub String);

            impl PartialSchema for $name {
                fn schema() -> RefOr<Schema> {
                    let (least, most): (usize, usize) = $lengths;
                    let text = ObjectBuilder::new().schema_type(Type::String).pattern(Some($pattern));
                    let text = text.min_length(Some(least)).max_length(Some(most)).examples([$example]);
                    text.description(Some(concat!($($about),+).trim())).into()
                }
            }

            impl ToSchema for $name {}
        )+

        /// All of these, by name. Parameters refer to them, and nobody else collects those.
        pub fn texts() -> Vec<(String, RefOr<Schema>)> {
            vec![$((stringify!($name).to_owned(), $name::schema())),+]
        }
    };
}

texts! {
    /// The name of a cloud (at most 32 characters), a node (48), a tenant, a role, or an agent.
    Name: "^[a-z0-9]([a-z0-9-]*[a-z0-9])?$", (1, 64), "shop";
    /// The name of a role's candidate or holder. It may be a host name.
    HolderName: "^[A-Za-z0-9_][A-Za-z0-9._-]*$", (1, 64), "db1.example.com";
    /// At most 256 bytes without control characters, and neither `.` nor `..`.
    EventId: "^[^\\u0000-\\u001f\\u007f-\\u009f]+$", (1, 256), "order-17";
    /// The CloudEvents source, at most 256 bytes; empty for events of the plain form.
    EventSource: "^[^\\u0000-\\u001f\\u007f-\\u009f]*$", (0, 256), "/shop";
    /// 32 bytes in hexadecimal.
    HashHex: "^[0-9a-f]{64}$", (64, 64), "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";
    /// An epoch's id: 16 bytes in hexadecimal.
    EpochHex: "^[0-9a-f]{32}$", (32, 32), "5f03c9d1884c7d659a2feaa0c55ad015";
    /// An Ed25519 public key in hexadecimal.
    KeyHex: "^[0-9a-f]{64}$", (64, 64), "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
    /// 32 random bytes in hexadecimal.
    SecretHex: "^[0-9a-fA-F]{64}$", (64, 64), "5b2c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a089f86d081";
    /// An Ed25519 signature in hexadecimal.
    SignatureHex: "^[0-9a-fA-F]{128}$", (128, 128),
        "e5564300c360ac729086e2cc806e828a84877f1eb8e5d974d873e065224901555fb8821590a33bacc61e39701cf9b46bd25bf5f0595bbe24655141438e7a100b";
    /// `global`: a quorum of the clouds grants it; `strict`: all of them; `cloud:NAME`: that cloud.
    ScopeName: "^(global|strict|cloud:[a-z0-9]([a-z0-9-]*[a-z0-9])?)$", (6, 38), "global";
    /// A grant's bytes in URL-safe base64 without padding.
    GrantText: "^[A-Za-z0-9_-]+$", (1, 10923), "AAAAFnRlcmNldC92MS9sZWFzZS1ncmFudA";
    /// A client-chosen key, quoted or bare. A retry gets the first response and is not executed again; a different request with the
    /// same key is refused. Events need none: their own ids do the same.
    IdempotencyKey: "^[ -~]+$", (1, 257), "\"8e03978e-40d5-43e8-bc93-6894a57f9324\"";
    /// A stable name of what went wrong.
    CodeName: "^[a-z_]+$", (1, 64), "id_reuse";
}

/// An event in the JSON format of CloudEvents 1.0. Any further member is an extension attribute.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct CloudEvent {
    #[schema(example = "1.0")]
    pub specversion: String,
    pub id: EventId,
    /// A URI reference.
    #[schema(min_length = 1, max_length = 256)]
    pub source: String,
    #[serde(rename = "type")]
    #[schema(min_length = 1, max_length = 1024)]
    pub kind: String,
    pub datacontenttype: Option<String>,
    pub subject: Option<String>,
    /// RFC 3339.
    pub time: Option<String>,
    /// At most 262,144 bytes.
    pub data: Option<serde_json::Value>,
    #[schema(content_encoding = "base64")]
    pub data_base64: Option<String>,
    #[serde(flatten)]
    pub extensions: BTreeMap<String, serde_json::Value>,
}

/// A confirmer's decision with its signature (docs/internals/PROTOCOL.md, "Confirmers").
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignedDecision {
    pub decision: ConfirmerDecision,
    pub key: KeyHex,
    pub signature: SignatureHex,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ConfirmerDecision {
    pub event: Key,
    pub tag: HashHex,
    pub content_hash: HashHex,
    pub cloud: Name,
    pub verdict: crate::events::Answer,
    /// At most 1,024 bytes. It may be empty.
    pub reason: String,
    pub account: Name,
    /// Unix time in milliseconds, by the confirmer's clock.
    pub at: u64,
}

/// The members of an event's content, where an erased event has none.
pub struct OptionalContent;

impl utoipa::PartialSchema for OptionalContent {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
        let mut schema = crate::content::EventContent::schema();
        if let utoipa::openapi::RefOr::T(utoipa::openapi::Schema::Object(object)) = &mut schema {
            object.required.clear();
        }
        schema
    }
}

impl ToSchema for OptionalContent {}

/// Raw bytes.
pub struct Bytes;

impl PartialSchema for Bytes {
    fn schema() -> RefOr<Schema> {
        let format = SchemaFormat::KnownFormat(KnownFormat::Binary);
        ObjectBuilder::new().schema_type(Type::String).format(Some(format)).into()
    }
}

impl ToSchema for Bytes {}

/// Additional members of some error codes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Extras {
    /// With `id_reuse`: the hash of the content that the id names.
    pub first_content_hash: Option<HashHex>,
    /// With `not_leader`: the node that leads, if there is one, and its address.
    pub leader: Option<Name>,
    pub leader_url: Option<String>,
    /// With `lease_held`: who has this cloud's vote.
    pub holder: Option<HolderName>,
    /// With `stale_token`: the least token of a new tenure.
    pub least_token: Option<u64>,
    /// With `overloaded`: what the header Retry-After says, in seconds.
    pub retry_after_s: Option<u64>,
}

/// Additional members of some error codes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ExtrasWithReason {
    #[serde(flatten)]
    #[schema(inline)]
    pub extras: Extras,
    /// Tells apart refusals that share a code.
    pub reason: Option<crate::reason::Reason>,
    /// With `already_corrected`: the earlier correction.
    #[serde(rename = "correctedBy")]
    pub corrected_by: Option<Key>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum LevelName {
    Pending,
    Quarantined,
    Final,
    Sealed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum VerdictName {
    Confirm,
    RejectOperator,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ConfirmName {
    Auto,
    Manual,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AgentStatus {
    Alive,
    Stale,
    /// It never reported.
    Silent,
}

/// Flags that qualify a level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Marks {
    /// The level would be lower without a convicted cloud's facts.
    pub review: bool,
    /// Two contents are FINAL; an operator decides.
    pub conflict: bool,
    /// A vote differs from the settled content; the level stands.
    pub dissent: bool,
    /// All votes are known and audited: this quarantine can be acted on.
    pub actionable: bool,
}

/// The key of an event within its tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Key {
    pub source: EventSource,
    pub id: EventId,
}

/// Over one content, or over the Merkle root of a batch with the path to it (docs/internals/PROTOCOL.md, section 6).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum SignatureOfTenant {
    Single(SingleSignature),
    Batch(SharedSignature),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SingleSignature {
    pub key: KeyHex,
    pub signature: SignatureHex,
}

/// One signature over a batch, and the path from one event of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SharedSignature {
    pub key: KeyHex,
    pub signature: SignatureHex,
    pub index: u64,
    pub size: u64,
    pub path: Vec<HashHex>,
}

/// One row of a role's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LeaseChange {
    pub number: u64,
    /// The cloud's logged time, in milliseconds.
    pub at: u64,
    /// Unix time in milliseconds, by the wall clock of the node that took the change: shown, decides nothing.
    pub time: u64,
    /// Who requested the change; for a tenure, its holder.
    pub by: Option<String>,
    /// The reason that the requester gave.
    pub why: Option<String>,
    pub what: LeaseNews,
}

/// What happened to a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum LeaseNews {
    Created,
    Changed(LeaseChanged),
    Acquired(LeaseAcquired),
    Released(LeaseReleased),
    SplitBrain(LeaseSplitBrain),
}

/// Preferred holder or frozen changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaseChanged {
    pub preferred: Option<HolderName>,
    pub frozen: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LeaseAcquired {
    pub holder: HolderName,
    pub token: u64,
    pub acquired_at: u64,
    /// `first`, `expired` or `released`.
    pub because: String,
    /// How long nobody held it, by this cloud's logged time; null for the first holder.
    pub vacant_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaseReleased {
    pub holder: HolderName,
    pub token: u64,
    pub to: Option<HolderName>,
}

/// Two holders showed a grant with one token: a cloud voted twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaseSplitBrain {
    pub token: u64,
    pub holder: HolderName,
    pub other: HolderName,
}

/// An agent's candidacy for one role, with its progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct StandingFor {
    pub lease: Name,
    /// The replication progress of the agent's service, in that service's own unit.
    pub epoch: u64,
    /// Whether it could take over now.
    pub ready: bool,
    /// What it runs while it holds the role.
    pub owns: Option<Ownership>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Ownership {
    pub token: u64,
    /// The engine's id of the container; null if only hooks run.
    pub container: Option<String>,
}

/// An agent that may lead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Candidate {
    pub agent: Name,
    pub epoch: u64,
    pub weight: u32,
    pub ready: bool,
    pub heard_ms_ago: u64,
}

/// An agent's heartbeat, with its MAC (docs/internals/PROTOCOL.md, section 15).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Report {
    pub tenant: Name,
    pub agent: Name,
    /// Grows with each start of the agent.
    pub boot: u64,
    /// Grows with each report of a start.
    pub sequence: u64,
    /// Milliseconds since 1970-01-01T00:00Z, at most five minutes off.
    pub sent_at: u64,
    /// Sorted by role, each once.
    #[schema(max_items = 64)]
    pub standing: Vec<StandingFor>,
    pub mac: HashHex,
}

/// The public keys of a federation (docs/internals/PROTOCOL.md, section 10).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Trust {
    pub version: u32,
    pub genesis: Genesis,
    pub openings: Vec<Opening>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Genesis {
    #[schema(min_items = 3, max_items = 3)]
    pub voters: Vec<Voter>,
    pub quorum: u32,
    pub nonce: HashHex,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Voter {
    pub cloud: Name,
    pub weight: u32,
    pub root_key: KeyHex,
}

/// An epoch of a cloud, certified by its root key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Opening {
    pub cloud: Name,
    pub number: u32,
    /// Pairs of a node's name and its key.
    pub keys: Vec<Vec<String>>,
    pub threshold: u32,
    pub root_signature: SignatureHex,
}

/// [`Trust`] with the fields that versions 2 and 3 add. The API's description knows it by that name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Trust, description = "The public keys of a federation (docs/internals/PROTOCOL.md, section 10).")]
#[non_exhaustive]
pub struct TrustWithSignerSets {
    pub version: u32,
    pub genesis: Genesis,
    pub openings: Vec<Opening>,
    /// Present from version 2 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signer_sets: Vec<SignerSet>,
    /// Present from version 3 on, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub root_updates: Vec<RootUpdate>,
}

/// The replacement of a cloud's root key, signed by a quorum of root keys (docs/internals/PROTOCOL.md, section 24).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RootUpdate {
    /// 1 for the first update of a cluster.
    pub serial: u32,
    /// The hash of the previous update, or the federation's id.
    pub previous: HashHex,
    pub cloud: Name,
    /// The cloud's next root key.
    pub key: KeyHex,
    /// The hashes of the statements of the cloud's earlier root keys that stay valid.
    pub kept: Vec<HashHex>,
    /// If the cloud itself is replaced, the number of its successor's first epoch.
    pub successor: Option<u32>,
    pub signatures: Vec<RootUpdateSignature>,
}

/// The signature of one cloud's root key on a root update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RootUpdateSignature {
    pub cloud: Name,
    pub signature: SignatureHex,
}

/// The node keys that sign for a cloud, certified by its root key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SignerSet {
    pub cloud: Name,
    /// The number of the epoch.
    pub epoch: u32,
    /// 0 for the epoch certificate, then one more for each set.
    pub serial: u32,
    /// Pairs of a node's name and its key.
    pub keys: Vec<Vec<String>>,
    pub threshold: u32,
    pub root_signature: SignatureHex,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::DeserializeOwned;
    use tercet_core::ids::{EventKey, Hash, HolderId, LeaseId, TenantId};
    use tercet_core::leases::{Because, Change, What};
    use tercet_core::signature::{Signature, SigningKey};
    use tercet_core::tenants::TenantSignature;
    use tercet_core::time::{Millis, WallMillis};
    use tercet_core::{agents, certificate, epochs, events, genesis, ids};

    /// What the core writes has the described form, and no field more or less.
    fn describes<T: Serialize + DeserializeOwned>(written: &impl Serialize) {
        let written = serde_json::to_value(written).unwrap();
        let read: T = serde_json::from_value(written.clone()).unwrap_or_else(|error| panic!("{error}: {written}"));
        assert_eq!(serde_json::to_value(&read).unwrap(), written);
    }

    #[test]
    fn objects_of_the_core_are_described_as_they_are_written() {
        let holder = || HolderId::new("ada").unwrap();
        let (key, signature) = (SigningKey::from_seed(&[1; 32]).public(), Signature([2; 64]));
        describes::<Marks>(&events::Marks::default());
        describes::<Key>(&EventKey::new("/s", "e").unwrap());
        describes::<SignatureOfTenant>(&TenantSignature::Single { key, signature });
        let path = vec![Hash([3; 32])];
        describes::<SignatureOfTenant>(&TenantSignature::Batch { key, signature, index: 1, size: 2, path });
        for what in [
            What::Created,
            What::Changed { preferred: Some(holder()), frozen: true },
            What::Acquired {
                holder: holder(),
                token: 1,
                acquired_at: WallMillis(2),
                because: Because::First,
                vacant_ms: None,
            },
            What::Released { holder: holder(), token: 1, to: None },
            What::SplitBrain { token: 1, holder: holder(), other: holder() },
        ] {
            let (by, why) = (Some("ada".to_owned()), None);
            describes::<LeaseChange>(&Change { number: 1, at: Millis(2), time: WallMillis(3), by, why, what });
        }
        let owns = Some(agents::Owned { token: 1, container: None });
        let standing = agents::Standing { lease: LeaseId::new("primary").unwrap(), epoch: 1, ready: true, owns };
        let candidate = agents::Candidate { agent: holder(), epoch: 1, weight: 1, ready: true, heard_ms_ago: 5 };
        describes::<Candidate>(&candidate);
        describes::<Report>(&agents::Report {
            tenant: TenantId::new("shop").unwrap(),
            agent: holder(),
            boot: 1,
            sequence: 2,
            sent_at: WallMillis(3),
            standing: vec![standing],
            mac: Hash([0; 32]),
        });
        let cloud = ids::CloudId::new("aws").unwrap();
        let decision = tercet_core::confirmers::Decision {
            event: EventKey::new("/s", "e").unwrap(),
            tag: ids::Tag([1; 32]),
            content_hash: Hash([2; 32]),
            cloud: cloud.clone(),
            verdict: tercet_core::confirmers::Verdict::Reject,
            reason: "too much".into(),
            account: "ada".into(),
            at: WallMillis(3),
        };
        describes::<SignedDecision>(&tercet_core::confirmers::SignedDecision { decision, key, signature });
        let voter = genesis::Voter { cloud: cloud.clone(), weight: 1, root_key: key };
        let genesis = genesis::Genesis { voters: vec![voter], quorum: 2, nonce: [0; 32] };
        let keys = vec![(ids::NodeId::new("aws-1").unwrap(), key)];
        let roots = tercet_core::roots::Roots::new(&genesis);
        let mut update = roots.draft(&cloud, key, [vec![1]], Some(1));
        update.sign(roots.fed_id(), &cloud, &SigningKey::from_seed(&[1; 32]));
        describes::<TrustWithSignerSets>(&certificate::TrustBundle::new(genesis.clone(), vec![(&update).into()]));
        let opening = epochs::Opening { cloud, number: 0, keys, threshold: 1, root_signature: signature };
        describes::<Trust>(&certificate::TrustBundle::new(genesis, vec![opening]));
    }

    #[test]
    fn names_of_the_core_are_described() {
        use tercet_core::{tenants::Confirm, transparency::Verdict};
        for level in [events::Level::Pending, events::Level::Quarantined, events::Level::Final, events::Level::Sealed] {
            describes::<LevelName>(&level);
        }
        [Verdict::Confirm, Verdict::RejectOperator].iter().for_each(describes::<VerdictName>);
        [Confirm::Auto, Confirm::Manual].iter().for_each(describes::<ConfirmName>);
        [agents::Status::Alive, agents::Status::Stale, agents::Status::Silent]
            .iter()
            .for_each(describes::<AgentStatus>);
    }
}
