//! Errors in the form of etcd's gateway. Clients compare etcd's sentences, so raftkv's own goes into the field `raftkv`.

use raftkv_etcd::{CallError, Code};
use serde_json::{Value, json};

use crate::response::HttpResponse;

fn http_status(code: Code) -> u16 {
    match code {
        Code::InvalidArgument | Code::OutOfRange => 400,
        Code::PermissionDenied => 403,
        Code::Unauthenticated => 401,
        Code::NotFound => 404,
        Code::FailedPrecondition => 412,
        Code::ResourceExhausted => 429,
        Code::Canceled => 499,
        Code::Unknown | Code::Internal => 500,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
    }
}

/// Replaces the cause of a refused token, for a client that has sent a password in its place.
pub fn about_basic_login(status: CallError) -> CallError {
    if status.code != Code::Unauthenticated {
        return status;
    }
    let cause = "login_required: the paths below /v3/ take no Basic; send Authorization: Bearer TOKEN, with a token from \
                 /v3/auth/authenticate or from raftkv user token add";
    CallError { cause: cause.to_string(), ..status }
}

fn object(status: &CallError) -> Value {
    let mut object = json!({ "message": status.message, "code": status.code as u8 });
    if !status.cause.is_empty() {
        object["raftkv"] = json!(status.cause);
    }
    object
}

/// The fields have etcd's order, because scripts compare the text.
pub fn response(status: &CallError) -> HttpResponse {
    let message = json!(status.message);
    let mut text = format!(r#"{{"error":{message},"code":{},"message":{message}"#, status.code as u8);
    if !status.cause.is_empty() {
        text += &format!(r#","raftkv":{}"#, json!(status.cause));
    }
    HttpResponse::new(http_status(status.code), super::JSON, text + "}\n")
}

/// The last line of a stream.
pub fn in_stream(status: &CallError) -> String {
    let mut object = object(status);
    (object["grpc_code"], object["http_code"]) = (json!(status.code as u8), json!(http_status(status.code)));
    format!("{}\n", json!({ "error": object }))
}
