//! Interleaved reads and script pipelines, with which the requests of one connection share a commit.

use raftkv_api::redis::ScriptForm;
use raftkv_api::{Error, ErrorCode};
use raftkv_base::limits::PIPELINES_LEVEL;

use super::*;

const MIXED: &str = "PUT a 1\nGET a\nGET b\nPUT b 2\nGET b\n";

fn talk_at(level: u32) -> Talk {
    let mut talk = talk();
    talk.pipeline.set_feature_level(level);
    talk
}

impl Talk {
    /// Lets the queue interleave its reads, whose replies have this size in the node's state.
    fn interleaves(&mut self, reply_bytes: usize) -> &mut Talk {
        if self.pipeline.requests.has_read_behind_writes() {
            self.pipeline.requests.interleave_reads(&self.admission, &mut self.pending, |_| Some(reply_bytes));
        }
        self
    }

    fn interleaved(&self) -> usize {
        self.pending.iter().filter(|pending| pending.is_interleaved).count()
    }

    /// The number of scripts in each open request.
    fn scripts(&self) -> Vec<usize> {
        let count = |pending: &PendingRequest| match &pending.request {
            Request::Script(call) if call.form == ScriptForm::Pipeline => call.commands.len(),
            Request::Script(_) => 1,
            _ => 0,
        };
        self.pending.iter().map(count).collect()
    }
}

/// The reply to a put, whether or not it has travelled as a write group.
fn reply_to_put(talk: &mut Talk, index: usize) {
    let is_group = matches!(talk.pending[index].request, Request::WriteGroup(_));
    let reply = if is_group { results([put_done().result]) } else { put_done() };
    talk.reply(index, reply);
}

fn results(results: impl IntoIterator<Item = Result<Outcome, Error>>) -> Reply {
    Reply { result: Ok(Outcome::WriteGroup(results.into_iter().collect())), leader: None }
}

#[test]
fn reads_between_writes_leave_with_them_and_the_last_read_waits() {
    let mut talk = talk_at(PIPELINES_LEVEL);
    talk.says(MIXED).interleaves(100);
    assert_eq!((talk.pending.len(), talk.interleaved()), (4, 2));
    assert!(talk.pending.iter().all(|pending| pending.if_not_leading == IfNotLeading::Forward));
    reply_to_put(&mut talk, 3);
    reply_to_put(&mut talk, 0);
    talk.reply(1, value(&"old".into()));
    assert_eq!(talk.asks(), ["get a"], "the last read could otherwise be answered with an older state");
    talk.reply(0, value(&"1".into()));
    assert_eq!((talk.asks(), talk.interleaved()), (vec!["get b".to_string()], 0));
    talk.reply(0, value(&"2".into()));
    assert_eq!(talk.hears(), "OK\n1\nold\nOK\n2\n");
    assert_eq!((talk.admission.requests(), talk.pipeline.requests.held_bytes()), (0, 0));
}

#[test]
fn a_read_waits_for_the_writes_in_an_older_cluster_or_if_its_reply_is_large() {
    for (level, reply_bytes) in [(PIPELINES_LEVEL - 1, 100), (PIPELINES_LEVEL, SMALL_CLIENT_BYTES)] {
        assert_eq!(talk_at(level).says(MIXED).interleaves(reply_bytes).pending.len(), 1);
    }
}

#[test]
fn the_replies_of_the_interleaved_reads_in_flight_have_a_bound() {
    let mut talk = talk_at(PIPELINES_LEVEL);
    talk.says("PUT a 1\nGET a\n".repeat(100)).interleaves(SMALL_CLIENT_BYTES / 10);
    assert_eq!(talk.interleaved(), 9);
}

#[test]
fn a_read_of_many_keys_expects_the_largest_write_in_flight_for_each_of_them() {
    let command = |words: &[&str]| {
        format!("*{}\r\n", words.len())
            + &String::from_iter(words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())))
    };
    let set = command(&["SET", "a", &"v".repeat(SMALL_CLIENT_BYTES / 8)]);
    for (keys, interleaved) in [(2, 1), (8, 0)] {
        let read = command(&[vec!["MGET"], vec!["a"; keys]].concat());
        assert_eq!(
            talk_at(PIPELINES_LEVEL).says([&*set, &read, &set].concat()).interleaves(100).interleaved(),
            interleaved
        );
    }
}

#[test]
fn after_a_reply_above_its_estimate_the_next_reads_wait_for_the_writes() {
    let mut talk = talk_at(PIPELINES_LEVEL);
    talk.says("PUT a 1\nGET b\nPUT a 2\n").interleaves(100);
    talk.reply(1, value(&vec![b'v'; SMALL_CLIENT_BYTES].into()));
    assert_eq!(talk.says(MIXED).interleaves(100).interleaved(), 0);
}

#[test]
fn a_listing_is_never_interleaved() {
    assert_eq!(talk_at(PIPELINES_LEVEL).says("PUT a 1\nLIST a\nPUT b 1\n").interleaves(100).pending.len(), 1);
}

fn eval(source: &str) -> String {
    format!("*3\r\n$4\r\nEVAL\r\n${}\r\n{source}\r\n$1\r\n0\r\n", source.len())
}

fn number(number: usize) -> Result<Outcome, Error> {
    Ok(Outcome::Script(format!(":{number}\r\n").into()))
}

/// A client of Redis whose node knows the script `s`.
fn scripting(level: u32) -> Talk {
    let mut talk = talk_at(level);
    assert_eq!(talk.says(eval("s").repeat(2)).scripts(), [1], "an unknown script pauses the connection");
    for _ in 0..2 {
        talk.reply(0, Reply { result: number(0), leader: None });
    }
    assert_eq!(talk.hears(), ":0\r\n:0\r\n");
    talk
}

#[test]
fn the_scripts_without_a_result_go_out_again_and_a_later_write_waits_for_all() {
    let mut talk = scripting(PIPELINES_LEVEL);
    assert_eq!(talk.says(eval("s").repeat(4) + "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n").scripts(), [4]);
    talk.reply(0, results([number(1), number(2)]));
    assert_eq!((talk.scripts(), talk.pending[0].requests), (vec![2], 1), "the metrics have counted them already");
    talk.reply(0, results([Err(Error::new(ErrorCode::NoSpace, "full"))]));
    assert_eq!(talk.scripts(), [1]);
    talk.reply(0, Reply { result: number(4), leader: None });
    reply_to_put(&mut talk, 0);
    assert_eq!(talk.hears(), ":1\r\n:2\r\n-OOM no_space: full\r\n:4\r\n+OK\r\n");
    assert_eq!((talk.admission.requests(), talk.pipeline.requests.held_bytes()), (0, 0));
}

#[test]
fn an_error_for_a_pipeline_holds_for_each_of_its_scripts() {
    let mut talk = scripting(PIPELINES_LEVEL);
    talk.says(eval("s").repeat(3)).reply(0, Reply::refused(ErrorCode::OutcomeUnknown, "lost", None));
    assert_eq!((talk.hears().matches("outcome_unknown").count(), talk.pending.len()), (3, 0));
}

#[test]
fn each_request_behind_a_script_whose_outcome_is_unknown_is_refused_before_the_close() {
    let (set_start, set_end) = ("*3\r\n$3\r\nSET\r\n$1\r\na\r\n", "$1\r\n1\r\n");
    let commands = [set_start, set_end, set_start, set_end, "*2\r\n$6\r\nSELECT\r\n$1\r\n1\r\n", set_start].concat();
    // The requests behind a new script are not decoded before its reply.
    for script in ["s", "new"] {
        let mut talk = scripting(PIPELINES_LEVEL);
        talk.says(eval(script) + &commands).reply(0, Reply::refused(ErrorCode::OutcomeUnknown, "late", None));
        let mut heard = talk.hears();
        assert_eq!(talk.pipeline.finished(), None, "a request is incomplete");
        assert_eq!(talk.says(set_end).asks(), [""; 0]);
        heard += &talk.hears();
        let counts = ["outcome_unknown", "on a new connection", "\r\n"].map(|text| heard.matches(text).count());
        assert_eq!(counts, [1, 3, 5], "{heard}");
        assert_eq!(talk.pipeline.finished(), Some(CloseReason::ScriptInDoubt));
        assert_eq!((talk.admission.requests(), talk.pipeline.requests.held_bytes()), (0, 0));
    }
}

#[test]
fn an_older_cluster_gets_one_script_at_a_time() {
    assert_eq!(scripting(PIPELINES_LEVEL - 1).says(eval("s").repeat(3)).scripts(), [1]);
}
