//! The commands that begin or end a login, and the user of the connection.
//!
//! While the cluster has never had a user, the node answers like a Redis without a password. Only consensus knows
//! whether that is the case, so each login goes to consensus. Clients recognize the error messages here, so keep their
//! words.

use bytes::Bytes;
use raftkv_api::access::TOKEN_PREFIX;
use raftkv_api::{Credentials, Outcome, Request};

use super::multi::Multi;
use super::settings::check_name;
use super::{HandlerResult, PendingCommand, Resp};
use crate::commands::server::REDIS_VERSION;
use crate::resp::value::{RespValue, RespVersion};
use crate::resp::words::{integer, keyword, shown};

const DEFAULT_USER: &str = "default";

#[derive(Debug)]
pub struct PendingLogin {
    /// The error if the login has no effect.
    if_ignored: Option<RespValue>,
    then: AfterLogin,
}

/// The rest of a command, which runs after a successful login.
#[derive(Debug)]
enum AfterLogin {
    Answer(RespValue),
    /// `name` is `None` without the option `SETNAME`, and `Some(None)` if that option removes the name.
    Hello {
        version: RespVersion,
        name: Option<Option<Bytes>>,
    },
}

impl PendingLogin {
    pub fn finish(self, resp: &mut Resp, outcome: &Outcome) -> Result<RespValue, RespValue> {
        match (self.if_ignored, outcome) {
            (Some(error), Outcome::LoggedIn(identity)) if identity.caller.is_anonymous() => Err(error),
            _ => Ok(self.then.run(resp)),
        }
    }
}

impl AfterLogin {
    fn run(self, resp: &mut Resp) -> RespValue {
        let (version, name) = match self {
            AfterLogin::Answer(answer) => return answer,
            AfterLogin::Hello { version, name } => (version, name),
        };
        resp.version = version;
        if let Some(name) = name {
            resp.name = name;
        }
        RespValue::Map(vec![
            ("server", RespValue::bulk("redis")),
            ("version", RespValue::bulk(REDIS_VERSION)),
            ("proto", RespValue::Integer(version as i64)),
            ("id", RespValue::Integer(resp.id)),
            ("mode", RespValue::bulk("standalone")),
            ("role", RespValue::bulk("master")),
            ("modules", RespValue::Array(Vec::new())),
        ])
    }
}

fn finish_now(resp: &mut Resp, then: AfterLogin) -> HandlerResult {
    let answer = then.run(resp);
    Ok(resp.answer_now(&answer))
}

fn log_in(resp: &mut Resp, user: Option<&Bytes>, password: &Bytes, then: AfterLogin) -> HandlerResult {
    let if_ignored = match user {
        None => Some(RespValue::error(
            "AUTH <password> called without any password configured for the default user. Are you sure your configuration \
             is correct?",
        )),
        Some(user) => (user != DEFAULT_USER).then(RespValue::wrong_password),
    };
    // Consensus takes an empty name for a logout, so it stands for the default user here.
    let user = user.filter(|user| !user.is_empty()).map_or(DEFAULT_USER.into(), |user| String::from_utf8_lossy(user));
    let mut credentials = Credentials::password(user, password);
    // Redis always has the default user. A token stands for another user, whose home the client must not leave.
    credentials.is_optional = credentials.user == DEFAULT_USER && !password.starts_with(TOKEN_PREFIX.as_bytes());
    let request = Request::Login(Box::new(credentials));
    resp.ask(request, PendingCommand::Login(Box::new(PendingLogin { if_ignored, then })))
}

/// Refuses a client that needs a login. A client with a certificate may have a user that this node has not applied yet.
/// So such a client's refusal first waits for a request to consensus.
pub fn refuse_unauthenticated(resp: &mut Resp, refusal: RespValue) -> HandlerResult {
    if !resp.host.user.has_certificate {
        return Err(refusal);
    }
    resp.ask(
        Request::Status,
        PendingCommand::Login(Box::new(PendingLogin { if_ignored: None, then: AfterLogin::Answer(refusal) })),
    )
}

pub fn auth(resp: &mut Resp, arguments: &[Bytes]) -> HandlerResult {
    match arguments {
        [password] => log_in(resp, None, password, AfterLogin::Answer(RespValue::OK)),
        [user, password] => log_in(resp, Some(user), password, AfterLogin::Answer(RespValue::OK)),
        _ => Err(RespValue::syntax_error()),
    }
}

pub fn hello(resp: &mut Resp, arguments: &[Bytes]) -> HandlerResult {
    let version = match arguments.first().map(|word| integer(word)) {
        None => resp.version,
        Some(Ok(2)) => RespVersion::Two,
        Some(Ok(3)) => RespVersion::Three,
        Some(Ok(_)) => return Err(RespValue::Error("NOPROTO unsupported protocol version".into())),
        Some(Err(_)) => return Err(RespValue::error("Protocol version is not an integer or out of range")),
    };
    let mut options = arguments.get(1..).unwrap_or_default();
    let mut login = None;
    let mut name = None;
    while let [option, values @ ..] = options {
        options = match (keyword(option).as_str(), values) {
            ("auth", [user, password, rest @ ..]) => {
                login = Some((user, password));
                rest
            }
            ("setname", [new, rest @ ..]) => {
                name = Some(check_name(new)?);
                rest
            }
            _ => return Err(RespValue::error(format_args!("Syntax error in HELLO option '{}'", shown(option)))),
        };
    }
    match login {
        Some((user, password)) => log_in(resp, Some(user), password, AfterLogin::Hello { version, name }),
        None if resp.host.needs_login() => refuse_unauthenticated(resp, RespValue::Error(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> option \
             can be used to authenticate the client and select the RESP protocol version at the same time"
                .into(),
        )),
        None => finish_now(resp, AfterLogin::Hello { version, name }),
    }
}

pub fn reset(resp: &mut Resp, _: &[Bytes]) -> HandlerResult {
    resp.name = None;
    resp.version = RespVersion::default();
    resp.multi = Multi::default();
    resp.unsubscribe_all();
    resp.use_database(0);
    let then = AfterLogin::Answer(RespValue::Simple("RESET"));
    if resp.host.user.identity.caller.is_anonymous() {
        return finish_now(resp, then);
    }
    // A login with an empty token logs out.
    let request = Request::Login(Box::new(Credentials::token("")));
    resp.ask(request, PendingCommand::Login(Box::new(PendingLogin { if_ignored: None, then })))
}

pub fn acl(resp: &mut Resp, arguments: &[Bytes]) -> Result<RespValue, RespValue> {
    match (keyword(&arguments[0]).as_str(), arguments.len()) {
        ("whoami", 1) => {
            let user = &resp.host.user.identity.user;
            Ok(RespValue::bulk(if user.is_empty() { DEFAULT_USER } else { user }.to_string()))
        }
        ("whoami", _) => Err(RespValue::wrong_arity("acl|whoami")),
        _ => Err(RespValue::error("ACL has only the subcommand WHOAMI; raftkv user and raftkv role manage the users")),
    }
}
