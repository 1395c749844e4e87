//! The stable error codes, with the HTTP status, exit code and retry behaviour of each. The API, the client and the
//! command line all read this one table.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Values of the `retry` column in the table of error codes: whether the same request may succeed later.
const AGAIN: bool = true;
const FINAL: bool = false;

/// Values of the `changed` column in the table of error codes: the request certainly changed nothing, or it may still
/// take effect.
const NOTHING: bool = true;
const UNKNOWN: bool = false;

/// The command line's exit codes for errors that a server returns.
const REFUSED: u8 = 3;
const NO_QUORUM: u8 = 4;
const NOT_LEADER: u8 = 5;
const TIMED_OUT: u8 = 6;

macro_rules! codes {
    ($($code:ident $text:literal $status:literal $exit:ident $again:ident $changed:ident $title:literal;)*) => {
        /// The machine-readable code of an error, as the API returns it.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $(#[doc = $title] $code,)*
        }

        impl Code {
            /// Every error code.
            pub const ALL: &[Self] = &[$(Self::$code),*];

            const fn row(self) -> Row {
                match self {
                    $(Self::$code => Row {
                        text: $text, status: $status, exit: $exit, retryable: $again, no_side_effects: $changed, title: $title,
                    },)*
                }
            }
        }
    };
}

struct Row {
    text: &'static str,
    status: u16,
    exit: u8,
    retryable: bool,
    no_side_effects: bool,
    title: &'static str,
}

codes! {
    // code               text                      HTTP  exit        retry  changed  title
    AlreadyCorrected      "already_corrected"       409   REFUSED     FINAL  NOTHING  "The event has a correction already";
    AlreadyFinal          "already_final"           409   REFUSED     FINAL  NOTHING  "The event is FINAL already";
    AlreadyVoted          "already_voted"           409   REFUSED     FINAL  NOTHING  "This cloud has already voted";
    BadEpoch              "bad_epoch"               422   REFUSED     FINAL  NOTHING  "The epoch was refused";
    BadEvidence           "bad_evidence"            422   REFUSED     FINAL  NOTHING  "The evidence was refused";
    BadGrant              "bad_grant"               422   REFUSED     FINAL  NOTHING  "The grant was refused";
    BadSignature          "bad_signature"           403   REFUSED     FINAL  NOTHING  "The signature does not verify";
    BodyTooLarge          "body_too_large"          413   REFUSED     FINAL  NOTHING  "The body is too large";
    CertificateGone       "certificate_gone"        410   REFUSED     FINAL  NOTHING  "A certificate can no longer be issued";
    ChangeConflict        "change_conflict"         409   REFUSED     FINAL  NOTHING  "The object was changed concurrently";
    ChangeVoid            "change_void"             409   REFUSED     FINAL  NOTHING  "The change has expired";
    EpochNotOpen          "epoch_not_open"          503   NO_QUORUM   AGAIN  NOTHING  "This cloud may not vote now";
    Forbidden             "forbidden"               403   REFUSED     FINAL  NOTHING  "Not allowed";
    HeadersTooLarge       "headers_too_large"       431   REFUSED     FINAL  NOTHING  "The headers are too large";
    HomeUnreachable       "home_unreachable"        503   NO_QUORUM   AGAIN  NOTHING  "The queue's home cannot be reached";
    IdReuse               "id_reuse"                409   REFUSED     FINAL  NOTHING  "The id already names other content";
    InUse                 "in_use"                  409   REFUSED     FINAL  NOTHING  "It is in use by another object";
    Internal              "internal"                500   TIMED_OUT   FINAL  UNKNOWN  "An internal error";
    InvalidRequest        "invalid_request"         400   REFUSED     FINAL  NOTHING  "The request is not valid";
    KeyReused             "key_reused"              422   REFUSED     FINAL  NOTHING  "The Idempotency-Key named another request";
    LeaseFixed            "lease_fixed"             409   REFUSED     FINAL  NOTHING  "This part of a role never changes";
    LeaseFrozen           "lease_frozen"            409   REFUSED     AGAIN  NOTHING  "The role is frozen";
    LeaseHeld             "lease_held"              409   REFUSED     AGAIN  NOTHING  "Another candidate holds this cloud's vote";
    LoopDetected          "loop_detected"           508   NO_QUORUM   AGAIN  NOTHING  "The request was forwarded in a loop";
    MethodNotAllowed      "method_not_allowed"      405   REFUSED     FINAL  NOTHING  "The method is not allowed here";
    MissingReference      "missing_reference"       422   REFUSED     FINAL  NOTHING  "A referenced object does not exist";
    NoHopsLeft            "no_hops_left"            422   REFUSED     FINAL  NOTHING  "The request may not be forwarded again";
    NoLeader              "no_leader"               503   NO_QUORUM   AGAIN  NOTHING  "The cloud has no leader";
    NotAcceptable         "not_acceptable"          406   REFUSED     FINAL  NOTHING  "No acceptable representation exists";
    NotConfirmable        "not_confirmable"         409   REFUSED     FINAL  NOTHING  "The event can only be rejected";
    NotFinal              "not_final"               409   REFUSED     AGAIN  NOTHING  "The event is not FINAL";
    NotFound              "not_found"               404   REFUSED     FINAL  NOTHING  "Not found";
    NotLeader             "not_leader"              421   NOT_LEADER  AGAIN  NOTHING  "This node does not lead its cloud";
    NotManual             "not_manual"              409   REFUSED     FINAL  NOTHING  "The tenant confirms automatically";
    OutcomeUnknown        "outcome_unknown"         504   TIMED_OUT   AGAIN  UNKNOWN  "The outcome is unknown";
    Overloaded            "overloaded"              429   REFUSED     AGAIN  NOTHING  "The node is overloaded";
    PartlyRefused         "partly_refused"          409   TIMED_OUT   FINAL  UNKNOWN  "Some items of the batch were refused";
    QueueFull             "queue_full"              429   REFUSED     AGAIN  NOTHING  "The queue is full";
    QuotaExceeded         "quota_exceeded"          429   REFUSED     AGAIN  NOTHING  "The tenant's quota is used up";
    Rejected              "rejected"                409   REFUSED     FINAL  NOTHING  "The event was rejected";
    ReplayedReport        "replayed_report"         409   REFUSED     FINAL  NOTHING  "The report is a replay";
    StaleReceipt          "stale_receipt"           409   REFUSED     FINAL  NOTHING  "The receipt has expired";
    StaleReport           "stale_report"            403   REFUSED     FINAL  NOTHING  "The report's time is too far off";
    StaleToken            "stale_token"             409   REFUSED     FINAL  NOTHING  "The fencing token is stale";
    TenantFixed           "tenant_fixed"            409   REFUSED     FINAL  NOTHING  "This part of a tenant never changes";
    TimeoutExceeded       "timeout_exceeded"        409   NO_QUORUM   FINAL  NOTHING  "The message got no quorum in time";
    TooFrequent           "too_frequent"            429   REFUSED     FINAL  NOTHING  "The write exceeds a rate limit";
    TooLarge              "too_large"               422   REFUSED     FINAL  NOTHING  "The command exceeds a limit";
    Unauthenticated       "unauthenticated"         401   REFUSED     FINAL  NOTHING  "A valid bearer token is needed";
    UnknownAgent          "unknown_agent"           404   REFUSED     FINAL  NOTHING  "The agent is unknown";
    UnknownContent        "unknown_content"         404   REFUSED     FINAL  NOTHING  "The content is unknown";
    UnknownEvent          "unknown_event"           404   REFUSED     FINAL  NOTHING  "The event is unknown";
    UnknownLease          "unknown_lease"           404   REFUSED     FINAL  NOTHING  "The role is unknown";
    UnknownQueue          "unknown_queue"           404   REFUSED     FINAL  NOTHING  "The queue is unknown";
    UnknownTenant         "unknown_tenant"          404   REFUSED     FINAL  NOTHING  "The tenant is unknown";
    UnsupportedMediaType  "unsupported_media_type"  415   REFUSED     FINAL  NOTHING  "The content type is not supported";
    UriTooLong            "uri_too_long"            414   REFUSED     FINAL  NOTHING  "The URI is too long";
    Witness               "witness"                 403   REFUSED     FINAL  NOTHING  "A witness never leads";
}

impl Code {
    /// The error code's stable name, as it appears in JSON.
    pub fn as_str(self) -> &'static str {
        self.row().text
    }

    /// A short human-readable description of the error.
    pub fn title(self) -> &'static str {
        self.row().title
    }

    /// The HTTP status of a response with this error code.
    pub fn status(self) -> u16 {
        self.row().status
    }

    /// The command line's exit code for this error.
    pub fn exit(self) -> u8 {
        self.row().exit
    }

    /// Whether a request that failed with this code may succeed if it is sent again later.
    pub fn retryable(self) -> bool {
        self.row().retryable
    }

    /// Whether a request that failed with this code certainly changed nothing. If not, the request may still take
    /// effect.
    pub fn has_no_side_effects(self) -> bool {
        self.row().no_side_effects
    }
}

format_as_str!(Display for Code, write_str);

impl std::str::FromStr for Code {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let find = |code: &&Self| code.as_str() == text;
        Self::ALL.iter().find(find).copied().ok_or_else(|| format!("no refusal has the code {text:?}"))
    }
}

/// An error code is serialized by name, even between nodes, because new codes are inserted alphabetically and shift the
/// variant numbers.
impl Serialize for Code {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        String::deserialize(d)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
#[test]
fn codes_are_sorted_and_each_is_read_from_its_name() {
    assert!(Code::ALL.is_sorted_by_key(|code| code.as_str()));
    for code in Code::ALL {
        assert_eq!(code.as_str().parse(), Ok(*code));
        assert_eq!(code.exit() == TIMED_OUT, !code.has_no_side_effects(), "{code}: what may have happened is said");
    }
}
