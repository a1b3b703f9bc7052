//! The errors that a client can get: a stable code, and a sentence that names the value, the limit and the way out.

use std::fmt;

/// Whether the request may have taken effect although its answer is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applied {
    No,
    Maybe,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $text:literal, $retry:literal;)*) => {
        /// A stable error code. Frames carry its number; lines and JSON carry its word. Neither ever changes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum ErrorCode {
            $($(#[$doc])* $name = $number,)*
        }

        /// The exhaustive view of [`ErrorCode`]: see `views.rs`.
        #[derive(Clone, Copy, Debug)]
        #[doc(hidden)]
        pub enum ErrorCodeView { $($name,)* }

        impl ErrorCode {
            #[doc(hidden)]
            pub fn view(self) -> ErrorCodeView {
                match self { $(ErrorCode::$name => ErrorCodeView::$name,)* }
            }

            /// All codes, in the order of their numbers.
            pub const ALL: &[ErrorCode] = &[$(ErrorCode::$name),*];

            /// The word on lines and in JSON.
            pub fn as_str(self) -> &'static str {
                match self { $(ErrorCode::$name => $text,)* }
            }

            pub fn from_number(number: u32) -> Option<ErrorCode> {
                match number { $($number => Some(ErrorCode::$name),)* _ => None }
            }

            /// Whether the same request may succeed when it is sent again unchanged.
            pub fn worth_a_retry(self) -> bool {
                match self { $(ErrorCode::$name => $retry,)* }
            }
        }
    };
}

codes! {
    /// There is no such command.
    UnknownCommand = 1, "unknown_command", false;
    /// The arguments don't fit the command.
    BadArguments = 2, "bad_arguments", false;
    KeyTooLarge = 3, "key_too_large", false;
    ValueTooLarge = 4, "value_too_large", false;
    /// The line is longer than its limit. The node closes the connection after this answer.
    LineTooLong = 5, "line_too_long", false;
    /// The answer is too long for one frame. Ask for pages.
    ResultTooLarge = 6, "result_too_large", false;
    /// The node has reached a limit, for example on connections, buffers or requests in progress.
    Busy = 7, "busy", true;
    /// This node knows no leader, or the leader was replaced before it accepted the request.
    NoLeader = 8, "no_leader", true;
    /// This node does not lead, and the request forbids forwarding.
    NotLeader = 9, "not_leader", true;
    /// A read got no answer in time.
    Timeout = 10, "timeout", true;
    /// A write began, but the node never learned its result. The write may have been applied. With all other codes,
    /// this copy of the write was not applied.
    OutcomeUnknown = 11, "outcome_unknown", false;
    /// The node no longer has the requested revision. The message names the oldest revision that is left.
    RevisionCompacted = 12, "revision_compacted", false;
    /// The requested revision does not exist yet.
    RevisionFuture = 13, "revision_future", true;
    /// The node is stopping.
    ShuttingDown = 14, "shutting_down", true;
    /// A disk is full: the leader's disk, or the disk of a follower without which there is no majority. Or the data take
    /// all the memory that a node has for them. Puts and new leases are refused. Deletes and reads usually still work.
    NoSpace = 15, "no_space", true;
    /// This version does not understand the request. If the answer has the request's id, the connection stays open. If
    /// the answer has id 0, the node could not read the frame at all, and closes the connection.
    BadFrame = 16, "bad_frame", false;
    /// The node can't take a snapshot or give an image at the moment, or no longer has the image.
    NoSnapshot = 17, "no_snapshot", false;
    /// A counter's key has a value that is no decimal number. The transaction has changed nothing.
    NotANumber = 18, "not_a_number", false;
    /// A sum does not fit 64 bits with a sign. The transaction has changed nothing.
    Overflow = 19, "overflow", false;
    /// A transaction or the delete of a range would touch too many keys, and has changed nothing.
    TooManyKeys = 20, "too_many_keys", false;
    /// A transaction has too many bytes, or would replace too many.
    TransactionTooLarge = 21, "transaction_too_large", false;
    /// The cluster does not know the session, or no longer has the result for the write's number. This request was not
    /// applied. An earlier request with the same number may have been.
    SessionExpired = 22, "session_expired", false;
    /// The request needs a newer version of raftkv on some members.
    UpgradeNeeded = 23, "upgrade_needed", false;
    /// The lease has expired, was revoked, or never existed. The request has changed nothing.
    LeaseExpired = 24, "lease_expired", false;
    /// A grant in the log of version 0.3.1 or older has found 100,000 leases. Today, the leader answers `NoSpace`.
    TooManyLeases = 25, "too_many_leases", false;
    /// The node accepts only TLS with a certificate.
    TlsRequired = 26, "tls_required", false;
    /// The connection has no user, or its password or token has changed since its login.
    LoginRequired = 27, "login_required", false;
    /// The name, the password or the token is wrong.
    LoginFailed = 28, "login_failed", false;
    /// The user lacks a right. The request has changed nothing.
    PermissionDenied = 29, "permission_denied", false;
    /// The keys of a prefix would pass their quota. The request has changed nothing. Deletes still work.
    QuotaExceeded = 30, "quota_exceeded", false;
    /// The user has sent more requests than its limit allows.
    RateLimited = 31, "rate_limited", true;
}

impl ErrorCode {
    /// Whether the request may have taken effect.
    pub fn applied(self) -> Applied {
        match self {
            ErrorCode::OutcomeUnknown => Applied::Maybe,
            _ => Applied::No,
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A refusal. `Display` writes `code sentence`, which a line repeats after `ERR `.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code} {message}")]
pub struct Error {
    pub code: ErrorCode,
    /// One sentence without line breaks.
    pub message: String,
}

impl Error {
    /// The error after the last restart of a listing. The client named no revision, so `revision_compacted` would mislead it.
    #[doc(hidden)]
    pub fn listing_overtaken() -> Error {
        Error::new(
            ErrorCode::Busy,
            "the history has dropped the revision of the first page again and again; read fewer keys",
        )
    }

    /// The answer does not fit the request. A faulty leader can cause this, so it is no assertion.
    #[doc(hidden)]
    pub fn unexpected_reply() -> Error {
        Error::new(ErrorCode::OutcomeUnknown, "the node's answer belongs to another kind of request")
    }

    pub fn new(code: ErrorCode, message: impl Into<String>) -> Error {
        Error { code, message: message.into() }
    }
}
