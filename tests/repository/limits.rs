//! Generates the figures in the tables of the manual's pages of limits.
//!
//! A cell that ends with a comment such as `<!--KEY_BYTES_MAX-->` gets that constant's value. All other text of the pages is free.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv::api::access::limits as access;
use raftkv::base::limits;

use crate::generated_code::assert_checked_in;

const PAGES: [&str; 3] = ["src/manual/limits.md", "src/manual/protocols.md", "src/manual/sizing.md"];
const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;
const DAY_S: u64 = 24 * 60 * 60;

/// A constant whose name tells its unit.
trait Limit {
    fn text(self, name: &str) -> String;
}

impl Limit for u64 {
    fn text(self, name: &str) -> String {
        if name.contains("_BYTES") {
            bytes(self)
        } else if name.ends_with("_PERCENT") {
            format!("{self} %")
        } else {
            count(self)
        }
    }
}

impl Limit for u32 {
    fn text(self, name: &str) -> String {
        u64::from(self).text(name)
    }
}

impl Limit for usize {
    fn text(self, name: &str) -> String {
        (self as u64).text(name)
    }
}

impl Limit for Duration {
    fn text(self, _: &str) -> String {
        if self.subsec_millis() > 0 {
            format!("{} ms", self.as_millis())
        } else if self.as_secs().is_multiple_of(DAY_S) {
            format!("{} days", count(self.as_secs() / DAY_S))
        } else {
            format!("{} s", count(self.as_secs()))
        }
    }
}

/// Rounds down, so that the stated size is always allowed.
fn bytes(size: u64) -> String {
    if size.is_multiple_of(MIB / 2) {
        format!("{} MiB", size as f64 / MIB as f64)
    } else if size >= KIB {
        format!("{} KiB", count(size / KIB))
    } else {
        format!("{size} bytes")
    }
}

fn count(number: u64) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", count(number / 1000), number % 1000),
    }
}

/// The constants that the page must name, with their figures.
fn figures() -> BTreeMap<&'static str, String> {
    use raftkv::api;

    macro_rules! figures {
        ($($module:ident { $($name:ident)* })*) => {
            BTreeMap::from([$($((stringify!($name), $module::$name.text(stringify!($name))),)*)*])
        };
    }
    figures! {
        limits {
            BUFFERED_BYTES_MAX CERTIFICATE_WARNING CLUSTER_MEMBERS_MAX CLUSTER_NAME_BYTES_MAX COMPARED_KEYS_MAX
            CONNECTIONS_MAX CONNECTION_BUFFERED_BYTES_MAX CONNECTION_REQUESTS_MAX DATA_WARNING_PERCENT
            DISK_LOW_WATER_BYTES FRAME_BYTES_MAX FRAME_DEADLINE GATEWAY_OPERATIONS_MAX GRPC_STREAMS_MAX HISTORY_AGE
            HISTORY_BYTES HTTP_BODY_BYTES_MAX HTTP_CONNECTIONS_MAX HTTP_DEADLINE HTTP_HEAD_BYTES_MAX HTTP_IDLE_DEADLINE
            HTTP_JSON_MARKS_MAX IMAGES_MAX KEY_BYTES_MAX LEADER_AWAITED_MAX LINE_BYTES_MAX LISTING_RESTARTS_MAX
            LOCK_NAME_BYTES_MAX MEMORY_FULL_PERCENT MEMORY_SHORT_PERCENT POLL_WAIT_MAX REQUESTS_MAX REQUEST_TIMEOUT
            RESP_COMMAND_BYTES_MAX RESP_SCAN_KEYS_MAX RESP_SCRIPTS_BYTES_MAX RESP_WORDS_MAX RESULT_KEYS_MAX
            RETIRED_IDS_MAX ROUTINE_ANSWER_BYTES_MAX ROUTINE_PARTS_MAX ROUTINE_STORED_BYTES_MAX SEGMENT_BYTES
            SESSIONS_BYTES_MAX SESSIONS_MAX SESSION_BYTES_MAX SESSION_RESULTS_MAX TLS_RECHECK_INTERVAL
            TRANSACTION_ANSWER_BYTES_MAX TRANSACTION_BYTES_MAX TRANSACTION_KEYS_MAX TRANSACTION_REPLACED_BYTES_MAX
            TTL_MAX TTL_MIN UNAUTHENTICATED_DEADLINE VALUE_BYTES_MAX WATCH_SETS_BYTES_MAX WATCH_SETS_BYTES_MIN
            WATCH_SET_WATCHES_MAX WRITES_BYTES_MAX WRITES_MAX WRITE_DEADLINE
        }
        access {
            USERS_MAX ROLES_MAX QUOTAS_MAX ACCESS_BYTES_MAX NAME_BYTES_MAX PASSWORD_BYTES_MAX HOME_BYTES_MAX
            USER_ROLES_MAX USER_TOKENS_MAX ROLE_RULES_MAX ROLE_BYTES_MAX
        }
        api { SLOW_REQUESTS_MAX }
        raftkv_http2 { FIELD_BYTES_MAX }
    }
}

/// Returns other lines unchanged.
fn fill_row(line: &str, figures: &BTreeMap<&str, String>) -> String {
    let Some((before_comment, comment)) = line.split_once("<!--") else { return line.to_string() };
    let (earlier_cells, _) = before_comment.rsplit_once('|').expect("the comment is in a cell");
    let (name, _) = comment.split_once("-->").expect("the comment ends");
    let figure = figures.get(name).unwrap_or_else(|| panic!("add {name} to {}", file!()));
    format!("{earlier_cells}| {figure}<!--{comment}")
}

#[test]
fn the_tables_of_limits_have_the_values_of_the_constants() {
    let pages = PAGES.map(|path| std::fs::read_to_string(path).unwrap());
    let figures = figures();
    for name in figures.keys() {
        assert!(pages.iter().any(|page| page.contains(&format!("<!--{name}-->"))), "{PAGES:?} have no row for {name}");
    }
    for (path, page) in PAGES.into_iter().zip(pages) {
        let filled: String = page.lines().map(|line| fill_row(line, &figures) + "\n").collect();
        assert_checked_in(path, filled.as_bytes());
    }
}

#[test]
fn a_row_keeps_its_words_and_gets_its_figures() {
    let filled = fill_row("| any words | 1<!--KEY_BYTES_MAX--> | others |", &figures());
    assert_eq!(filled, "| any words | 4 KiB<!--KEY_BYTES_MAX--> | others |");
}

#[test]
fn the_limits_in_sentences_have_the_values_of_the_constants() {
    // With 1 MiB for the small files.
    let new_node = limits::DISK_LOW_WATER_BYTES + (1 + limits::SEGMENTS_READY as u64) * limits::SEGMENT_BYTES + MIB;
    for (name, figure) in [
        ("backups", count(limits::RESTORE_REVISION_GAP)),
        ("formats", bytes(limits::SEGMENT_BYTES)),
        ("sizing", bytes(new_node)),
        ("limits", format!("{} %", limits::DATA_MEMORY_PERCENT)),
        ("limits", format!("{} % of the memory", limits::SMALL_DATA_MEMORY_PERCENT)),
        ("limits", format!("minus {}", bytes(limits::MEMORY_RESERVE_BYTES))),
        ("limits", format!("{} % of the data limit", limits::HISTORY_DATA_PERCENT)),
        ("limits", format!("each {} keys", count(limits::EXPIRED_KEYS_MAX as u64))),
        ("sizing", bytes(limits::EXPIRY_OVERHEAD_BYTES as u64)),
    ] {
        let page = std::fs::read_to_string(format!("src/manual/{name}.md")).unwrap();
        assert!(page.replace('\n', " ").contains(&figure), "{name}.md lacks {figure}");
    }
}
