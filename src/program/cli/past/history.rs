//! `raftkv history`, and `HISTORY` at the prompt: the versions of one key.

use std::ffi::OsString;
use std::ops::ControlFlow;
use std::path::PathBuf;

use bytes::BytesMut;
use clap::Args;
use raftkv_api::Outcome;
use raftkv_api::past::{Author, KeyVersion, PagedVersions};
use raftkv_base::Revision;
use raftkv_client::{Client, Error};
use raftkv_json::version_json;

use super::{Failure, backup_history, key_without_backup, unexpected};
use crate::arguments::client::ServerArgs;
use crate::backup::key_args::KeyArgs;
use crate::keys::list::count_from_one;
use crate::keys::single::{bytes, format};
use crate::output::readable::precise_date;
use crate::output::table::or_dash;
use crate::output::{Format, emit_part, placeholder, print_error};
use crate::{Exit, output};

const HEADER: [&str; 3] = ["REVISION", "DATE (LOCAL TIME)", "USER"];

/// Shows who has changed a key, when, and to which value
#[derive(Args, Debug)]
#[command(after_help = "\
The newest version comes first. The history reaches one hour back by default: see raftkv manual keys#retention-and-compaction.

Examples:
  raftkv history config/mode
  raftkv history config/mode --limit 1 --json | jq -r .user
  raftkv history config/mode --from-backup /var/backups/changes")]
pub struct HistoryArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// The key
    key: OsString,
    /// At most this many versions [default: all]
    #[arg(long, value_name = "COUNT", value_parser = count_from_one, allow_negative_numbers = true)]
    limit: Option<usize>,
    /// Take the versions from this directory of raftkv backup --follow, and ask no cluster. KEY then includes the home
    /// of its user. A backup file has one version
    #[arg(long, value_name = "BACKUP")]
    from_backup: Option<PathBuf>,
    #[command(flatten)]
    keys: KeyArgs,
}

impl HistoryArgs {
    pub fn reads_backup(&self) -> bool {
        self.from_backup.is_some()
    }
}

pub fn run(args: HistoryArgs) -> Exit {
    let json = args.server.answers.json;
    match &args.from_backup {
        Some(path) => {
            let limit = args.limit.unwrap_or(usize::MAX);
            backup_history::print(path, &args.keys, args.key.as_encoded_bytes(), limit, format(&args.server))
                .unwrap_or_else(|refusal| Failure::from(refusal).report(json))
        }
        None if args.keys.is_given() => key_without_backup().report(json),
        None => print_from_cluster(args),
    }
}

fn print_from_cluster(args: HistoryArgs) -> Exit {
    let versions = PagedVersions { key: bytes(args.key), until: None, left: args.limit };
    let mut client = args.server.client();
    let mut listing = VersionListing::with_table(versions, VersionTable::new(format(&args.server)));
    while let Some(page) = listing.next_page(&mut client) {
        match page.map(|lines| emit_part(&lines)) {
            Ok(ControlFlow::Continue(())) => {}
            Ok(ControlFlow::Break(exit)) => return exit,
            Err(error) => return Failure::from(error).report(args.server.answers.json),
        }
    }
    let reaches_start = listing.versions.until.is_none() && listing.oldest > Revision::ZERO;
    if reaches_start && listing.is_empty {
        print_error(&format!(
            "this key has not changed since revision {}, where the history begins; raftkv diff shows the changes below a prefix",
            listing.oldest
        ));
    } else if reaches_start {
        print_error(&format!("the history begins after revision {}; earlier changes are gone", listing.oldest));
    } else if listing.is_empty && !args.server.answers.json {
        print_error(
            "history takes one exact key, which includes the home of its user unless you log in as that user; raftkv diff \
             shows the changes below a prefix",
        );
    }
    listing.explain_unknown_authors();
    Exit::Done
}

/// Reads the versions page by page, and formats them.
pub struct VersionListing {
    versions: PagedVersions,
    table: VersionTable,
    /// The first revision of the history.
    oldest: Revision,
    has_unknown_author: bool,
    /// No page has had a version.
    is_empty: bool,
}

impl VersionListing {
    /// Call this after the last page.
    pub fn explain_unknown_authors(&self) {
        if self.has_unknown_author {
            print_error(
                "the history no longer has each author; raftkv history --from-backup DIR finds older changes in a \
                 continuous backup",
            );
        }
    }

    /// A listing for `raftkv client`, which prints an answer for each line.
    pub fn new(versions: PagedVersions, format: Format) -> VersionListing {
        let table = VersionTable { placeholder: placeholder::EMPTY, ..VersionTable::new(format) };
        VersionListing::with_table(versions, table)
    }

    fn with_table(versions: PagedVersions, table: VersionTable) -> VersionListing {
        VersionListing { versions, table, oldest: Revision::ZERO, has_unknown_author: false, is_empty: true }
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
            self.has_unknown_author |= versions.iter().any(|version| version.author == Author::Unknown);
            Ok(self.table.lines(versions))
        })
    }
}

/// Formats versions in several parts, as one table or as JSON.
pub(super) struct VersionTable {
    format: Format,
    /// The widths of the first columns.
    widths: [usize; 3],
    has_header: bool,
    /// The text of a table without versions.
    placeholder: &'static str,
}

impl VersionTable {
    pub fn new(format: Format) -> VersionTable {
        let placeholder = placeholder::for_stdout(placeholder::EMPTY);
        VersionTable { format, widths: HEADER.map(str::len), has_header: false, placeholder }
    }

    /// Widens the columns for these versions.
    pub fn fit<'a>(&mut self, versions: impl IntoIterator<Item = &'a KeyVersion>) {
        for version in versions {
            for (width, cell) in self.widths.iter_mut().zip(cells(version)) {
                *width = cell.chars().count().max(*width);
            }
        }
    }

    pub fn lines(&mut self, versions: &[KeyVersion]) -> BytesMut {
        if self.format == Format::Json {
            return objects(versions);
        }
        if !self.has_header && versions.is_empty() {
            return self.placeholder.into();
        }
        self.fit(versions);
        let mut out = BytesMut::new();
        if !self.has_header {
            self.write_cells(HEADER.map(String::from), &mut out);
            out.extend_from_slice(b"CHANGE\n");
            self.has_header = true;
        }
        for version in versions {
            self.write_cells(cells(version), &mut out);
            raftkv_wire::write_version_change(version, &mut out);
            out.extend_from_slice(b"\n");
        }
        out
    }

    fn write_cells(&self, cells: [String; 3], out: &mut BytesMut) {
        for (cell, width) in cells.into_iter().zip(self.widths) {
            out.extend_from_slice(format!("{cell:<width$}  ").as_bytes());
        }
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
