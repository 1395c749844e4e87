//! Planted bugs for mutation testing. Each is a realistic mistake, placed where it would be made. They validate the
//! tests: a suite that misses these proves nothing by passing.
//!
//! This module exists only with the `mutants` feature, which release builds cannot enable. At most one bug is active in
//! a process, selected by [`switch_on`] or the `TERCET_MUTANT` environment variable.

use std::sync::atomic::{AtomicU8, Ordering};

/// The environment variable that selects which bug, planted for mutation testing, is active in this process.
pub const VARIABLE: &str = "TERCET_MUTANT";

/// The test layer that is expected to be the first to catch a bug planted for mutation testing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Layer {
    /// The state machine's own tests are expected to catch the planted bug.
    Core,
    /// The tests of the node crate are expected to catch the planted bug.
    Node,
    Model,
    Simulation,
}

macro_rules! planted {
    ($($name:ident, $layer:ident, $place:literal, $bug:literal;)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Mutant {
            $(#[doc = $bug] $name,)*
        }

        impl Mutant {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// A description of this bug, which was planted for mutation testing.
            pub fn bug(self) -> &'static str {
                match self {
                    $(Self::$name => $bug,)*
                }
            }

            /// The file that contains this planted bug, relative to the workspace's root.
            pub fn place(self) -> &'static str {
                match self {
                    $(Self::$name => $place,)*
                }
            }

            pub fn expected(self) -> Layer {
                match self {
                    $(Self::$name => Layer::$layer,)*
                }
            }
        }
    };
}

planted! {
    // ---- Bugs planted for mutation testing in one cloud's Raft, log and applied state ----
    AcknowledgeBeforeSync, Simulation, "node/raft/src/log_store.rs", "entries count as durable before they are synced";
    ReceivedVotesNotSynced, Simulation, "node/raft/src/log_store.rs", "what other clouds sent counts as durable before it is synced";
    VotesNotSynced, Node, "node/raft/src/log_store.rs", "a Raft vote is given before it is synced";
    CommitPointerAhead, Node, "node/raft/src/log_store.rs", "the committed pointer names the end of the log, whether or not that is committed";
    WipedNodeVotesAtOnce, Node, "node/raft/src/boot.rs", "a node that lost its log votes before it has caught up";
    ReadWithoutReadIndex, Node, "node/raft/src/lib.rs", "a read trusts the local state without asking whether this node still leads";
    WallClockForAt, Simulation, "node/raft/src/propose.rs", "the logged time is the leader's wall clock";
    FlushedWithoutLastApplied, Node, "node/raft/src/flush.rs", "a flush writes the state and forgets how far it goes";
    PurgedBeforeDurable, Node, "node/raft/src/snapshot.rs", "the log is purged up to what is applied, whether or not that is on disk";
    StartingNodeAsksNobody, Node, "node/raft/src/starting.rs", "a starting node votes for a log that lacks what another member has committed";
    RegionFromConfiguration, Node, "node/raft/src/region.rs", "each node applies entries with the region of its own cluster.toml";
    ReplicaSkipsEvents, Node, "node/raft/src/divergence.rs", "one replica of a cloud does not apply submitted events";
    ReplicaSkipsMessages, Simulation, "node/raft/src/divergence.rs", "one replica of a cloud does not apply the commands of queues";
    ReplicaSkipsRoles, Simulation, "node/raft/src/divergence.rs", "one replica of a cloud does not apply the commands of roles";
    UnfitLeaderStays, Node, "node/federation/src/peers/health/fitness.rs", "a leader that cannot do its job keeps leading";
    DedupOff, Core, "state-machine/kernel/src/finality/events/apply.rs", "a repeated submission is taken as a new event";
    VotesTwice, Core, "state-machine/kernel/src/finality/events/apply.rs", "an operator's second decision is a second vote";

    // ---- Bugs planted for mutation testing in signing, sending and verifying between clouds ----
    SignBeforeCommit, Node, "node/federation/src/peers/replication/sign.rs", "nodes sign what is in their log, committed or not";
    LongerHeadIgnored, Node, "node/federation/src/peers/health/peer_status.rs", "signing goes on although a peer holds more of the own log";
    SignatureCheckSkipped, Node, "node/federation/src/peers/replication/verify.rs", "the signatures of received notes are not verified";
    VoteWithoutTenantSignature, Node, "node/federation/src/peers/replication/verify.rs", "received contents are voted on without their tenant's signature";
    EvidenceNotSentOn, Node, "node/federation/src/peers/replication/serve.rs", "evidence is not announced to other clouds";
    ThresholdOneLess, Core, "state-machine/kernel/src/base/transparency/note.rs", "a note with one signature too few is valid";
    DomainIgnored, Core, "state-machine/kernel/src/base/wire.rs", "hashed and signed bytes do not begin with their domain";

    // ---- Bugs planted for mutation testing in mirrors and audits ----
    TailDropped, Simulation, "state-machine/kernel/src/finality/mirrors/tail.rs", "the votes of an unfinished chunk count, and its checkpoint is dropped";
    NewVoterNotAsked, Node, "node/federation/src/peers/replication/missing.rs", "a new vote on a missing body does not shorten the pause before the next request";
    MissingListShared, Simulation, "state-machine/kernel/src/finality/mirrors/missing.rs", "one cloud's votes can fill the whole list of missing bodies";
    LongNotesAdmitted, Simulation, "node/federation/src/peers/replication/admission.rs", "only a chunk's checkpoint has a limit on its size";
    AuditSkipped, Core, "state-machine/kernel/src/finality/mirrors/apply.rs", "the root is not recomputed from the leaves before it is audited";
    DoubleVoteNotLookedFor, Core, "state-machine/kernel/src/finality/mirrors/double_votes.rs", "a second, different vote of a cloud raises no suspicion";
    OneSuspectPerEpochPair, Model, "state-machine/kernel/src/finality/mirrors/double_votes.rs", "a double vote that cannot be proven yet hides a second one in the same epochs";
    FlaggedStillAudited, Core, "state-machine/kernel/src/finality/mirrors/apply.rs", "a convicted cloud is audited on";
    CursorSkipsALeaf, Node, "state-machine/kernel/src/finality/mirrors/apply.rs", "the first leaf of a longer run is stored and its vote not taken";
    EpochIgnored, Core, "state-machine/kernel/src/finality/mirrors/apply.rs", "leaves of a closed epoch are still taken";
    RejoinsWithoutClosings, Core, "state-machine/kernel/src/finality/epochs/apply.rs", "a cloud that lost its state votes again without the others' closing statements";
    ClosingsFromOneVoter, Core, "state-machine/kernel/src/finality/epochs/recovery.rs", "one closing statement is enough to open the next epoch";

    // ---- Bugs planted for mutation testing in votes, levels and certificates ----
    RandomSalt, Core, "state-machine/kernel/src/finality/events/apply.rs", "each leaf salts its content hash anew";
    SecretPerCreation, Core, "state-machine/kernel/src/register/advance.rs", "each change that creates a tenant gives it another secret";
    ContentHashOverEnvelope, Core, "state-machine/kernel/src/finality/events/apply.rs", "a vote's content hash covers the envelope";
    QuorumOfOne, Core, "state-machine/kernel/src/finality/events/level.rs", "one vote of three is a quorum";
    FinalWithoutAudits, Core, "state-machine/kernel/src/finality/events/level.rs", "votes count before anybody audited them";
    SealedWithoutTheThird, Core, "state-machine/kernel/src/finality/events/level.rs", "SEALED does not wait for the third cloud's audit";
    FinalOverwritten, Core, "state-machine/kernel/src/finality/events/level.rs", "a late vote for another content takes FINAL away";
    LevelDependsOnOrder, Core, "state-machine/kernel/src/finality/events/level.rs", "only the two votes that arrived first count";
    NodeSignaturesAsClouds, Core, "state-machine/kernel/src/finality/certificate/proof.rs", "a certificate's quorum counts signatures of nodes";

    // ---- Bugs planted for mutation testing in roles ----
    LeaseWaitTooShort, Core, "state-machine/kernel/src/domains/leases/mod.rs", "a cloud waits half a lease before it votes for somebody else";
    LeaseVoteNotNamed, Core, "state-machine/kernel/src/domains/leases/judge.rs", "a vote is given away although it is newer than the one that was waited out";
    LeaseSessionIgnored, Core, "state-machine/kernel/src/domains/leases/mod.rs", "a restarted holder goes on with its predecessor's token and votes";
    LeaseTokenReused, Core, "state-machine/kernel/src/domains/leases/judge.rs", "a new tenure may have the token of the one before";
    LeaseFloorIgnored, Core, "state-machine/kernel/src/domains/leases/judge.rs", "a renewed cloud votes for tokens that were granted before it lost its state";
    LeaseOfOneVote, Core, "state-machine/kernel/src/domains/leases/grant.rs", "one cloud's vote is a grant of a global lease";
    LeaseSignaturesNotChecked, Core, "state-machine/kernel/src/domains/leases/grant.rs", "the signatures of lease votes are not verified";
    ReportMacNotChecked, Core, "state-machine/src/domains/agents/apply.rs", "an agent's report is taken without its MAC";
    ReportsReplayed, Core, "state-machine/src/domains/agents/apply.rs", "an agent's old report is taken again";
    AgentRequestNamesNoCloud, Core, "state-machine/src/domains/agents/signed.rs", "an agent's signed request is valid at every cloud";
    SignedReportsShareCounters, Node, "state-machine/src/domains/agents/apply.rs", "a forged report with a high boot locks signed reports out";
    HmacOutlivesKey, Node, "node/http/src/signed.rs", "an agent that signs can still be impersonated with its HMAC secret";
    StaleAgentsLead, Core, "state-machine/src/domains/agents/mod.rs", "an agent that has not reported for long is still elected";
    LeaseHeldTooLong, Core, "state-machine/kernel/src/domains/leases/campaign.rs", "a holder acts on after its time is over";

    // ---- Bugs planted for mutation testing in services ----
    PlacementNotJudged, Core, "state-machine/src/domains/services/declared.rs", "a placement is in force although it does not keep its tier";
    DeadDevicesStay, Core, "state-machine/src/domains/services/rebalance.rs", "a service stays on a device that is dead";
    SwitchedBeforeCaughtUp, Core, "state-machine/src/domains/services/rebalance.rs", "a service is switched to devices on which it does not run yet";
    CountedTwice, Core, "state-machine/src/domains/services/measured.rs", "probes that a device tells again are counted again";
    SilenceIsUptime, Core, "state-machine/src/domains/services/measured.rs", "a minute of which no device tells counts as up";
    FewEventsAlarm, Core, "state-machine/src/domains/services/compliance.rs", "one bad probe among a few raises an alert";
    OneWindowAlarms, Core, "state-machine/src/domains/services/compliance.rs", "an alert goes by its long window alone";
    CreditedAgain, Core, "state-machine/src/domains/services/compliance.rs", "a month is credited a second time";

    // ---- Bugs planted for mutation testing in DNS failover ----
    DeadCloudsStay, Core, "state-machine/src/domains/traffic/answers.rs", "the endpoints of a cloud that is down stay in the answers";
    ReturnsAtOnce, Core, "state-machine/src/domains/traffic/outage.rs", "a place that failed gets people as soon as it answers";
    TokenNotBound, Core, "state-machine/kernel/src/register/tokens.rs", "a token's bound value is signed without its cloud's name";
    BoundValueNotVerified, Node, "node/http/src/tokens.rs", "a bound value is accepted by its public key, whatever its signature";
    DeclaredKeysReplaced, Node, "node/http/src/resources/domains/tenants.rs", "a token alone replaces the keys of a declared tenant at one cloud";
    PassNotBound, Core, "state-machine/kernel/src/register/roots.rs", "a root pass is signed without its cloud's name";
    MinorityAnswersForItself, Simulation, "node/http/src/resources/domains/traffic.rs", "a node leaves out the clouds that it does not hear itself";
    OverwritesZoneAlone, Node, "node/federation/src/domains/traffic/dns/confirm.rs", "a cloud overwrites a higher serial although no other cloud confirms its zones";

    // ---- Bugs planted for mutation testing in queues ----
    QueueLoopsGoOn, Core, "state-machine/src/queues/route.rs", "a request that comes back to a cloud is passed on again";
    QueueGroupsOvertake, Core, "state-machine/src/queues/index.rs", "messages of one group are handed out side by side";
    QueueAnyReceiptCounts, Core, "state-machine/src/queues/index.rs", "the receipt of an earlier delivery settles a later one";
    QueueUnknownCausesAreDone, Core, "state-machine/src/queues/causes.rs", "a message does not wait for one that has not come yet";
    QueueBroadcastOfOne, Core, "state-machine/src/queues/work.rs", "a broadcast ends once one cloud has delivered it";
    QueueLapseAcknowledges, Core, "state-machine/src/queues/work.rs", "a message whose lease runs out counts as acknowledged";
    QueueRepeatsAreNew, Core, "state-machine/src/queues/serve.rs", "a message that was acknowledged is taken again";
    QueueSkipsQuorum, Core, "state-machine/src/queues/quorum.rs", "a message is handed out before its quorum";
    QueueLateQuorumCounts, Core, "state-machine/src/queues/quorum.rs", "a quorum counts that comes after the message's time";
    QueueCopyIsQuorum, Core, "state-machine/src/queues/quorum.rs", "a new home takes the old one's word for a quorum";
    QueueOldMarksCount, Core, "state-machine/src/queues/copies.rs", "a renewed cloud sends no copies of pages whose numbers it used before";
    CopiesRecurse, Simulation, "state-machine/src/queues/causes.rs", "copies are not checked, and a chain of dead letters is released by recursion";
    QueueCopiesNotPassedOn, Core, "state-machine/src/queues/copies.rs", "a cloud keeps another one's copies to itself";

    // ---- Bugs planted for mutation testing in anchors ----
    AnchorSignedTwice, Core, "state-machine/src/audit/anchors/attempt.rs", "a second signed transaction replaces the one that was broadcast";

    // ---- Bugs planted for mutation testing in the register ----
    MotionOfOneCloud, Core, "state-machine/kernel/src/register/driver/votes.rs", "what one cloud alone wants comes into force";
    MotionsNeverEnd, Core, "state-machine/kernel/src/register/motion.rs", "what a cloud wanted long ago counts towards a quorum today";
    LastWriterWins, Core, "state-machine/kernel/src/register/execute.rs", "a change is made although its object has another version by now";
    StaleValueRead, Simulation, "node/federation/src/domains/values.rs", "a node answers a read of values without a read barrier, even after a renewal";
    RightsNotChecked, Core, "state-machine/kernel/src/register/rights.rs", "an account changes what its rights do not cover";
    UnreadableVotesIgnored, Model, "state-machine/kernel/src/finality/evidence/unreadable.rs", "a cloud never learns of the votes in a renewed cloud's log that only the third cloud can mirror";
    EarlierCheckpointsEvict, Core, "state-machine/kernel/src/finality/mirrors/kept.rs", "earlier checkpoints that arrive late push out the one that a certificate rests on";
    ExecutedProposalPending, Core, "state-machine/kernel/src/register/motion.rs", "a proposal that was executed on a liar's vote never becomes FINAL";
    PastBlocksRelaying, Model, "state-machine/kernel/src/finality/mirrors/admit.rs", "a renewed cloud's log is not relayed while leaves of its earlier epoch are missing";
    ReserveChargedForOtherContents, Model, "state-machine/kernel/src/finality/mirrors/missing.rs", "a liar's votes for invented contents fill a correct cloud's reserve of missing bodies";
    RivalsCrowdOutBlock, Model, "state-machine/kernel/src/finality/events/apply.rs", "a liar's blocks of one number leave no room for a correct cloud's";
    CertificateStopsAtLevel, Model, "state-machine/kernel/src/finality/certificate/issue.rs", "a convicted cloud's later checkpoint turns the SEALED certificate of a FINAL event into a FINAL one";
    LostRivalEpochAwaited, Model, "state-machine/kernel/src/finality/epochs/recovery.rs", "a successor waits for ever for a rival epoch that only a peer's lost state knew";
    UnauditedCheckpointDropped, Model, "state-machine/kernel/src/finality/mirrors/tail.rs", "a fork cannot be proven in the log of a successor that is not audited";
    ClaimDisplacesProof, Model, "state-machine/kernel/src/finality/mirrors/kept.rs", "a checkpoint with false audits displaces an earlier one with true audits";
    OldProposalExecuted, Core, "state-machine/kernel/src/register/proposal_age.rs", "a proposal is executed however old it is";
    QuarantineRevived, Simulation, "state-machine/kernel/src/finality/events/quarantine.rs", "a conviction quarantines an event, and the successor then confirms it";
    VoteNotRepeated, Core, "state-machine/kernel/src/finality/events/repeats.rs", "a renewed cloud does not repeat a vote, so its event gets no certificate";
    RepeatsListAgain, Core, "state-machine/src/audit/derive.rs", "two repeated votes and a late one list an event in the audit log again";
    SnapshotOfRolledBackCut, Core, "state-machine/src/audit/snapshot.rs", "a snapshot comes into force although its cut was rolled back";
    // ---- Bugs planted for mutation testing in the audit log ----
    SecondVoteListed, Core, "state-machine/src/audit/derive.rs", "a cloud's second vote on an event counts towards listing it";
    CutsNeverRest, Core, "state-machine/src/audit/derive.rs", "the events that carry a cut are reason enough for the next one";
    CutRootNotChecked, Core, "state-machine/src/audit/derive.rs", "a cloud adopts a cut whose root it did not derive";
    StaleCutAdopted, Core, "state-machine/src/audit/heads.rs", "a cloud adopts a cut that holds back votes which it saw long ago";
    LateVotesListAgain, Core, "state-machine/src/audit/derive.rs", "the late vote of a cloud that was away lists an event again";
    ConvictedVotesListed, Core, "state-machine/src/audit/heads.rs", "the votes of a convicted epoch still list events";
    PageNotChecked, Core, "state-machine/src/audit/append.rs", "entries are appended although they do not lead to the cut's root";
    RolledBackCutStays, Core, "state-machine/src/audit/append.rs", "the entries of a cut stay listed after the register rolled it back";
    // ---- Bugs planted for mutation testing in metering ----
    MetersReadAsOfNow, Core, "state-machine/src/billing/layer.rs", "a cloud that counts an old cut uses today's meters";
    EarlierUsageSkipped, Core, "state-machine/src/billing/layer.rs", "usage that precedes its meter is never counted";
    NewMeterRecountsOthers, Core, "state-machine/src/billing/layer.rs", "while a new meter catches up, the others count old events again";
    MissingBodySkipped, Core, "state-machine/src/billing/layer.rs", "an event whose body has not arrived is passed over";
    MalformedUsageDropped, Core, "state-machine/src/billing/layer.rs", "malformed usage is left out without a trace";
    RollbackKeepsCounters, Core, "state-machine/src/billing/layer.rs", "counters keep the usage of a cut that was rolled back";
    LateUsageInClosedMonth, Core, "state-machine/src/billing/counters.rs", "late usage is assigned to an invoice that is closed";
    // ---- Bugs planted for mutation testing in rollouts ----
    LastReplicaIsUpdated, Core, "state-machine/src/domains/services/rollout/rule.rs", "a rollout takes the last healthy replica out of service";
    StopsWithinTtl, Core, "state-machine/src/domains/services/rollout/rule.rs", "a replica is stopped as soon as it has left DNS";
    FailedRolloutGoesOn, Core, "state-machine/src/domains/services/rollout/rule.rs", "a crash of the new version does not end its rollout";
    ReleaseRunsAgain, Node, "state-machine/src/domains/services/rollout/release.rs", "a release command that did not succeed is run again";
    PrimaryStopsFirst, Core, "state-machine/src/domains/services/rollout/order.rs", "a rollout stops the primary before its standbys";
    MissingVolumeIgnored, Core, "state-machine/src/domains/services/identity.rs", "a replica whose volume has vanished starts with an empty one";
    VolumesMove, Node, "state-machine/src/domains/services/volumes.rs", "a replica with a volume moves like any other";
    DeviceBelievesOneCloud, Core, "state-machine/src/domains/services/agreement.rs", "a device acts on one cloud's assignment";
    DeviceForgetsHeight, Core, "state-machine/src/domains/services/agreement.rs", "a liar and a lagging cloud can roll a device back";
    RolloutIsIgnored, Node, "node/federation/src/domains/services/assignments.rs", "devices get a new version as soon as it is declared";
    SnapshotOmitsDeletions, Node, "node/raft/src/sessions.rs", "a snapshot does not tell of rows that were deleted after it sent them";
    // ---- Bugs planted for mutation testing in secrets ----
    ShareOpenedForMac, Node, "node/http/src/resources/domains/secrets.rs", "a cloud opens its share for a MAC, which another cloud can forge";
    // ---- Bugs planted for mutation testing in pricing ----
    PricingSwitchIgnored, Core, "state-machine/src/billing/pricing/bounds.rs", "the clouds change prices although automatic pricing is off";
    ContractOverridden, Core, "state-machine/src/billing/pricing/bounds.rs", "the clouds change the price of a customer with a contract";
    PriceStepsTooClose, Core, "state-machine/src/billing/pricing/bounds.rs", "automatic price steps follow each other on any day";
    PriceWindowIgnored, Core, "state-machine/src/billing/pricing/bounds.rs", "automatic price steps add up without a bound for 30 days";
    PriceBelowCost, Core, "state-machine/src/billing/pricing/bounds.rs", "an automatic step lowers a price below its unit cost";
    PriceHistoryRewritten, Core, "state-machine/src/billing/pricing/bounds.rs", "a price change may drop or edit earlier ones";
    PriceChangeBackdated, Core, "state-machine/src/billing/pricing/bounds.rs", "a price change may start on a day that has begun";
    PriceStepUnbounded, Core, "state-machine/src/billing/pricing/bounds.rs", "the register trusts the size of a price step that two clouds want";
    InvoiceRoundsHalfUp, Core, "state-machine/src/billing/rating/rate.rs", "an invoice line rounds half a cent up, not to the even cent";
    InvoiceRoundedTwice, Core, "state-machine/src/billing/rating/rate.rs", "an invoice line is rounded to twelve decimals and then to cents";
    MonthClosesWithoutGrace, Core, "state-machine/src/billing/invoices/close.rs", "a month closes at its end, not four days later";
    ClosingReadsNewestObjects, Core, "state-machine/src/billing/invoices/close.rs", "a cloud that closes a month late uses prices that came after the cut";
    UnpricedUsageDropped, Core, "state-machine/src/billing/invoices/close.rs", "usage that is unpriced when its month closes is never billed";
    PriceLoopUndamped, Core, "state-machine/src/billing/pricing/automatic.rs", "a price changes direction at full step as often as its margin does";
    SnapshotNotChained, Core, "state-machine/src/audit/snapshot.rs", "the register takes an audit snapshot that does not name its predecessor's digest";
    BundlePathNotChecked, Core, "state-machine/src/audit/bundle/mod.rs", "a bundle's event is believed without its path to the log's root";
    OmissionEndsEarly, Core, "state-machine/src/audit/bundle/omission.rs", "a proof of omission need not reach the cut that has all votes of the certificate";
    BodiesNotRehashed, Core, "state-machine/src/audit/rehash.rs", "full verification believes the stored hash of a body";
    // ---- Bugs planted for mutation testing in signer sets ----
    SignerSetNotChecked, Core, "state-machine/kernel/src/base/transparency/note.rs", "a note verifies under a signer set that no root key signed";
    SignerKeyReused, Core, "state-machine/kernel/src/finality/epochs/signers.rs", "a signer set may keep a key of an earlier one";
    OnlyNewestSignersTried, Model, "state-machine/kernel/src/base/transparency/note.rs", "a note is verified only against the newest signer set that has its key ids";
    RetiredSignersAccepted, Core, "state-machine/kernel/src/finality/mirrors/apply.rs", "a mirror takes new leaves under a signer set that its cloud has replaced";
    RootChainNotChecked, Core, "state-machine/kernel/src/base/roots.rs", "a root update need not name the one before it";
    OldRootKeyAccepted, Core, "state-machine/kernel/src/base/roots.rs", "a replaced root key can still certify keys";
    RenewalByOneRootKey, Core, "state-machine/kernel/src/finality/epochs/offers.rs", "a cloud's own root key is enough to renew it";
    NoEpochForLateSuccessor, Core, "state-machine/kernel/src/base/roots.rs", "a cloud that has used up its epoch numbers cannot be replaced";
    OneQuotaOfSignerSets, Core, "state-machine/kernel/src/finality/epochs/signers.rs", "the signer sets that a cloud shows itself leave no room for those that the third cloud passes on";
    AllSignerSetsKept, Core, "state-machine/kernel/src/finality/replacement/plan.rs", "a replacement tries to keep more signer sets than a root update holds";
    ReplacedCloudsHistoryAwaited, Node, "node/admin/src/root_update/survey.rs", "a replacement waits for leaves that the replaced cloud has only named";
    OtherContentsVotersAwaited, Core, "state-machine/kernel/src/finality/replacement/plan.rs", "a missing body counts against the clouds that voted for another content of its event";
    SuccessorIgnoresABranch, Core, "state-machine/kernel/src/finality/replacement/heads.rs", "a successor votes on a tag that its predecessor voted on in another branch";
    OldKeysAccuseSuccessor, Core, "state-machine/kernel/src/finality/replacement/votes.rs", "any vote by a predecessor's keys counts against its successor";
    OldSignerSetsDropped, Simulation, "state-machine/kernel/src/finality/epochs/signers.rs", "the trust bundle has only the latest signer sets";
    SignerSetsNotSentOn, Simulation, "node/federation/src/peers/replication/serve.rs", "a cloud does not give its signer sets to the others";
    NextKeyNotStored, Node, "node/host/src/keys/signing.rs", "a node switches to its next signing key in memory only";
    NewerSignersIgnored, Node, "node/federation/src/peers/health/peer_status.rs", "a restored disk does not recognise the notes of a later signer set as its own";
    // ---- Bugs planted for mutation testing in limits of accounts ----
    ExpiredChangeBlocksLink, Core, "state-machine/kernel/src/register/expiry.rs", "a cloud at which a change has expired stops before the link that names it";
    ForeignTierUsable, Core, "state-machine/src/hooks/tiers.rs", "a tenant puts a service on another customer's tier, and reads its price";
    ChangeStoredUnjudged, Node, "node/http/src/resources/register/objects/admit.rs", "a change is stored before its author's rights are checked";
    LaggingCloudRefuses, Node, "node/http/src/resources/register/objects/admit.rs", "a cloud that has not heard of a grant refuses a change for good";
    ClaimedAddressVerified, Node, "node/federation/src/domains/services/device_addresses.rs", "the address that a device claims counts as an administrator's";
    // ---- Bugs planted for mutation testing in erasure ----
    ErasedEventsReturn, Core, "state-machine/kernel/src/finality/events/erased.rs", "an erased event takes a resubmission or a late copy";
    ErasesBeforeSealed, Core, "state-machine/src/erasure/waiting.rs", "an event is erased while the order can still be rolled back";
    ErasesAcrossTenants, Core, "state-machine/src/erasure/waiting.rs", "an order erases the event of another tenant";
    OneCloudErasesAnother, Core, "state-machine/src/erasure/peers.rs", "one cloud's word marks an event as erased although another cloud holds it";
    DecisionsOutliveEvent, Core, "state-machine/src/erasure/apply.rs", "the confirmers' decisions stay when their event is erased";
    OperatorDecidesForConfirmers, Simulation, "state-machine/kernel/src/finality/events/apply.rs", "an operator's unsigned decision counts in a tenant with confirmers";
    DecisionForAnyCloud, Simulation, "state-machine/src/confirmers/mod.rs", "a cloud votes on a decision that is signed for another cloud";
    RemovedConfirmerDecides, Simulation, "state-machine/src/confirmers/mod.rs", "a confirmer still decides after its removal";
    AnyKeySignsDecisions, Simulation, "node/federation/src/peers/replication/verify.rs", "another cloud's decision is stored whoever signed it";
    ErasedUsageLost, Core, "state-machine/src/erasure/apply.rs", "a cloud that counts after an erasure misses that usage";
    QueueFormerHomeConfirmed, Core, "state-machine/src/queues/fence.rs", "a cloud confirms the changes of a home that was replaced";
    QueueLeasesNotCopied, Core, "state-machine/src/queues/stamps.rs", "a new home delivers the messages that are in flight";
    QueueReserveStopsConsumers, Node, "node/federation/src/domains/queues/intake.rs", "a nearly full disk also refuses leases and acknowledgements";
    QueueUnconfirmedReturns, Core, "state-machine/src/queues/unconfirmed.rs", "a former home's unconfirmed message is delivered after its retry";
    QueueRepeatShortensLease, Core, "state-machine/src/queues/receive.rs", "a repeated receive shortens a lease that was extended";
    QueueCopyExpires, Core, "state-machine/src/queues/store.rs", "a cloud that only holds a copy expires it by its own clock";
    QueueLeaseBackdatesTtl, Core, "state-machine/src/queues/stamps.rs", "downtime counts for a message that was copied afterwards, with an older lease";
    QueueForgetsUnread, Core, "state-machine/src/queues/forget.rs", "a queue forgets an id before the other clouds have read of its end";
    ScrubSkipsLog, Simulation, "node/raft/src/scrub.rs", "a node counts as clean while its Raft log has the payload";
    // ---- Bugs planted for mutation testing in backups ----
    BackupIsNoClosing, Core, "state-machine/kernel/src/finality/epochs/restore.rs", "a restored cloud continues from what its peers hold of its log, and ignores its backup";
    DiscardedVotesRestored, Core, "state-machine/kernel/src/finality/epochs/restore.rs", "a backup is restored although a later renewal discarded some of its votes";
    RestoreKeepsRoleVotes, Core, "state-machine/kernel/src/domains/leases/apply.rs", "a restored cloud keeps its votes on roles, so a superseded holder can renew";
    QueueRestoreDecidesAgain, Core, "state-machine/src/queues/store.rs", "a restored home delivers a message whose timeout it had reported after the backup";
    RestartedPeerVouches, Node, "node/federation/src/peers/recovery/restart.rs", "a restarted cloud signs on the word of one peer that has restarted too";
    // ---- Bugs planted for mutation testing in the protocol of terms and leaders ----
    OrderingUnheldCounts, Core, "state-machine/kernel/src/ordering/orderer.rs", "a certified block counts before the cloud holds it";
    OrderingOfferCertifies, Core, "state-machine/kernel/src/ordering/orderer.rs", "a leader's offer alone certifies a block";
    OrderingOneComplaint, Core, "state-machine/kernel/src/ordering/orderer.rs", "one complaint ends a term";
    OrderingLeaderIgnoresLock, Core, "state-machine/kernel/src/ordering/orderer.rs", "a leader begins its term below its own lock";
    OrderingLeaderDoesNotWait, Core, "state-machine/kernel/src/ordering/orderer.rs", "a leader begins its term without hearing its followers";
    OrderingEnterOmitsLock, Core, "state-machine/kernel/src/ordering/orderer.rs", "a cloud that enters a term leaves out an accept that is not signed yet";
    OrderingLockIgnored, Core, "state-machine/kernel/src/ordering/orderer.rs", "a follower accepts an offer whose parent is below its lock";
    OrderingEarlierTermAccepted, Core, "state-machine/kernel/src/ordering/orderer.rs", "a cloud accepts a block of a term that it has left";
    OrderingFirstBlockUnchecked, Core, "state-machine/kernel/src/ordering/check.rs", "a term's first block may claim anything";
    OrderingItemsUnchecked, Core, "state-machine/kernel/src/ordering/check.rs", "a follower accepts items that it does not admit";
    OrderingTimeUnchecked, Core, "state-machine/kernel/src/ordering/check.rs", "a leader may date a block as it likes";
    OrderingNoTieBreak, Core, "state-machine/kernel/src/ordering/block.rs", "a cloud keeps its block in force against another of the same rank";
    OrderingQuorumSeals, Core, "state-machine/kernel/src/ordering/orderer.rs", "a quorum's accepts seal a block";
    OrderingLeaderNeverComplains, Core, "state-machine/kernel/src/ordering/orderer.rs", "a leader does not complain about its own term";
    OrderingTimeoutFixed, Core, "state-machine/kernel/src/ordering/timer.rs", "the timeout does not grow with failed terms";
    OrderingAlwaysSuspects, Core, "state-machine/kernel/src/ordering/timer.rs", "a wrong suspicion ends terms for ever";
    OrderingInForceNotRelayed, Core, "state-machine/kernel/src/ordering/relay.rs", "the proof that a block is in force is not relayed";
    OrderingComplaintsNotRelayed, Core, "state-machine/kernel/src/ordering/relay.rs", "the complaints that began a term are not relayed";
    OrderingAnyEpochSigns, Core, "state-machine/kernel/src/ordering/statement.rs", "a replaced cloud's keys count in its successor's era";
    OrderingRecoversFromOnePeer, Core, "state-machine/kernel/src/ordering/orderer.rs", "a cloud that lost its state takes its lock from one peer";
    OrderingLegacyLockForgotten, Core, "state-machine/kernel/src/ordering/orderer.rs", "a cloud begins the terms without its lock on a legacy block";
    OrderingLegacyBlockBelieved, Core, "state-machine/kernel/src/ordering/orderer.rs", "a legacy block counts as certified on a peer's word";
    PeerProvesOwnVote, Core, "state-machine/kernel/src/register/driver/votes.rs", "a proposal waits on a vote that the cloud cannot prove to its other peer";
    OrderingRetiredKeysCount, Core, "state-machine/kernel/src/register/driver/reports.rs", "node keys that a cloud has retired still offer and accept blocks";
    // ---- Bugs planted for mutation testing in changes of a cloud's members ----
    RaftIdByPosition, Simulation, "node/raft/src/group.rs", "a node's Raft id is its place among the current members, so a removal renumbers the others";
    VotersNotReconciled, Simulation, "node/federation/src/members/change.rs", "the Raft voters do not follow a committed signer set";
    ListsStayInCloud, Simulation, "node/federation/src/members/gossip.rs", "member lists are not sent to the other clouds";
}
/// The value of `ON`, which selects the active planted bug, until the `TERCET_MUTANT` environment variable has been
/// read.
const UNREAD: u8 = 0;
const NONE: u8 = 1;
/// The value of `ON` that activates the first planted bug. The other bugs follow in the order of their declaration.
const FIRST: u8 = 2;

static ON: AtomicU8 = AtomicU8::new(UNREAD);

/// Switches this planted bug on, and every other off, in the whole process.
pub fn switch_on(mutant: Mutant) {
    ON.store(FIRST + mutant as u8, Ordering::SeqCst);
}

pub fn is_on(mutant: Mutant) -> bool {
    let on = match ON.load(Ordering::Relaxed) {
        UNREAD => read_variable(),
        on => on,
    };
    on == FIRST + mutant as u8
}

/// The planted bug that is active in this process, if any.
pub fn on() -> Option<Mutant> {
    Mutant::ALL.iter().copied().find(|mutant| is_on(*mutant))
}

/// Looks up a planted bug by its name.
pub fn find(name: &str) -> Option<Mutant> {
    Mutant::ALL.iter().copied().find(|mutant| mutant.name() == name)
}

#[expect(clippy::disallowed_methods, reason = "test builds only: replicas of one run share the variable")]
fn read_variable() -> u8 {
    let named = std::env::var(VARIABLE).ok().filter(|name| !name.is_empty());
    let on = named.map_or(NONE, |name| {
        let mutant = find(&name).unwrap_or_else(|| panic!("{VARIABLE}={name} names no planted bug"));
        FIRST + mutant as u8
    });
    // A planted bug that a concurrent `switch_on` selected takes precedence over the one in the environment variable.
    match ON.compare_exchange(UNREAD, on, Ordering::SeqCst, Ordering::SeqCst) {
        Ok(_) => on,
        Err(set) => set,
    }
}
