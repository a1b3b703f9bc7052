//! The commands that look into the past, and bring it back.
//!
//! | file | content |
//! |---|---|
//! | `history`, `diff`, `revert` | the commands with these names |
//! | `backup_history` | `history --from-backup` |
//! | `comparison` | the keys that differ between an old state and the cluster |
//! | `lifetimes` | which keys with a TTL or lease a revert may change |
//! | `plan` | the file in which a revert saves its steps and its progress |
//! | `steps` | sends the steps of a revert, each under its condition |

mod backup_history;
mod comparison;
pub(crate) mod diff;
pub(crate) mod history;
mod lifetimes;
mod plan;
pub(crate) mod revert;
mod steps;

use std::ffi::OsString;

use raftkv_api as api;
use raftkv_api::past::{DifferencePage, PastAnswer, PastQuery};
use raftkv_api::{ErrorCode, Instruction, InstructionResult, KeyRange, Outcome, RoutineResult};
use raftkv_base::Revision;
use raftkv_client::{Client, Error};

use crate::failure::{Failure, run_interruptible};
use crate::keys::single::bytes;

pub(crate) fn unexpected() -> Error {
    Error::Refused(api::Error::unexpected_reply())
}

pub(crate) fn run(client: &mut Client, root: Instruction) -> Result<RoutineResult, Error> {
    let Outcome::Routine(result) = client.call(&root.into())? else { return Err(unexpected()) };
    Ok(*result)
}

fn query_past(client: &mut Client, query: PastQuery) -> Result<PastAnswer, Error> {
    query_past_with_revision(client, query).map(|(answer, _)| answer)
}

/// Also returns the store's present revision.
fn query_past_with_revision(client: &mut Client, query: PastQuery) -> Result<(PastAnswer, Revision), Error> {
    let result = run(client, query.into())?;
    let InstructionResult::Past(answer) = result.returned else { return Err(unexpected()) };
    Ok((*answer, result.revision))
}

/// The first page of the keys in `range`, as differences from an empty state.
pub(crate) fn present_keys(client: &mut Client, range: KeyRange) -> Result<DifferencePage, Error> {
    keys_at(client, range, None).map(|(page, _)| page)
}

/// Like [`present_keys`], but as of `revision`. Also returns the revision of the page.
pub(crate) fn keys_at(
    client: &mut Client,
    range: KeyRange,
    revision: Option<Revision>,
) -> Result<(DifferencePage, Revision), Error> {
    let (answer, present) =
        query_past_with_revision(client, PastQuery::Differences { range, from: None, to: revision })?;
    let PastAnswer::Differences(page) = answer else { return Err(unexpected()) };
    Ok((page, revision.unwrap_or(present)))
}

fn key_without_backup() -> Failure {
    Failure::usage("--passphrase, --passphrase-file and --key-file only decrypt the backup that --from-backup names")
}

/// The keys that the argument of `diff` or `revert` names.
fn named_keys(prefix: OsString, is_exact: bool) -> KeyRange {
    let prefix = bytes(prefix);
    if is_exact { KeyRange::key(&prefix) } else { KeyRange::prefix(&prefix) }
}

/// Adds the way out to the refusal of a revision that the history has dropped.
fn with_way_to_backups(error: Error) -> Failure {
    let is_too_old = error.is(ErrorCode::RevisionCompacted);
    let mut failure = Failure::from(error);
    if is_too_old {
        failure.message += "; --from-backup takes an older state from a backup";
    }
    failure
}
