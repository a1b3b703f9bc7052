//! The commands about users and permissions. Each sends one change or one query, as a routine.
//!
//! | file | content |
//! |---|---|
//! | `user`, `role`, `quota`, `auth`, `redis` | the commands with these names |
//! | `new_password` | reads and hashes a new password, so that it never leaves this process |
//! | `own` | finds the command's own user |
//! | `advisory_read` | a read that only serves a warning about the following write |
//! | `key_args` | the options that name the keys of a rule |

pub(crate) mod advisory_read;
pub(crate) mod auth;
mod key_args;
mod new_password;
pub(crate) mod own;
pub(crate) mod quota;
pub(crate) mod redis;
pub(crate) mod role;
pub(crate) mod user;

use raftkv_api as api;
use raftkv_api::access::{AccessChange, AccessQuery, AccessReport, check_name};
use raftkv_api::{ErrorCode, Instruction, InstructionResult, Outcome, Request};
use raftkv_client::{Client, Error};
use raftkv_wire::Quotes;
use serde_json::{Value, json};

use crate::Exit;
use crate::arguments::client::ServerArgs;
use crate::output::{self, complain, emit, emit_json};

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
        error if output::is_from_older_node(error) => {
            "the nodes run an older version of raftkv, which has no users; update all of them".to_string()
        }
        Error::OutcomeUnknown { address, why } => {
            format!("the change may have been made, {address}: {why}; list the state before you repeat it")
        }
        error => output::sentence(error),
    };
    output::fail(error, &said, server.answers.json)
}

fn misused(why: &str) -> Exit {
    complain(why);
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
