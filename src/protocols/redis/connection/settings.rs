//! The commands that read or change the settings of a connection.

use bytes::Bytes;
use raftkv_api::CloseReason;

use super::{HandlerResult, Next, Resp};
use crate::commands::table::unknown_subcommand;
use crate::limits::RESP_NAME_BYTES_MAX;
use crate::resp::value::RespValue;
use crate::resp::words::{keyword, shown};

pub fn client(resp: &mut Resp, arguments: &[Bytes]) -> Result<RespValue, RespValue> {
    let subcommand = keyword(&arguments[0]);
    match (subcommand.as_str(), &arguments[1..]) {
        ("id", []) => Ok(RespValue::Integer(resp.id)),
        ("getname", []) => Ok(resp.name.clone().map_or(RespValue::Nil, RespValue::bulk)),
        ("setname", [name]) => {
            resp.name = check_name(name)?;
            Ok(RespValue::OK)
        }
        // The node lists no clients, and evicts no keys.
        ("setinfo", [_, _]) | ("no-evict" | "no-touch", [_]) => Ok(RespValue::OK),
        ("id" | "getname" | "setname" | "setinfo" | "no-evict" | "no-touch", _) => {
            Err(RespValue::wrong_arity(&format!("client|{subcommand}")))
        }
        // A client that got `OK` would wait for invalidations, and serve stale values from its cache.
        ("tracking" | "trackinginfo" | "caching" | "getredir", _) => Err(RespValue::error(format_args!(
            "unknown subcommand '{}': client-side caching is not supported; turn it off in your client",
            shown(&arguments[0])
        ))),
        _ => Err(unknown_subcommand(&arguments[0])),
    }
}

pub fn check_name(name: &Bytes) -> Result<Option<Bytes>, RespValue> {
    if name.len() > RESP_NAME_BYTES_MAX {
        return Err(RespValue::error(format_args!(
            "the name has {} bytes, the limit is {RESP_NAME_BYTES_MAX}",
            name.len()
        )));
    }
    if !name.iter().all(u8::is_ascii_graphic) {
        return Err(RespValue::error("Client names cannot contain spaces, newlines or special characters."));
    }
    Ok(Some(name.clone()).filter(|name| !name.is_empty()))
}

pub fn quit(resp: &mut Resp, _: &[Bytes]) -> HandlerResult {
    Ok(Next::Last { reply: RespValue::OK.encoded(resp.version).freeze(), reason: CloseReason::Finished })
}
