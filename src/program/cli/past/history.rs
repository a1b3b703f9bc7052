//! `raftkv history`, and `HISTORY` at the prompt: the versions of one key.

use std::ffi::OsString;
use std::ops::ControlFlow;

use bytes::BytesMut;
use clap::Args;
use raftkv_api::Outcome;
use raftkv_api::past::{KeyVersion, PagedVersions};
use raftkv_base::Revision;
use raftkv_client::{Client, Error};
use raftkv_json::version_json;

use super::{Failure, unexpected};
use crate::arguments::client::ServerArgs;
use crate::keys::list::count_from_one;
use crate::keys::single::{bytes, format};
use crate::output::readable::precise_date;
use crate::output::table::or_dash;
use crate::output::{Format, complain, emit_part};
use crate::{Exit, output};

const HEADER: [&str; 3] = ["REVISION", "DATE (LOCAL TIME)", "USER"];

/// Shows who has changed a key, when, and to which value
#[derive(Args, Debug)]
#[command(after_help = "\
The newest version comes first. The history reaches one hour back by default: see raftkv manual history.

Examples:
  raftkv history config/mode
  raftkv history config/mode --limit 1 --json | jq -r .user")]
pub struct HistoryArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// The key
    key: OsString,
    /// At most this many versions [default: all]
    #[arg(long, value_name = "COUNT", value_parser = count_from_one, allow_negative_numbers = true)]
    limit: Option<usize>,
}

pub fn run(args: HistoryArgs) -> Exit {
    let versions = PagedVersions { key: bytes(args.key), until: None, left: args.limit };
    let (mut client, mut listing) = (args.server.client(), VersionListing::new(versions, format(&args.server)));
    while let Some(page) = listing.next_page(&mut client) {
        match page.map(|lines| emit_part(&lines)) {
            Ok(ControlFlow::Continue(())) => {}
            Ok(ControlFlow::Break(exit)) => return exit,
            Err(error) => return Failure::from(error).report(args.server.answers.json),
        }
    }
    let reaches_start = listing.versions.until.is_none() && listing.oldest > Revision::ZERO;
    if listing.is_empty && listing.format != Format::Json {
        complain(
            "history takes one exact key, which includes the home of its user unless you log in as that user; raftkv diff \
             shows the changes below a prefix",
        );
    }
    if reaches_start && listing.is_empty {
        complain(&format!("this key has not changed since revision {}, where the history begins", listing.oldest));
    } else if reaches_start {
        complain(&format!("the history begins after revision {}; earlier changes are gone", listing.oldest));
    }
    Exit::Done
}

/// Reads the versions page by page, and formats them.
pub struct VersionListing {
    versions: PagedVersions,
    format: Format,
    /// The first revision of the history.
    oldest: Revision,
    /// The widths of the first columns. `None` before the first page.
    widths: Option<[usize; 3]>,
    /// No page has had a version.
    is_empty: bool,
}

impl VersionListing {
    pub fn new(versions: PagedVersions, format: Format) -> VersionListing {
        VersionListing { versions, format, oldest: Revision::ZERO, widths: None, is_empty: true }
    }

    /// The lines of the next page. `None` after the last page.
    pub fn next_page(&mut self, client: &mut Client) -> Option<Result<BytesMut, Error>> {
        (!self.versions.is_complete()).then(|| {
            let outcome = client.call(&self.versions.request())?;
            let (Outcome::Routine(result), Some(versions)) = (&outcome, self.versions.advance(&outcome)) else {
                return Err(unexpected());
            };
            self.oldest = result.oldest;
            self.is_empty &= versions.is_empty();
            Ok(if self.format == Format::Json { objects(versions) } else { self.rows(versions) })
        })
    }

    fn rows(&mut self, versions: &[KeyVersion]) -> BytesMut {
        let (mut out, is_first) = (BytesMut::new(), self.widths.is_none());
        if is_first && versions.is_empty() {
            return "(empty)\n".into();
        }
        let rows: Vec<[String; 3]> = versions.iter().map(cells).collect();
        let before = self.widths.unwrap_or(HEADER.map(str::len));
        let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).fold(before[column], usize::max);
        let widths = *self.widths.insert(std::array::from_fn(width));
        let pad = |cells: [&str; 3], out: &mut BytesMut| {
            cells
                .into_iter()
                .zip(widths)
                .for_each(|(cell, width)| out.extend_from_slice(format!("{cell:<width$}  ").as_bytes()));
        };
        if is_first {
            pad(HEADER, &mut out);
            out.extend_from_slice(b"CHANGE\n");
        }
        for (row, version) in rows.iter().zip(versions) {
            pad(row.each_ref().map(String::as_str), &mut out);
            raftkv_wire::write_version_change(version, &mut out);
            out.extend_from_slice(b"\n");
        }
        out
    }
}

fn cells(version: &KeyVersion) -> [String; 3] {
    [
        version.revision.to_string(),
        or_dash(version.date_ms.map(precise_date)),
        raftkv_wire::author_text(&version.author),
    ]
}

fn objects(versions: &[KeyVersion]) -> BytesMut {
    let mut out = BytesMut::new();
    versions.iter().for_each(|version| output::line(&mut out, &version_json(version)));
    out
}
