//! Errors in the form of etcd's gateway. Clients compare etcd's sentences, so raftkv's own goes into the field `raftkv`.

use raftkv_base::api::{Error, ErrorCode};

use super::super::response::HttpResponse;
use super::super::routes::HttpStep;
use super::object::JsonObject;

#[derive(Clone, Copy, Debug)]
pub enum GrpcCode {
    InvalidArgument = 3,
    NotFound = 5,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Unavailable = 14,
}

#[derive(Debug)]
pub struct GatewayError {
    code: GrpcCode,
    message: String,
    /// The node's own code and sentence, or nothing.
    cause: String,
}

impl GatewayError {
    pub fn new(code: GrpcCode, message: impl Into<String>) -> GatewayError {
        GatewayError { code, message: message.into(), cause: String::new() }
    }

    pub fn of_etcd(code: GrpcCode, sentence: &str) -> GatewayError {
        GatewayError::new(code, format!("etcdserver: {sentence}"))
    }

    pub fn invalid(message: impl Into<String>) -> GatewayError {
        GatewayError::new(GrpcCode::InvalidArgument, message)
    }

    pub fn unexpected() -> GatewayError {
        Error::unexpected_answer().into()
    }

    fn status(&self) -> u16 {
        match self.code {
            GrpcCode::InvalidArgument | GrpcCode::OutOfRange => 400,
            GrpcCode::NotFound => 404,
            GrpcCode::FailedPrecondition => 412,
            GrpcCode::ResourceExhausted => 429,
            GrpcCode::Unimplemented => 501,
            GrpcCode::Unavailable => 503,
        }
    }

    fn object(&self) -> JsonObject {
        JsonObject::default().text("message", &self.message).raw("code", self.code as u8).text("raftkv", &self.cause)
    }

    pub fn step(self) -> HttpStep {
        HttpStep::Respond(HttpResponse::new(
            self.status(),
            "application/json",
            self.object().text("error", &self.message).line(),
        ))
    }

    /// The last message of a stream.
    pub fn in_stream(&self) -> JsonObject {
        JsonObject::default()
            .raw("error", self.object().raw("grpc_code", self.code as u8).raw("http_code", self.status()))
    }
}

impl From<Error> for GatewayError {
    fn from(Error { code, message }: Error) -> GatewayError {
        use ErrorCode::*;
        let (grpc_code, sentence) = match code {
            RevisionCompacted => (GrpcCode::OutOfRange, "mvcc: required revision has been compacted"),
            RevisionFuture => (GrpcCode::OutOfRange, "mvcc: required revision is a future revision"),
            LeaseExpired => (GrpcCode::NotFound, "requested lease not found"),
            NoSpace => (GrpcCode::ResourceExhausted, "mvcc: database space exceeded"),
            Busy => (GrpcCode::ResourceExhausted, "too many requests"),
            NoLeader | NotLeader => (GrpcCode::Unavailable, "no leader"),
            Timeout | OutcomeUnknown => (GrpcCode::Unavailable, "request timed out"),
            ShuttingDown => (GrpcCode::Unavailable, "server stopped"),
            UpgradeNeeded => (GrpcCode::Unavailable, "not capable"),
            KeyTooLarge | ValueTooLarge | TransactionTooLarge => (GrpcCode::InvalidArgument, "request is too large"),
            TooManyLeases => return GatewayError::new(GrpcCode::ResourceExhausted, message),
            _ => return GatewayError::invalid(message),
        };
        GatewayError { cause: format!("{}: {message}", code.as_str()), ..GatewayError::of_etcd(grpc_code, sentence) }
    }
}
