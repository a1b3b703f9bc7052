//! The commands that read or change the settings of a connection.

use bytes::Bytes;
use raftkv_base::CloseReason;
use raftkv_base::limits::RESP_NAME_BYTES_MAX;

use super::server::REDIS_VERSION;
use super::table::unknown_subcommand;
use super::value::{RespValue, RespVersion};
use super::words::{integer, keyword, shown};
use super::{Next, Reaction, Resp};

pub fn hello(resp: &mut Resp, arguments: &[Bytes]) -> Result<RespValue, RespValue> {
    let version = match arguments.first().map(|word| integer(word)) {
        None => resp.version,
        Some(Ok(2)) => RespVersion::Two,
        Some(Ok(3)) => RespVersion::Three,
        Some(Ok(_)) => return Err(RespValue::Error("NOPROTO unsupported protocol version".into())),
        Some(Err(_)) => return Err(RespValue::error("Protocol version is not an integer or out of range")),
    };
    let mut options = arguments.get(1..).unwrap_or_default();
    while let [option, values @ ..] = options {
        options = match (keyword(option).as_str(), values) {
            ("auth", [_, _, rest @ ..]) => auth(resp, &values[..2]).map(|_| rest)?,
            ("setname", [name, rest @ ..]) => set_name(resp, name).map(|_| rest)?,
            _ => return Err(RespValue::error(format_args!("Syntax error in HELLO option '{}'", shown(option)))),
        };
    }
    resp.version = version;
    Ok(RespValue::Map(vec![
        ("server", RespValue::bulk("redis")),
        ("version", RespValue::bulk(REDIS_VERSION)),
        ("proto", RespValue::Integer(version as i64)),
        ("id", RespValue::Integer(resp.id)),
        ("mode", RespValue::bulk("standalone")),
        ("role", RespValue::bulk("master")),
        ("modules", RespValue::Array(Vec::new())),
    ]))
}

/// Answers like a Redis without a password. Clients recognize these sentences.
pub fn auth(_: &mut Resp, arguments: &[Bytes]) -> Result<RespValue, RespValue> {
    match arguments {
        [_] => Err(RespValue::error(
            "AUTH <password> called without any password configured for the default user. Are you sure your configuration \
             is correct?",
        )),
        [user, _] if user == "default" => Ok(RespValue::OK),
        [_, _] => Err(RespValue::Error("WRONGPASS invalid username-password pair or user is disabled.".into())),
        _ => Err(RespValue::syntax_error()),
    }
}

pub fn client(resp: &mut Resp, arguments: &[Bytes]) -> Result<RespValue, RespValue> {
    let subcommand = keyword(&arguments[0]);
    match (subcommand.as_str(), &arguments[1..]) {
        ("id", []) => Ok(RespValue::Integer(resp.id)),
        ("getname", []) => Ok(resp.name.clone().map_or(RespValue::Nil, RespValue::bulk)),
        ("setname", [name]) => set_name(resp, name),
        // The node lists no clients, and evicts no keys.
        ("setinfo", [_, _]) | ("no-evict" | "no-touch", [_]) => Ok(RespValue::OK),
        ("id" | "getname" | "setname" | "setinfo" | "no-evict" | "no-touch", _) => {
            Err(RespValue::wrong_arity(&format!("client|{subcommand}")))
        }
        _ => Err(unknown_subcommand(&arguments[0])),
    }
}

fn set_name(resp: &mut Resp, name: &Bytes) -> Result<RespValue, RespValue> {
    if name.len() > RESP_NAME_BYTES_MAX {
        return Err(RespValue::error(format_args!(
            "the name has {} bytes, the limit is {RESP_NAME_BYTES_MAX}",
            name.len()
        )));
    }
    if !name.iter().all(u8::is_ascii_graphic) {
        return Err(RespValue::error("Client names cannot contain spaces, newlines or special characters."));
    }
    resp.name = Some(name.clone()).filter(|name| !name.is_empty());
    Ok(RespValue::OK)
}

pub fn reset(resp: &mut Resp, _: &[Bytes]) -> Reaction {
    (resp.name, resp.version, resp.multi) = Default::default();
    Ok(resp.say(&RespValue::Simple("RESET")))
}

pub fn quit(resp: &mut Resp, _: &[Bytes]) -> Reaction {
    Ok(Next::Last { answer: RespValue::OK.encoded(resp.version).freeze(), reason: CloseReason::Finished })
}
