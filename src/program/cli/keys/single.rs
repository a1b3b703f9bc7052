//! `put`, `get`, `delete`, `add` and `session`: one request, for scripts.

use std::cell::Cell;
use std::ffi::OsString;
use std::io::Read;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use raftkv_api as api;
use raftkv_api::{Action, ActionResult, ErrorCode, Lifetime, Outcome, Request};
use raftkv_base::limits::{TTL_MAX, TTL_MIN, VALUE_BYTES_MAX};
use raftkv_base::{LeaseId, Revision};
use raftkv_client::{Client, Error};
use raftkv_wire::LineForm;

use super::deleted_range::DeletedRange;
use super::lost_expiry;
use super::trace::TraceArgs;
use super::write_args::{ConditionArgs, OnceArgs};
use crate::arguments::client::{ReadArgs, ServerArgs, lease_id, time_within};
use crate::input::typed_lines::{Discard, TypedLines};
use crate::output::values::Values;
use crate::output::{Format, emit, placeholder, print_error, results};
use crate::{Exit, output};

/// Stores a value under a key
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv put greeting 'hello world'
  raftkv put --if-absent owner me             exits with status 6 if the key exists
  raftkv put --ttl 30s code 4711              the key disappears after 30 seconds
  raftkv put picture - < picture.png          reads the value from standard input
  raftkv put --server a:5001,b:5001 -- -k -v  stores the value -v under the key -k, because no word after -- is an option")]
pub struct PutArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    trace: TraceArgs,
    #[command(flatten)]
    conditions: ConditionArgs,
    #[command(flatten)]
    once: OnceArgs,
    /// Delete the key after this time, for example 500ms, 30s, 5m, 2h or 7d [default: never]
    #[arg(long, value_name = "TIME", value_parser = time_within(TTL_MIN..=TTL_MAX), allow_hyphen_values = true)]
    ttl: Option<Duration>,
    /// Delete the key when this lease ends. raftkv lease grant prints an id [default: none]
    #[arg(long, value_name = "ID", value_parser = lease_id, conflicts_with = "ttl")]
    lease: Option<LeaseId>,
    /// The key: any bytes, at most 4 KiB
    #[arg(allow_negative_numbers = true)]
    key: OsString,
    /// The value: any bytes, at most 1.5 MiB. `-` reads the value from standard input
    #[arg(allow_negative_numbers = true)]
    value: OsString,
}

/// Prints the value of a key. For an absent key, it prints (nil) to a terminal, and nothing into a pipe
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv get greeting
  raftkv get -e --raw picture > picture.png           with -e, scripts can tell an absent key from an empty value
  value=$(raftkv get -e greeting) || echo 'no greeting'
  raftkv get --json greeting | jq -r .value
  raftkv get --server b:5001 --read any greeting      node b answers, even if it does not lead")]
pub struct GetArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    trace: TraceArgs,
    #[command(flatten)]
    read: ReadArgs,
    /// Print the value that the key had at this revision [default: the current value]
    #[arg(long, value_name = "REVISION", allow_negative_numbers = true)]
    revision: Option<u64>,
    /// Print the value's bytes and nothing else: no quotes, no line end, nothing for an absent key. The output of
    /// --trace then goes to standard error
    #[arg(long, conflicts_with = "json")]
    raw: bool,
    /// If the key is absent, print nothing (also with --json) and exit with status 5
    #[arg(short = 'e', long)]
    exit_status: bool,
    /// The key: any bytes, at most 4 KiB
    #[arg(allow_negative_numbers = true)]
    key: OsString,
}

/// Removes a key, or all keys of a prefix or range. For one key, it prints OK if the key existed
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  raftkv delete greeting\n  raftkv delete -e greeting || echo 'there was none'\n  raftkv delete --prefix user/"
)]
pub struct DeleteArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    trace: TraceArgs,
    #[command(flatten)]
    conditions: ConditionArgs,
    #[command(flatten)]
    once: OnceArgs,
    /// Remove all keys that start with KEY, in one step, and print their number
    #[arg(long, conflicts_with_all = ["ConditionArgs", "before"])]
    prefix: bool,
    /// Remove all keys from KEY up to, but without, this key, in one step, and print their number
    #[arg(long, value_name = "END", conflicts_with = "ConditionArgs", allow_negative_numbers = true)]
    before: Option<OsString>,
    /// If the key was absent, print nothing (also with --json) and exit with status 5
    #[arg(short = 'e', long)]
    exit_status: bool,
    /// The key: any bytes, at most 4 KiB
    #[arg(allow_negative_numbers = true)]
    key: OsString,
}

/// Adds a number to the decimal value of a key, and prints the sum. An absent key counts as 0
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  raftkv add visits 1\n  raftkv add --if-exists stock/apples -3")]
pub struct CounterArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    trace: TraceArgs,
    #[command(flatten)]
    conditions: ConditionArgs,
    #[command(flatten)]
    once: OnceArgs,
    /// The key: any bytes, at most 4 KiB
    #[arg(allow_negative_numbers = true)]
    key: OsString,
    /// A whole number of 64 bits, with or without a sign
    #[arg(allow_negative_numbers = true)]
    amount: i64,
}

/// Prints the id of a new session, for writes with --once
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  id=$(raftkv session)
  raftkv add --once $id:1 visits 1            adds 1 once, however often this command runs")]
pub struct SessionArgs {
    #[command(flatten)]
    server: ServerArgs,
}

pub fn put(args: PutArgs) -> Exit {
    let lifetime = args.ttl.map(Lifetime::Ttl).or(args.lease.map(Lifetime::Lease));
    let key = bytes(args.key);
    let format = format(&args.server);
    let value = match read_value(args.value) {
        Ok(value) => value,
        Err(error) => return failed(&error, format),
    };
    let mut client = args.server.client();
    let warning = match lost_expiry::warning_for_put(&mut client, &key, lifetime) {
        Ok(warning) => warning,
        Err(error) => return failed(&error, format),
    };
    let request = args.once.number(Action::put_for(key, value, lifetime).into_request(args.conditions.expected()));
    let exit = args.trace.run(client, format, |client| send(client, &request, LineForm::Plain, format, |_| false));
    if let Some(warning) = warning.filter(|_| exit == Exit::Done) {
        print_error(&warning);
    }
    exit
}

pub fn delete(args: DeleteArgs) -> Exit {
    let key = bytes(args.key);
    let prefix = args.prefix.then(|| key.clone());
    let of_range = |range| Action::DeleteRange(range).into_request(Vec::new());
    let request = match args.before {
        Some(end) => raftkv_wire::range_to_delete(&key, &bytes(end)).map(of_range),
        None if args.prefix => raftkv_wire::prefix_to_delete(&key).map(of_range),
        None => Ok(Action::Delete { key }.into_request(args.conditions.expected())),
    };
    let request = request.map(|request| args.once.number(request)).map_err(Error::Refused);
    let is_absent = |outcome: &Outcome| args.exit_status && has_deleted_nothing(outcome);
    let (exit, deleted) = write_and_note_deletes(&args.server, args.trace, request, LineForm::Plain, is_absent);
    if let Some(deleted) = deleted {
        deleted.advise(&args.server.client(), prefix.as_deref());
    }
    exit
}

/// Like [`write()`], and also returns what the write's range deletes have deleted.
pub(super) fn write_and_note_deletes(
    server: &ServerArgs,
    trace: TraceArgs,
    request: Result<Request, Error>,
    form: LineForm,
    is_absent: impl Fn(&Outcome) -> bool,
) -> (Exit, Option<DeletedRange>) {
    let (sent, deleted) = (request.as_ref().ok().cloned(), Cell::new(None));
    let exit = write(server, trace, request, form, |outcome| {
        deleted.set(sent.as_ref().and_then(|request| DeletedRange::new(request, outcome)));
        is_absent(outcome)
    });
    (exit, deleted.into_inner())
}

fn has_deleted_nothing(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Deleted { existed: false, .. })
        || matches!(
            outcome.only_result(),
            Some(ActionResult::Deleted { existed: false } | ActionResult::DeletedRange { count: 0 })
        )
}

pub fn add(args: CounterArgs) -> Exit {
    let request = Action::add(bytes(args.key), args.amount).into_request(args.conditions.expected());
    write(&args.server, args.trace, Ok(args.once.number(request)), LineForm::Plain, |_| false)
}

pub fn session(args: &SessionArgs) -> Exit {
    write(&args.server, TraceArgs::default(), Ok(Request::OpenSession), LineForm::Plain, |_| false)
}

/// Sends a write, and prints its answer. An answer for which `is_absent` is true only sets the exit status.
pub fn write(
    server: &ServerArgs,
    trace: TraceArgs,
    request: Result<Request, Error>,
    form: LineForm,
    is_absent: impl Fn(&Outcome) -> bool,
) -> Exit {
    let format = format(server);
    let request = match request {
        Ok(request) => request,
        Err(error) => return failed(&error, format),
    };
    trace.run(server.client(), format, |client| send(client, &request, form, format, is_absent))
}

fn send(
    client: &mut Client,
    request: &Request,
    form: LineForm,
    format: Format,
    is_absent: impl Fn(&Outcome) -> bool,
) -> Exit {
    match client.call(request) {
        Ok(outcome) if is_absent(&outcome) => Exit::Absent,
        Ok(outcome) => print_written(request, outcome, form, format),
        Err(error) => failed(&error, format),
    }
}

fn print_written(request: &Request, outcome: Outcome, form: LineForm, format: Format) -> Exit {
    let unmet = results::why_unmet(request, &outcome, Values::in_messages());
    let answer = match (form, format) {
        (LineForm::Plain, Format::Text) => placeholder::single_outcome(outcome, format),
        _ => results::answer(request, outcome, form, format),
    };
    let exit = emit(&answer);
    match &unmet {
        Some(why) if format != Format::Json => print_error(why),
        None if exit != Exit::Done => print_error("the write has taken effect; only its answer could not be printed"),
        _ => {}
    }
    if unmet.is_some() { Exit::Unmet } else { exit }
}

pub fn get(args: GetArgs) -> Exit {
    let format = format(&args.server);
    let request = match args.revision {
        Some(revision) => Request::GetAt { key: bytes(args.key), revision: Revision(revision) },
        None => Request::Get { key: bytes(args.key), revision: None },
    };
    let print = |client: &mut Client| match client.call(&request) {
        Ok(Outcome::Value { found: None, .. }) if args.exit_status => Exit::Absent,
        Ok(Outcome::Value { found, .. }) if args.raw => {
            emit(&found.map_or_else(Bytes::new, |found| found.value.into()))
        }
        Ok(outcome) => emit(&placeholder::single_outcome(outcome, format)),
        Err(error) => failed(&error, format),
    };
    args.trace.run(args.server.reader(args.read), if args.raw { Format::Raw } else { format }, print)
}

/// Prints an error: as JSON to standard output, or as text to standard error.
pub fn failed(error: &Error, format: Format) -> Exit {
    match format {
        Format::Json => {
            emit(&output::failure(error, format));
        }
        Format::Text | Format::Raw => print_error(&format!("{}: {}", error.code(), output::sentence(error))),
    }
    Exit::from(error)
}

pub fn format(server: &ServerArgs) -> Format {
    if server.answers.json { Format::Json } else { Format::Text }
}

pub fn bytes(argument: OsString) -> Bytes {
    argument.into_vec().into()
}

/// Returns the argument, or reads standard input if it is `-`. Reads at most one byte more than a value may have, so
/// that a larger input does not fill the memory.
fn read_value(argument: OsString) -> Result<Bytes, Error> {
    if argument != "-" {
        return Ok(bytes(argument));
    }
    let refused = |code, message| Error::Refused(api::Error::new(code, message));
    let mut value = Vec::new();
    let mut bounded = TypedLines::new(std::io::stdin(), Discard::UntilEnd).take(VALUE_BYTES_MAX as u64 + 1);
    bounded
        .read_to_end(&mut value)
        .map_err(|error| refused(ErrorCode::BadArguments, format!("standard input can't be read: {error}")))?;
    if value.len() > VALUE_BYTES_MAX {
        let message =
            format!("standard input has more than {VALUE_BYTES_MAX} bytes, the limit of a value; store it in parts");
        return Err(refused(ErrorCode::ValueTooLarge, message));
    }
    Ok(value.into())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn no_option_of_put_becomes_a_part_of_the_value_of_a_line() {
        let program = crate::Arguments::command();
        for name in program.find_subcommand("put").unwrap().get_arguments().filter_map(clap::Arg::get_long) {
            assert!(raftkv_wire::check_options(format!("PUT k v --{name}").as_bytes()).is_err(), "{name}");
        }
    }
}
