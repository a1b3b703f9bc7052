//! The commands about users and permissions. Each sends one change or one query, as a routine.
//!
//! | file | content |
//! |---|---|
//! | `user`, `role`, `quota`, `auth`, `redis` | the commands with these names |
//! | `new_password` | reads and hashes a new password, so that it never leaves this process |
//! | `confinement` | checks a new home, or a new prefix for Redis |
//! | `own` | finds the command's own user |
//! | `key_args` | the options that name the keys of a rule |

pub(crate) mod auth;
mod confinement;
mod key_args;
mod new_password;
pub(crate) mod own;
pub(crate) mod quota;
pub(crate) mod redis;
pub(crate) mod role;
pub(crate) mod user;

use std::time::Instant;

use raftkv_api as api;
use raftkv_api::access::{AccessChange, AccessQuery, AccessReport, check_name};
use raftkv_api::{ErrorCode, Instruction, InstructionResult, Outcome, Request};
use raftkv_client::{Client, Error};
use raftkv_wire::Quotes;
use serde_json::{Value, json};

use crate::Exit;
use crate::arguments::client::ServerArgs;
use crate::output::{self, emit, emit_json, print_error};

/// Returns the routine's report, if it has one. A refused change or query is an error.
fn send(server: &ServerArgs, instruction: Instruction) -> Result<Option<AccessReport>, Error> {
    send_by(&mut server.client(), instruction)
}

fn send_by(client: &mut Client, instruction: Instruction) -> Result<Option<AccessReport>, Error> {
    match report_in(client.call(&Request::from(instruction))?)? {
        Some(AccessReport::Refused(refusal)) => Err(refused(refusal.to_string())),
        report => Ok(report),
    }
}

fn report_in(outcome: Outcome) -> Result<Option<AccessReport>, Error> {
    let Outcome::Routine(result) = outcome else { return Err(another_answer()) };
    match result.returned {
        InstructionResult::Done => Ok(None),
        InstructionResult::Access(report) => Ok(Some(*report)),
        _ => Err(another_answer()),
    }
}

/// The report may be a refusal.
fn query_by(client: &mut Client, query: AccessQuery) -> Result<AccessReport, Error> {
    report_in(client.call(&Instruction::from(query).into())?)?.ok_or_else(another_answer)
}

fn refused(message: String) -> Error {
    Error::Refused(api::Error::new(ErrorCode::BadArguments, message))
}

fn another_answer() -> Error {
    Error::BadAnswer { address: "the node".to_string(), why: "its answer belongs to another request".to_string() }
}

fn query(server: &ServerArgs, query: AccessQuery) -> Result<AccessReport, Error> {
    send(server, query.into())?.ok_or_else(another_answer)
}

/// Makes the change, and prints `OK`.
fn change(server: &ServerArgs, change: AccessChange) -> Exit {
    match send(server, change.into()) {
        Ok(_) => done(server),
        Err(error) => fail(server, &error),
    }
}

fn done(server: &ServerArgs) -> Exit {
    show(server, &json!({ "ok": true }), "OK\n")
}

fn show(server: &ServerArgs, object: &Value, text: &str) -> Exit {
    if server.answers.json { emit_json(object) } else { emit(text.as_bytes()) }
}

fn fail(server: &ServerArgs, error: &Error) -> Exit {
    let said = match error {
        Error::OutcomeUnknown { address, why } => {
            format!("the change may have been made, {address}: {why}; list the state before you repeat it")
        }
        error => output::sentence(error),
    };
    output::fail(error, &said, server.answers.json)
}

fn misused(why: &str) -> Exit {
    print_error(why);
    Exit::Usage
}

/// Parses the name of a user, a role or a token.
fn name_of(what: &'static str) -> impl Fn(&str) -> Result<String, String> + Clone {
    move |text| check_name(what, text).map(|()| text.to_string())
}

/// A cell of a table.
fn names_text(names: &[String]) -> String {
    let texts: Vec<String> = names.iter().map(|name| word_text(name.as_bytes())).collect();
    if texts.is_empty() { "-".to_string() } else { texts.join(",") }
}

fn word_text(word: &[u8]) -> String {
    raftkv_wire::key_text(word, Quotes::IfNeeded)
}

fn random<const BYTES: usize>() -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system has random numbers");
    bytes
}

/// Runs a `read` that only serves a warning about the following write. It gets half of the client's timeout, and the write gets the rest.
///
/// A failed read returns `None`, because the write's own answer says more. Only a failed login is an error, so that a wrong
/// password is not tried twice.
pub(crate) fn read_for_warning<T>(
    client: &mut Client,
    read: impl FnOnce(&mut Client) -> Result<T, Error>,
) -> Result<Option<T>, Error> {
    let (began, timeout) = (Instant::now(), client.settings().timeout);
    client.end_calls_by(began + timeout / 2);
    let answer = read(client);
    client.end_calls_by(began + timeout);
    match answer {
        Err(error) if error.is(ErrorCode::LoginFailed) => Err(error),
        answer => Ok(answer.ok()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use std::time::Duration;

    use raftkv_client::ClientSettings;

    use super::*;

    fn client(listener: &TcpListener, timeout: Duration) -> Client {
        let address = listener.local_addr().unwrap().to_string();
        Client::new(vec![address], ClientSettings { timeout, ..ClientSettings::default() })
    }

    #[test]
    fn only_a_failed_login_prevents_the_write() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = client(&listener, Duration::from_secs(3600));
        let mut fail =
            |code| read_for_warning::<()>(&mut client, |_| Err(Error::Refused(raftkv_api::Error::new(code, "no"))));
        for code in [ErrorCode::Busy, ErrorCode::RateLimited, ErrorCode::PermissionDenied] {
            assert!(matches!(fail(code), Ok(None)), "{code}");
        }
        assert!(fail(ErrorCode::LoginFailed).is_err());
    }

    #[test]
    fn a_call_ends_at_the_shared_deadline_although_its_own_timeout_is_long() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = client(&silent, Duration::from_secs(3600));
        client.end_calls_by(Instant::now() + Duration::from_millis(50));
        assert!(matches!(client.key_time_left("k"), Err(Error::Timeout { .. } | Error::Unreachable { .. })));
    }
}
