//! Defines the gRPC status of a failed call, and translates the node's errors into etcd's errors. Runs on an event loop
//! of the HTTP port.
//!
//! etcd's clients recognise an error by its code and its exact message, so raftkv must send the same code and message
//! as etcd. raftkv's own explanation travels separately, as the *cause*.

use raftkv_api::{Error, ErrorCode};
use raftkv_kv::RevisionError;

/// The status codes of gRPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// etcd's client for Go repeats any unary call after this code. Only the module `redirection` may use it.
    Canceled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    /// etcd's client for Go repeats any call after this code. So a call that may have written must never end with it.
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallError {
    pub code: Code,
    pub message: String,
    /// The node's own error as `code: message`. It may be empty.
    pub cause: String,
    /// The code of that error.
    pub cause_code: Option<ErrorCode>,
    /// The call may have written, so nobody must repeat it automatically. etcd's code for this case does not say so.
    pub is_in_doubt: bool,
}

impl CallError {
    pub fn new(code: Code, message: impl Into<String>) -> CallError {
        CallError { code, message: message.into(), cause: String::new(), cause_code: None, is_in_doubt: false }
    }

    /// An error with one of etcd's own messages. `sentence` is the text after `etcdserver: `.
    pub fn with_etcd_sentence(code: Code, sentence: &str) -> CallError {
        CallError::new(code, format!("etcdserver: {sentence}"))
    }

    pub fn invalid(message: impl Into<String>) -> CallError {
        CallError::new(Code::InvalidArgument, message)
    }

    /// The node has answered a request with the wrong kind of outcome.
    pub(crate) fn unexpected() -> CallError {
        Error::unexpected_reply().into()
    }

    /// Builds an error with one of the node's error codes, and translates it into etcd's error.
    pub fn from_code(code: ErrorCode, message: impl Into<String>) -> CallError {
        Error::new(code, message).into()
    }

    pub(crate) fn is_compacted(&self) -> bool {
        self.cause_code == Some(ErrorCode::RevisionCompacted)
    }

    pub(crate) fn requires_login(&self) -> bool {
        self.cause_code == Some(ErrorCode::LoginRequired)
    }

    pub(crate) fn lacks_leader(&self) -> bool {
        self.cause_code == Some(ErrorCode::NoLeader)
    }

    /// Turns the error into "invalid auth token", after which etcd's clients log in again.
    pub(crate) fn about_token(self) -> CallError {
        CallError {
            cause: self.cause,
            cause_code: self.cause_code,
            ..CallError::with_etcd_sentence(Code::Unauthenticated, "invalid auth token")
        }
    }

    /// The form in which etcd puts an error into the `cancel_reason` of a watch.
    pub(crate) fn as_cancel_reason(&self) -> String {
        format!("rpc error: code = {:?} desc = {}", self.code, self.message)
    }

    /// Whether clients conclude from this error that nothing has changed, and send the call again.
    pub(crate) fn invites_retry(&self) -> bool {
        matches!(self.code, Code::Unavailable | Code::ResourceExhausted | Code::Unauthenticated)
            || self.requires_login()
    }

    /// Turns the error into `outcome_unknown`, because the call has already written. Otherwise the client could
    /// conclude that the write has failed, and repeat it.
    pub(crate) fn after_write(self) -> CallError {
        let cause = if self.cause.is_empty() { self.message } else { self.cause };
        CallError::from_code(
            ErrorCode::OutcomeUnknown,
            format!("the write was applied, but the rest of the call has failed: {cause}"),
        )
    }
}

impl From<Error> for CallError {
    fn from(Error { code, message }: Error) -> CallError {
        use raftkv_api::views::ErrorCodeView::*;
        let (grpc_code, sentence) = match code.view() {
            RevisionCompacted => (Code::OutOfRange, "mvcc: required revision has been compacted"),
            RevisionFuture => (Code::OutOfRange, "mvcc: required revision is a future revision"),
            LeaseExpired => (Code::NotFound, "requested lease not found"),
            LoginRequired => (Code::InvalidArgument, "user name is empty"),
            LoginFailed => (Code::InvalidArgument, "authentication failed, invalid user ID or password"),
            PermissionDenied => (Code::PermissionDenied, "permission denied"),
            NoSpace | QuotaExceeded => (Code::ResourceExhausted, "mvcc: database space exceeded"),
            Busy | RateLimited => (Code::ResourceExhausted, "too many requests"),
            NoLeader | NotLeader => (Code::Unavailable, "no leader"),
            Timeout | OutcomeUnknown => (Code::Unavailable, "request timed out"),
            ShuttingDown => (Code::Unavailable, "server stopped"),
            UpgradeNeeded => (Code::Unavailable, "not capable"),
            KeyTooLarge | ValueTooLarge | TransactionTooLarge => (Code::InvalidArgument, "request is too large"),
            TooManyLeases => return CallError::new(Code::ResourceExhausted, message),
            TlsRequired => return CallError::new(Code::Unauthenticated, message),
            NoSnapshot => return CallError::new(Code::Unavailable, message),
            UnknownCommand | BadArguments | BadFrame | LineTooLong | ResultTooLarge | TooManyKeys | NotANumber
            | Overflow | SessionExpired => return CallError::invalid(message),
        };
        CallError {
            cause: format!("{}: {message}", code.as_str()),
            cause_code: Some(code),
            is_in_doubt: code == ErrorCode::OutcomeUnknown,
            ..CallError::with_etcd_sentence(grpc_code, sentence)
        }
    }
}

impl From<RevisionError> for CallError {
    fn from(error: RevisionError) -> CallError {
        let is_future = matches!(error, RevisionError::Future { .. });
        CallError::from_code(
            if is_future { ErrorCode::RevisionFuture } else { ErrorCode::RevisionCompacted },
            error.to_string(),
        )
    }
}
