//! Answers: writes a reply as lines of text. Pure. The protocol that calls this ends a listing; see [`write_reply`].

use std::fmt::Write as _;

use bytes::{BufMut, BytesMut};
use raftkv_api::views::{ActionResultView, OutcomeView};
use raftkv_api::{
    Change, Found, Latency, LeaseResult, Outcome, PageForm, Percentiles, Reply, ScanContent, ScanPage, ScrubStatus,
    Status, TimeLeft, TransactionResult, Written,
};
use raftkv_base::{brief, counted};

use super::timelines::timelines_text;
use raftkv_api::quoting::{sentence, write_key, write_value};

/// The form of a reply, which the command chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineForm {
    /// A transaction stands for a single command, and is answered in one line.
    Plain,
    /// The reply to `COMMIT`.
    Block,
    /// The reply to `STAT`.
    Stat,
}

/// Like [`write_reply`], in any form.
pub fn write_reply_as(form: LineForm, reply: &Reply, out: &mut BytesMut) {
    match (form, &reply.result) {
        (LineForm::Block, Ok(Outcome::Transaction(result))) => {
            out.put_slice(if result.is_committed() { b"committed\n" } else { b"unmet\n" });
            write_results(result, out);
            out.put_slice(b"END\n");
        }
        (LineForm::Stat, Ok(Outcome::Value { found: Some(found), .. })) => {
            let Found { create_revision, mod_revision, version, .. } = found;
            out.put_slice(
                format!("revision {mod_revision} version {version} created {create_revision} value ").as_bytes(),
            );
            write_reply(reply, out);
        }
        _ => write_reply(reply, out),
    }
}

/// Appends a reply: one line, or one line for each key. The caller ends a listing with `END` or with an error.
pub fn write_reply(reply: &Reply, out: &mut BytesMut) {
    match &reply.result {
        Ok(outcome) => write_outcome(outcome, out),
        Err(error) => {
            write_line(out, "ERR ", &error.to_string());
        }
    }
}

fn write_outcome(outcome: &Outcome, out: &mut BytesMut) {
    match outcome.view() {
        OutcomeView::Put { .. } | OutcomeView::Deleted { existed: true, .. } => out.put_slice(b"OK\n"),
        OutcomeView::Deleted { existed: false, .. } => write_found(None, out),
        OutcomeView::Value { found, .. } => write_found(found.as_ref().map(|found| &found.value[..]), out),
        OutcomeView::Writes { revision, written } => {
            for outcome in Written::each(written, *revision) {
                write_outcome(&outcome, out);
            }
        }
        OutcomeView::Keys { keys, .. } => {
            for key in keys {
                write_key(key, out);
                out.put_u8(b'\n');
            }
        }
        OutcomeView::Scanned { page, .. } => write_page(page, out),
        OutcomeView::Transaction(result) if result.is_committed() => write_results(result, out),
        OutcomeView::Transaction(_) => out.put_slice(b"(unmet)\n"),
        OutcomeView::Session { id, .. } => write_line(out, "", &id.to_string()),
        OutcomeView::Lease { result: LeaseResult::Granted(id), .. } => write_line(out, "", &id.to_string()),
        OutcomeView::Lease { .. } | OutcomeView::LoggedIn(_) => out.put_slice(b"OK\n"),
        OutcomeView::TimeLeft { left, .. } => write_line(out, "", &left.map_or("(nil)".to_string(), time_left_text)),
        OutcomeView::Changes { page, .. } => {
            page.write_as(PageForm::Lines, out, |out| page.changes.iter().for_each(|change| write_change(change, out)))
        }
        OutcomeView::Status(status) => write_status(status, out),
        OutcomeView::Latency(latency) => write_latency(latency, out),
        OutcomeView::Trace(timelines) => {
            out.put_slice(timelines_text(timelines).as_bytes());
            out.put_slice(b"END\n");
        }
        OutcomeView::Snapshot { revision, index, bytes, keys } => {
            let keys = counted(*keys, "key", "keys");
            write_line(out, "", &format!("snapshot after entry {index}, revision {revision}, {keys}, {bytes} bytes"));
        }
        // No line asks for these.
        OutcomeView::ImageChunk(_)
        | OutcomeView::Log(_)
        | OutcomeView::Load(_)
        | OutcomeView::WatchSet { .. }
        | OutcomeView::Storage(_)
        | OutcomeView::Report(_)
        | OutcomeView::Slow(_)
        | OutcomeView::Script(_)
        | OutcomeView::Hashed(_)
        | OutcomeView::Routine(_)
        | OutcomeView::WriteGroup(_)
        | OutcomeView::Members(_) => out.put_slice(b"OK\n"),
        OutcomeView::ChangeRefused(refused) => write_line(out, "ERR ", &refused.error.to_string()),
    }
}

/// Appends the reply to `GET`.
pub fn write_found(value: Option<&[u8]>, out: &mut BytesMut) {
    match value {
        Some(value) => write_value(value, out),
        None => out.extend_from_slice(b"(nil)"),
    }
    out.extend_from_slice(b"\n");
}

fn time_left_text(TimeLeft { time, lease, keys, .. }: TimeLeft) -> String {
    let lease = lease.map_or(String::new(), |id| format!(" lease {id} keys {keys}"));
    format!("{}ms{lease}", time.as_millis())
}

/// Appends `13 PUT key value` or `14 DELETE key`. A previous value comes first, as `13 WAS key value`.
pub fn write_change(Change { revision, key, current, previous, .. }: &Change, out: &mut BytesMut) {
    let mut line = |verb: &str, found: &Option<Found>| {
        write!(out, "{revision} {verb} ").expect("the buffer grows");
        write_key(key, out);
        if let Some(found) = found {
            out.put_u8(b' ');
            write_value(&found.value, out);
        }
        out.put_u8(b'\n');
    };
    if previous.is_some() {
        line("WAS", previous);
    }
    line(if current.is_some() { "PUT" } else { "DELETE" }, current);
}

/// Appends one line for each key, or the count.
fn write_page(page: &ScanPage, out: &mut BytesMut) {
    if page.content == ScanContent::Count {
        return write_line(out, "", &page.count.to_string());
    }
    for (key, found) in &page.pairs {
        write_key(key, out);
        if page.content == ScanContent::Pairs {
            out.put_u8(b' ');
            write_value(&found.value, out);
        }
        out.put_u8(b'\n');
    }
}

/// Appends exactly one line for each action. No such line is `END`.
fn write_results(transaction: &TransactionResult, out: &mut BytesMut) {
    for result in &transaction.results {
        match result.view() {
            ActionResultView::Put | ActionResultView::Deleted { existed: true } => out.put_slice(b"OK"),
            ActionResultView::Deleted { existed: false } | ActionResultView::Value(None) => out.put_slice(b"(nil)"),
            ActionResultView::Number(number) => out.put_slice(number.to_string().as_bytes()),
            ActionResultView::DeletedRange { count }
            | ActionResultView::Scanned(ScanPage { content: ScanContent::Count, count, .. }) => {
                out.put_slice(count.to_string().as_bytes());
            }
            ActionResultView::Value(Some(found)) if found.value == "END" => out.put_slice(b"\"END\""),
            ActionResultView::Value(Some(found)) => write_value(&found.value, out),
            ActionResultView::Scanned(page) => write_words(page, out),
        }
        out.put_u8(b'\n');
    }
}

/// Appends each key and each value of a page as one word.
fn write_words(page: &ScanPage, out: &mut BytesMut) {
    if page.pairs.is_empty() {
        out.put_slice(b"(empty)");
    }
    let words_of_pair = if page.content == ScanContent::Pairs { 2 } else { 1 };
    let words = page.pairs.iter().flat_map(|(key, found)| [&key[..], &found.value].into_iter().take(words_of_pair));
    for (at, word) in words.enumerate() {
        out.put_slice(if at == 0 { b"" } else { b" " });
        write_key(word, out);
    }
}

/// Appends one line. `text` may contain any characters.
fn write_line(out: &mut BytesMut, start: &str, text: &str) {
    out.put_slice(start.as_bytes());
    out.put_slice(sentence(text).as_bytes());
    out.put_u8(b'\n');
}

fn write_status(status: &Status, out: &mut BytesMut) {
    let leader = match &status.leader {
        Some(leader) => format!("{} {}", leader.id, leader.address),
        None => "none".to_string(),
    };
    for (name, value) in [
        ("id", status.id.to_string()),
        ("cluster", status.cluster.clone()),
        ("role", status.role.as_str().to_string()),
        ("term", status.term.to_string()),
        ("leader", leader),
        ("lease", if status.holds_lease { "held".to_string() } else { "none".to_string() }),
        ("commit", status.commit.to_string()),
        ("applied", status.applied.to_string()),
        ("last", status.last.to_string()),
        ("revision", status.revision.to_string()),
        ("keys", status.keys.to_string()),
        ("digest", format!("{:016x}", status.digest)),
        ("peers", peers_line(status)),
        ("health", if status.problems.is_empty() { "good".to_string() } else { status.problems.join("; ") }),
        ("scrub", scrub_line(&status.scrub)),
        ("version", status.version.clone()),
        ("uptime", format!("{} s", status.uptime.as_secs())),
    ] {
        write_line(out, name, &format!(": {value}"));
    }
    out.put_slice(b"END\n");
}

/// Appends two lines for each stage: the recent figures, and the figures since the start.
fn write_latency(latency: &Latency, out: &mut BytesMut) {
    write_line(out, "id", &format!(": {}", latency.id));
    for said in &latency.stages {
        let of = said.peer.map_or(String::new(), |peer| format!(" of node {peer}"));
        for (when, Percentiles { count, p50, p90, p99, p999, max }) in
            [("lately", &said.lately), ("total", &said.total)]
        {
            let [p50, p90, p99, p999, max] = [p50, p90, p99, p999, max].map(|length| brief(*length));
            let figures = format!("count {count}, p50 {p50}, p90 {p90}, p99 {p99}, p99.9 {p999}, max {max}");
            write_line(out, said.stage.name(), &format!("{of}, {when}: {figures}"));
        }
    }
    out.put_slice(b"END\n");
}

/// `2 passes, 0 places damaged`, and the position of the current pass.
fn scrub_line(ScrubStatus { passes, bytes_done, bytes_total, damaged }: &ScrubStatus) -> String {
    let under_way = match bytes_done == bytes_total {
        true => String::new(),
        false => format!(", reading byte {bytes_done} of {bytes_total}"),
    };
    let (passes, places) = (counted(*passes, "pass", "passes"), counted(*damaged, "place", "places"));
    format!("{passes}, {places} damaged{under_way}")
}

/// `2 host:port up matched 17, 3 host:port down (connection refused)`, or `none`.
fn peers_line(status: &Status) -> String {
    let mut line = String::new();
    for peer in &status.peers {
        let separator = if line.is_empty() { "" } else { ", " };
        let mut add = |text: std::fmt::Arguments<'_>| line.write_fmt(text).expect("a String takes all");
        add(format_args!("{separator}{} {}", peer.id, peer.address));
        match peer.down_because.as_str() {
            "" => add(format_args!(" up")),
            why => add(format_args!(" down ({why})")),
        }
        if let Some(matched) = peer.matched {
            add(format_args!(" matched {matched}"));
        }
        if !peer.counted {
            add(format_args!(" uncounted"));
        }
    }
    if line.is_empty() { "none".to_string() } else { line }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use raftkv_api::{Error, ErrorCode, Found, Leader, PeerStatus, StageLatency};
    use raftkv_base::{LogIndex, Random, Revision, Role, Stage, Term};

    use super::*;
    use crate::testing;
    use crate::testing::node;

    const REVISION: Revision = Revision(1);

    fn written(result: Result<Outcome, Error>) -> String {
        let mut out = BytesMut::new();
        write_reply(&Reply { result, leader: None }, &mut out);
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn replies_take_a_line_each() {
        let found = |value: &'static str| {
            let found = Found { value: value.into(), create_revision: REVISION, mod_revision: REVISION, version: 1 };
            Ok(Outcome::Value { revision: REVISION, found: Some(found) })
        };
        let keys = ["a", "END", "b c"].map(Bytes::from).to_vec();
        for (result, expected) in [
            (Ok(Outcome::Put { revision: REVISION }), "OK\n"),
            (Ok(Outcome::Deleted { revision: REVISION, existed: true }), "OK\n"),
            (Ok(Outcome::Deleted { revision: REVISION, existed: false }), "(nil)\n"),
            (Ok(Outcome::Value { revision: REVISION, found: None }), "(nil)\n"),
            (found("v w"), "v w\n"),
            (found(""), "\"\"\n"),
            (found("(nil)"), "\"(nil)\"\n"),
            (found("two\nlines"), "\"two\\nlines\"\n"),
            (Ok(Outcome::Keys { revision: REVISION, keys, more: false }), "a\n\"END\"\n\"b c\"\n"),
            (Ok(Outcome::Keys { revision: REVISION, keys: vec![], more: false }), ""),
            (Err(Error::new(ErrorCode::Busy, "wait\na bit")), "ERR busy wait a bit\n"),
        ] {
            assert_eq!(written(result), expected);
        }
    }

    #[test]
    fn a_status_is_names_and_values_and_an_end() {
        let peer = |id, down_because: &str, matched| PeerStatus {
            id: node(id),
            address: format!("host:{id}").into(),
            down_because: down_because.to_string(),
            matched,
            counted: id != 3,
        };
        let status = Status {
            id: node(1),
            cluster: "test\nOK".to_string(),
            role: Role::Leader,
            term: Term(4),
            leader: Some(Leader { id: node(1), address: "host:1".into() }),
            commit: LogIndex(9),
            applied: LogIndex(8),
            last: LogIndex(10),
            revision: Revision(7),
            keys: 2,
            digest: 0xab,
            peers: vec![peer(2, "", Some(LogIndex(9))), peer(3, "connection refused", None)],
            problems: vec!["this is wrong".to_string(), "and that".to_string()],
            scrub: ScrubStatus { passes: 2, bytes_done: 3, bytes_total: 9, damaged: 1 },
            version: "0.1.0".to_string(),
            uptime: Duration::from_millis(61_500),
            holds_lease: true,
        };
        let expected = "id: 1\ncluster: test OK\nrole: leader\nterm: 4\nleader: 1 host:1\nlease: held\ncommit: 9\napplied: 8\n\
            last: 10\nrevision: 7\nkeys: 2\ndigest: 00000000000000ab\npeers: 2 host:2 up matched 9, 3 host:3 down (connection refused) uncounted\n\
            health: this is wrong; and that\n\
            scrub: 2 passes, 1 place damaged, reading byte 3 of 9\nversion: 0.1.0\nuptime: 61 s\nEND\n";
        assert_eq!(written(Ok(Outcome::Status(Box::new(status)))), expected);
    }

    #[test]
    fn latencies_are_two_lines_a_stage_and_an_end() {
        let micros = Duration::from_micros;
        let lately =
            Percentiles { count: 2, p50: micros(5), p90: micros(6), p99: micros(7), p999: micros(8), max: micros(9) };
        let total = Percentiles { count: 3, max: Duration::from_millis(1500), ..lately };
        let said = |stage, peer| StageLatency { stage, peer, lately, total };
        let stages = vec![said(Stage::AppendToDurable, None), said(Stage::SendToAck, Some(node(2)))];
        let figures =
            |count, max| format!("count {count}, p50 5.0 us, p90 6.0 us, p99 7.0 us, p99.9 8.0 us, max {max}\n");
        let (lately, total) = (figures(2, "9.0 us"), figures(3, "1.5 s"));
        let expected = format!(
            "id: 1\nappend to durable, lately: {lately}append to durable, total: {total}\
             send to ack of node 2, lately: {lately}send to ack of node 2, total: {total}END\n"
        );
        assert_eq!(written(Ok(Outcome::Latency(Box::new(Latency { id: node(1), stages })))), expected);
    }

    #[test]
    fn every_reply_ends_its_line_and_only_its_lines() {
        for seed in 0..5000 {
            let reply = testing::reply(&mut Random::new(seed));
            let lines = match &reply.result {
                Ok(Outcome::Keys { keys, .. }) => keys.len(),
                Ok(Outcome::Writes { written, .. }) => written.len(),
                Ok(Outcome::Scanned { page, .. }) if page.content != ScanContent::Count => page.pairs.len(),
                Ok(Outcome::Transaction(result)) if result.is_committed() => result.results.len(),
                Ok(Outcome::Status(_)) => 18,
                Ok(Outcome::Changes { page, .. }) => {
                    page.changes.iter().map(|change| 1 + change.previous.iter().len()).sum()
                }
                Ok(Outcome::Trace(timelines)) => {
                    1 + timelines.iter().map(|timeline| 1 + timeline.spans.len()).sum::<usize>().max(1)
                }
                Ok(Outcome::Latency(latency)) => 2 + 2 * latency.stages.len(),
                _ => 1,
            };
            let text = written(reply.result);
            assert!(text.is_empty() || text.ends_with('\n'), "seed {seed}");
            assert_eq!(text.lines().count(), lines, "seed {seed}: {text:?}");
            assert!(text.chars().all(|c| c == '\n' || !c.is_control()), "seed {seed}: {text:?}");
        }
    }
}
