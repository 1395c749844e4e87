//! The list of all table prefixes. A prefix is the first byte of every key in its table. It is stored on disk, so it
//! never changes and is never reused. The compiler refuses two variants with the same byte.
//!
//! To add a table, append a variant with the next unused byte from `0x80` on, as in `Reminders = 0x86`, and pass it to
//! `Table::new`. The bytes up to `0xfe` are free; keys that start with `0xff` belong to the node.

#[derive(Clone, Copy)]
#[repr(u8)]
pub enum Prefix {
    // Events
    /// The table of each event's stored state, keyed by the event's tag.
    Events = b'e',
    /// The table of event bodies, keyed by position: each new body sorts after all earlier ones.
    Bodies = b'b',
    /// The table that lists each tenant's events in order.
    EventLists = b's',
    Tenants = b't',
    /// The table of the tenants whose events need a confirmer's signed decision.
    TenantsWithConfirmers = 0x8f,
    /// The table of the events whose SEALED content was contradicted.
    ContradictedSeals = 0xa9,

    // Logs
    Leaves = b'l',
    MerkleNodes = b'n',
    Evidence = b'v',
    /// The table of proven votes that a convicted cloud showed to others, on a fork of its log that is not mirrored
    /// here.
    ShownVotes = b'w',
    /// The row that saves the event ledger's in-memory state, and the cached replies to the latest commands.
    InMemory = b'h',
    /// The table of the checkpoints that cover the unaudited ends of mirrors.
    Tails = 0x8a,
    /// The row with each log's reserve in the list of missing bodies.
    MissingReserves = 0x8b,
    /// The row with the earlier checkpoints that certificates may still need.
    KeptCheckpoints = 0xa8,

    // Register
    Objects = b'o',
    ObjectVersions = b'p',
    /// The table of the outcome of each executed or refused register change, by change id.
    Outcomes = b'c',
    Links = b'r',
    /// For each object, the objects that refer to it.
    References = b'd',
    /// The table of undo records, with which register blocks that are not yet sealed can be rolled back.
    Undo = b'z',
    RegisterProgress = b'g',
    /// The row with this cloud's state in the ordering protocol.
    Ordering = 0xaa,
    /// The table of the blocks that leaders have offered, by hash.
    OfferedBlocks = 0xab,
    /// The table of the blocks whose ancestors and bodies are all here.
    HeldBlocks = 0xac,
    /// For each peer, the stack of the pages of blocks that are being fetched from it.
    FetchedPages = 0xad,
    /// The table of the accepts that have sealed blocks.
    Seals = 0xae,
    /// The table of the height of each day's first block.
    FirstBlocks = 0xaf,
    /// The row with the timers and budgets by which a cloud delayed its votes on blocks.
    RegisterPace = 0x8c,
    /// The row with the progress of a cloud that is far behind, and the table of the pages that it has yet to execute.
    Replay = 0x96,
    ReplayPages = 0x97,
    /// The table of the waiting changes that have no room in memory.
    DeferredChanges = 0x98,
    /// The table of the clouds' proposals, indexed by the hash of the proposed operation.
    Motions = b'M',
    /// The keys of that index in the order of their arrival, by which old rows are deleted.
    MotionArrivals = 0x99,
    /// The table of two versions of the register rules: the one that this cloud adopted, and the highest that it
    /// executed.
    Rules = b'G',
    ObjectCounts = b'O',
    /// The table of the values that exist, and of the number of writes to each group of values.
    ValueIndex = 0x93,
    /// The table of the event keys of the secret values that each register change names, by change id.
    SecretValues = b'S',

    // Accounts
    Accounts = b'u',
    Credentials = b'y',
    Administrators = b'm',

    // Roles and agents
    Roles = b'k',
    RoleHistory = b'j',
    /// The table of deleted roles with their last votes, so that a re-created role never reuses a fencing token.
    DeletedRoles = b'q',
    RoleLedgers = b'i',
    Agents = b'a',
    Deployments = b'Y',
    /// The table of the boot and sequence numbers of each agent's latest signed report, which prevent replays.
    ReportCounters = b'&',
    DeploymentSignatures = b'^',
    RoleStatuses = 0x87,

    // Services
    ProbeMinutes = b'N',
    ProbeDays = b'D',
    RequestMinutes = b'T',
    RequestDays = b'U',
    /// The table of each service's history: when it first answered, and how its diversity score changed.
    ServiceHistory = b'C',
    ReplicaStatuses = b'R',

    // Queues
    Queues = b'Q',
    /// The table of the metadata of queue messages, without their payloads.
    Messages = b'H',
    Payloads = b'B',
    FinishedMessages = b'E',
    JournalPages = b'J',
    JournalPositions = b'I',
    /// The row that identifies the last page that was trimmed from this cloud's journal of queue operations.
    JournalTrimmed = b'P',
    QueueClock = b'K',
    /// The row with the highest fencing token for which this cloud has merged another cloud's copies.
    QueueFence = 0x90,

    // Audit log
    /// The table of the audit log's entries and their Merkle tree.
    AuditEntries = b'L',
    /// The table of each event's position in the audit log, by the event's tag.
    AuditPositions = b'X',
    CutTree = b'0',
    Cuts = b'1',
    AuditProgress = b'2',
    AnchorAttempts = b'A',

    // Metering
    Counters = b'f',
    MonthlyTotals = b'V',
    /// The table of the values that usage counters had at earlier cuts of the audit log.
    EarlierCounters = b'%',
    MeteringProgress = b'F',
    /// The table of the Merkle roots of metered usage and of the invoice ledger, after each cut that changed them.
    BillingRoots = b'$',
    MalformedUsage = b'7',

    // Invoices
    /// The table that lists the months whose usage goes on each invoice.
    InvoicedMonths = b'6',
    /// The table of what each customer carries over to the next invoice, such as unpriced usage and the months
    /// invoiced.
    CustomerAccounts = b'8',
    /// The table of closed invoices with their costs, by month and customer.
    Invoices = b'W',
    InvoiceTree = b'Z',
    /// The row with the state of the invoice ledger: the closed months, and how far the closing of a month has got.
    InvoiceLedger = b'9',
    /// The row with the number of cancellations of invoices that were carried out.
    Cancellations = 0x88,
    /// The table of the usage that was taken back while its invoice was held after a restore.
    HeldCorrections = 0x89,

    // The indexes of events
    /// The table of what is indexed for each tenant.
    IndexedTenants = 0xb0,
    Corrections = 0xb1,
    Subjects = 0xb2,
    /// The table of the QUARANTINED events that were not simply rejected.
    Contested = 0xb3,

    // Erasure
    ErasureMarkers = b'3',
    WaitingErasures = b'4',
    ErasureCounts = b'@',
    /// The table of the time at which the retention scan of a queue first saw each finished message, whose id it
    /// deletes later.
    QueueSweeps = b'#',
    ErasedMessages = 0x85,

    // Operations
    SignerSets = b'x',
    MembershipChange = b'5',
    /// The row with the administrator's statement that started this cloud's rules.
    Switch = 0x8e,
    LatestBackup = b'*',
    /// The row with the hash of the cluster's keys when its folder was last packed.
    RecoveryFile = 0xb4,
    RootUpdates = 0x80,
    /// The row with the retired epochs of replaced clouds, and the heads that their successors named.
    Replaced = 0x81,
    /// The row with the region that the Raft log has set, and the running hash by which replicas are compared.
    Replicas = 0xa7,

    // The compact form in which a node stores the rows about events (`tercet-pages`). The state machine never sees it.
    PageIndex = 0x82,
    Pages = 0x83,
    /// The pages that hold what an erasure removes.
    PayloadPages = 0x84,
}
