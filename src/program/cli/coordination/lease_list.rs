//! `raftkv lease list`: prints the leases page by page, so that their number does not matter for the memory.
//! The list may therefore lack a lease that begins or ends while the command runs.

use std::ops::ControlFlow;
use std::time::Duration;

use bytes::BytesMut;
use raftkv_api as api;
use raftkv_api::lease_list::{LeasePage, ListedLease};
use raftkv_api::{Instruction, InstructionResult, Outcome};
use raftkv_base::LeaseId;
use raftkv_client::{Client, Error};
use raftkv_wire::{Quotes, key_text};
use serde_json::json;

use crate::Exit;
use crate::arguments::client::ServerArgs;
use crate::output::readable::Style;
use crate::output::table::or_dash;
use crate::output::{self, emit, emit_part, placeholder};

pub fn run(server: &ServerArgs) -> Exit {
    let mut client = server.client();
    let json = server.answers.json;
    let style = Style::for_stdout();
    let mut next_after = Some(LeaseId(0));
    let mut is_empty = true;
    while let Some(after) = next_after {
        let page = match ask(&mut client, after) {
            Ok(page) => page,
            Err(error) => return output::fail(&error, &output::sentence(&error), json),
        };
        let mut out = BytesMut::new();
        if is_empty && !json && !page.leases.is_empty() {
            write_row(["LEASE", "TTL", "LEFT", "KEYS", "OWNER"].map(String::from), &mut out);
        }
        for lease in &page.leases {
            if json { write_object(lease, &mut out) } else { write_row(cells(lease, style), &mut out) }
        }
        if let ControlFlow::Break(exit) = emit_part(&out) {
            return exit;
        }
        is_empty &= page.leases.is_empty();
        next_after = page.next_after;
    }
    if is_empty && !json { emit(placeholder::for_stdout(placeholder::EMPTY).as_bytes()) } else { Exit::Done }
}

fn ask(client: &mut Client, after: LeaseId) -> Result<LeasePage, Error> {
    if let Outcome::Routine(result) = client.call(&Instruction::ListLeases { after }.into())?
        && let InstructionResult::LeasePage(page) = result.returned
    {
        return Ok(*page);
    }
    Err(Error::Refused(api::Error::unexpected_reply()))
}

fn cells(lease: &ListedLease, style: Style) -> [String; 5] {
    let [ttl, left] = [lease.ttl_ms, lease.left_ms].map(|ms| style.exact_duration(Duration::from_millis(ms)));
    let owner = lease.owner.as_ref().map(|name| key_text(name.as_bytes(), Quotes::IfNeeded));
    [lease.id.to_string(), ttl, left, lease.keys.to_string(), or_dash(owner)]
}

/// The widths are fixed, because the first page is printed before the others are known.
fn write_row([id, ttl, left, keys, owner]: [String; 5], out: &mut BytesMut) {
    out.extend_from_slice(format!("{id:<20}  {ttl:<11}  {left:<11}  {keys:<7}  {owner}\n").as_bytes());
}

/// The id is a string, because many parsers of JSON round large numbers.
fn write_object(ListedLease { id, ttl_ms, left_ms, keys, owner }: &ListedLease, out: &mut BytesMut) {
    let object = json!({ "lease": id.to_string(), "ttl_ms": ttl_ms, "left_ms": left_ms, "keys": keys, "owner": owner });
    output::line(out, &object);
}
