//! `raftkv list`: prints the keys of a range, their values, or their number.

use std::ffi::OsString;
use std::ops::ControlFlow;

use clap::Args;
use raftkv_api::{Order, Outcome, PagedScan, ScanContent};
use raftkv_base::Revision;
use raftkv_client::{Error, Page, Pages};
use raftkv_wire::Selection;

use super::single::{bytes, failed, format};
use super::trace::TraceArgs;
use crate::arguments::client::{PrefixFlag, ReadArgs, ServerArgs};
use crate::arguments::pasted::warn_about_pattern;
use crate::output::{Format, emit_part, placeholder, print_error, results};
use crate::{Exit, output};

/// Most pages that wait for the output. They hold about four million keys.
const PAGES_AHEAD_MAX: usize = 4096;

/// Prints keys in order, each on its own line. Without keys, it prints (empty) to a terminal, and nothing into a pipe
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv list user/ --limit 10
  raftkv list user/ --values --revision 12    keys and values as they were at revision 12
  raftkv list --null user/ | xargs -0 -n1 raftkv delete --
  raftkv list --json | jq -r '.keys[]'        prints one object for each page of up to 1,000 keys")]
pub struct ListArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    trace: TraceArgs,
    #[command(flatten)]
    read: ReadArgs,
    /// Print the bytes of the keys without quotes, and nothing if there are no keys. The output of --trace then goes to
    /// standard error
    #[arg(long, conflicts_with = "json")]
    raw: bool,
    /// Like --raw, but end each key with a zero byte instead of a newline. Use this in scripts, because keys may
    /// contain newlines
    #[arg(short = '0', long, conflicts_with = "json")]
    null: bool,
    /// If there are no keys, print nothing (also with --json) and exit with status 5
    #[arg(short = 'e', long)]
    exit_status: bool,
    /// Only keys that start with this prefix [default: all]
    #[arg(default_value = "", hide_default_value = true)]
    prefix: OsString,
    #[command(flatten)]
    _prefix_flag: PrefixFlag,
    /// Only keys that come after this one in the order of the list [default: all]
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    after: Option<OsString>,
    /// Only this key and those after it in the order of the list [default: all]
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    from: Option<OsString>,
    /// Only keys that come before this one in the order of the list [default: all]
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    before: Option<OsString>,
    /// Begin with the greatest key
    #[arg(long)]
    reverse: bool,
    /// Print each key with a space and its value. With --null, a zero byte follows each key and each value
    #[arg(long)]
    values: bool,
    /// Print only the number of keys
    #[arg(long, conflicts_with_all = ["values", "raw", "null"])]
    count: bool,
    /// List the keys as they were at this revision [default: the current keys]
    #[arg(long, value_name = "REVISION", allow_negative_numbers = true)]
    revision: Option<u64>,
    /// At most this many keys [default: all]
    #[arg(long, value_name = "COUNT", value_parser = count_from_one, allow_negative_numbers = true)]
    limit: Option<usize>,
}

/// Refuses 0, as the line protocol does, because 0 means "no limit" in a request.
pub fn count_from_one(text: &str) -> Result<usize, String> {
    text.parse().ok().filter(|count| *count > 0).ok_or_else(|| "use a whole number, 1 or more".to_string())
}

pub fn run(args: ListArgs) -> Exit {
    let mut printer = PagePrinter {
        format: if args.raw || args.null { Format::Raw } else { format(&args.server) },
        end: if args.null { 0 } else { b'\n' },
        hides_nothing_found: args.exit_status,
        has_found: false,
        is_ambiguous: false,
    };
    let content = match (args.values, args.count) {
        (true, _) => ScanContent::Pairs,
        (_, true) => ScanContent::Count,
        _ => ScanContent::Keys,
    };
    let [from, after, before] = [args.from, args.after, args.before].map(|key| key.map(bytes));
    let order = if args.reverse { Order::Descending } else { Order::Ascending };
    let selection = Selection { prefix: bytes(args.prefix), from, after, before, limit: args.limit, order };
    let revision = args.revision.map(Revision);
    let prefix = selection.prefix.clone();
    args.trace.run(args.server.reader(args.read), printer.format, |client| {
        let printed = if selection.is_plain(content, revision) {
            print_keys(client.list_all(selection.prefix, selection.after, selection.limit), &mut printer)
        } else {
            let scan = PagedScan { scan: selection.scan(content), revision };
            results::print_scan(client, scan, |page| printer.print(page))
        };
        printed.break_value().unwrap_or_else(|| printer.finish(content, &prefix))
    })
}

/// Reads ahead of the output. Otherwise the history could drop the listing's revision while a slow reader, such as `xargs`,
/// works on the first keys.
fn print_keys(mut pages: Pages<'_>, printer: &mut PagePrinter) -> ControlFlow<Exit> {
    let (to_printer, read_pages) = crossbeam_channel::bounded(PAGES_AHEAD_MAX);
    std::thread::scope(|scope| {
        scope.spawn(move || pages.try_for_each(|page| to_printer.send(page).ok()));
        let outcome = |Page { revision, keys, more }| Outcome::Keys { revision, keys, more };
        read_pages.into_iter().try_for_each(|page| printer.print(page.map(outcome)))
    })
}

struct PagePrinter {
    format: Format,
    /// The byte after each key or pair of raw output.
    end: u8,
    hides_nothing_found: bool,
    has_found: bool,
    /// A key or value of raw output contains its separator.
    is_ambiguous: bool,
}

impl PagePrinter {
    fn print(&mut self, page: Result<Outcome, Error>) -> ControlFlow<Exit> {
        let outcome = match page {
            Ok(outcome) => outcome,
            Err(error) => return ControlFlow::Break(failed(&error, self.format)),
        };
        let has_keys = matches!(&outcome, Outcome::Keys { keys, .. } if !keys.is_empty())
            || matches!(&outcome, Outcome::Scanned { page, .. } if page.count > 0);
        if !has_keys && (self.has_found || self.hides_nothing_found) {
            return ControlFlow::Continue(());
        }
        self.has_found |= has_keys;
        let end = self.end;
        emit_part(&match (self.format, outcome) {
            (Format::Raw, Outcome::Keys { keys, .. }) => {
                self.is_ambiguous |= keys.iter().any(|key| key.contains(&end));
                output::raw_keys(&keys, end)
            }
            (Format::Raw, Outcome::Scanned { page, .. }) => {
                let between = if end == b'\n' && page.content == ScanContent::Pairs { b' ' } else { end };
                let is_split =
                    |key: &[u8], value: &[u8]| key.contains(&between) || key.contains(&end) || value.contains(&end);
                self.is_ambiguous |= page.pairs.iter().any(|(key, found)| is_split(key, &found.value));
                results::raw_page(&page, between, end)
            }
            (format, outcome) => placeholder::single_outcome(outcome, format),
        })
    }

    fn finish(&self, content: ScanContent, prefix: &[u8]) -> Exit {
        if !self.has_found {
            warn_about_pattern(prefix);
        }
        if self.is_ambiguous {
            let (all, each) = if content == ScanContent::Pairs { ("keys or values", "one") } else { ("keys", "key") };
            let way_out = match self.end {
                0 => "--json tells them apart".to_string(),
                _ => format!("--null ends each {each} with a zero byte instead"),
            };
            print_error(&format!("some {all} contain the byte that also marks the end of each {each}; {way_out}"));
        }
        if self.hides_nothing_found && !self.has_found { Exit::Absent } else { Exit::Done }
    }
}
