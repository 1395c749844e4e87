//! The list of all table prefixes. A prefix is the first byte of every key in its table. It is stored on disk, so it
//! never changes and is never reused. The compiler refuses two variants with the same byte.
//!
//! To add a table, append a variant with the next unused byte from `0x80` on, as in `Reminders = 0x80`, and pass it to
//! `Table::new`. The bytes up to `0xfe` are free; keys that start with `0xff` belong to the node.

#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum Prefix {
    // Events
    /// Event records, by tag.
    Events = b'e',
    /// Event bodies, by position.
    Bodies = b'b',
    /// Each tenant's events in order.
    EventLists = b's',
    Tenants = b't',

    // Logs
    Leaves = b'l',
    MerkleNodes = b'n',
    Evidence = b'v',
    /// Votes that a convicted cloud showed to other clouds.
    ShownVotes = b'w',
    /// The state that is kept in memory, and the latest replies.
    InMemory = b'h',

    // Register
    Objects = b'o',
    ObjectVersions = b'p',
    /// Outcomes of changes.
    Outcomes = b'c',
    Links = b'r',
    /// For each object, the objects that refer to it.
    References = b'd',
    /// Undo records of unsealed links.
    Undo = b'z',
    RegisterProgress = b'g',
    /// Motions, by operation.
    Motions = b'M',
    /// The rules versions adopted and executed.
    Rules = b'G',
    ObjectCounts = b'O',
    /// The values that a change of secrets names.
    SecretValues = b'S',

    // Accounts
    Accounts = b'u',
    Credentials = b'y',
    Administrators = b'm',

    // Roles and agents
    Roles = b'k',
    RoleHistory = b'j',
    /// Deleted roles with their last votes.
    DeletedRoles = b'q',
    RoleLedgers = b'i',
    Agents = b'a',
    Deployments = b'Y',
    /// Counters of signed reports.
    ReportCounters = b'&',
    DeploymentSignatures = b'^',

    // Services
    ProbeMinutes = b'N',
    ProbeDays = b'D',
    RequestMinutes = b'T',
    RequestDays = b'U',
    /// A service's first answer and its diversity over time.
    ServiceHistory = b'C',
    ReplicaStatuses = b'R',

    // Queues
    Queues = b'Q',
    /// Metadata of messages.
    Messages = b'H',
    Payloads = b'B',
    FinishedMessages = b'E',
    JournalPages = b'J',
    JournalPositions = b'I',
    /// The last deleted page.
    JournalTrimmed = b'P',
    QueueClock = b'K',

    // Audit log
    /// Entries and their Merkle tree.
    AuditEntries = b'L',
    /// Positions by tag.
    AuditPositions = b'X',
    CutTree = b'0',
    Cuts = b'1',
    AuditProgress = b'2',
    AnchorAttempts = b'A',

    // Metering
    Counters = b'f',
    MonthlyTotals = b'V',
    /// Counters at earlier cuts.
    EarlierCounters = b'%',
    MeteringProgress = b'F',
    /// The roots of usage and of the invoice ledger, by cut.
    BillingRoots = b'$',
    MalformedUsage = b'7',

    // Invoices
    /// The months on each invoice.
    InvoicedMonths = b'6',
    /// Each customer's unpriced usage and invoiced months.
    CustomerAccounts = b'8',
    /// Closed invoices and their costs.
    Invoices = b'W',
    InvoiceTree = b'Z',
    /// Closed months and progress.
    InvoiceLedger = b'9',

    // Erasure
    ErasureMarkers = b'3',
    WaitingErasures = b'4',
    ErasureCounts = b'@',
    /// When finished messages were first swept.
    QueueSweeps = b'#',

    // Operations
    SignerSets = b'x',
    MembershipChange = b'5',
    LatestBackup = b'*',
}
