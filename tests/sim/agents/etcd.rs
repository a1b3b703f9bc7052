//! An agent that uses etcd's interface, through the gateway. It compares each answer with the model at the answer's revision.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use raftkv_base::Revision;
use serde_json::{Value, json};

use super::super::chance::Chance;
use super::super::checkers::refusals::Refused;
use super::super::checkers::{Verdict, ensure};
use super::super::client::Parcel;
use super::super::faults::Fault;
use super::super::plan::MILLI;
use super::super::trace::Kind;
use super::super::world::{Event, Time, World};
use super::FIRST_AGENT;
use crate::model::Model;

/// The agents from this number on are of this kind.
pub const FIRST_ETCD_AGENT: usize = 50;
/// Only these agents write such keys.
pub const ETCD_PREFIX: &str = "grpc/";
const KEYS: u64 = 6;
const LIMIT: usize = 2;

pub struct EtcdAgent {
    who: usize,
    conn: Option<u32>,
    /// The open request, and the highest revision that any client knew before it.
    asked: Option<(Asked, Revision)>,
    asked_at: Time,
    wake: u64,
}

#[derive(Debug)]
enum Asked {
    Put {
        key: Bytes,
        value: String,
    },
    /// The first keys, now or at a past revision.
    Range(Option<Revision>),
    DeleteAll,
}

fn key(number: u64) -> Bytes {
    format!("{ETCD_PREFIX}{number}").into()
}

fn in_base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// The gateway writes numbers as strings, and leaves out 0.
fn number(value: &Value) -> u64 {
    value.as_str().map_or(0, |text| text.parse().expect("it is a number"))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn pair_at(model: &Model, key: &Bytes, revision: Revision) -> Option<Value> {
    let found = model.get(key, revision)?;
    Some(json!({
        "key": in_base64(key),
        "value": in_base64(&found.value[..]),
        "create_revision": found.create_revision.0.to_string(),
        "mod_revision": found.mod_revision.0.to_string(),
        "version": found.version.to_string(),
    }))
}

fn pairs_at(model: &Model, revision: Revision) -> Vec<Value> {
    (0..KEYS).filter_map(|number| pair_at(model, &key(number), revision)).collect()
}

impl Asked {
    fn draw(world: &mut World) -> Asked {
        match world.random.below(10) {
            0..4 => Asked::Put { key: key(world.random.below(KEYS)), value: format!("etcd-{}", world.asked) },
            4..7 => Asked::Range(None),
            7..9 => Asked::Range(Some(Revision(
                world.checks.linear.floor().0.saturating_sub(world.random.below(20)).max(1),
            ))),
            _ => Asked::DeleteAll,
        }
    }

    fn in_http(&self) -> String {
        let (start, end) = (in_base64(key(0)), in_base64(key(KEYS)));
        let (method, body) = match self {
            Asked::Put { key, value } => {
                ("put", json!({ "key": in_base64(key), "value": in_base64(value), "prev_kv": true }))
            }
            Asked::Range(at) => {
                ("range", json!({ "key": start, "range_end": end, "limit": LIMIT, "revision": at.map(|at| at.0) }))
            }
            Asked::DeleteAll => ("deleterange", json!({ "key": start, "range_end": end, "prev_kv": true })),
        };
        let body = body.to_string();
        format!("POST /v3/kv/{method} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    }

    /// Returns whether the request has made a revision, or `None` for a wrong answer.
    fn check(&self, answer: &Value, revision: Revision, model: &Model) -> Option<bool> {
        let (is_right, has_written) = match self {
            Asked::Put { key, value } => {
                let is_put = model
                    .get(key, revision)
                    .is_some_and(|found| found.mod_revision == revision && found.value[..] == *value.as_bytes());
                (is_put && answer["prev_kv"] == json!(pair_at(model, key, revision.prev())), true)
            }
            Asked::Range(at) => {
                let all = pairs_at(model, at.unwrap_or(revision));
                let has_count =
                    number(&answer["count"]) == all.len() as u64 && (answer["more"] == true) == (all.len() > LIMIT);
                (has_count && list(&answer["kvs"]) == &all[..all.len().min(LIMIT)], false)
            }
            Asked::DeleteAll => {
                let deleted = number(&answer["deleted"]) as usize;
                let before = if deleted > 0 { pairs_at(model, revision.prev()) } else { Vec::new() };
                (
                    pairs_at(model, revision).is_empty()
                        && before.len() == deleted
                        && list(&answer["prev_kvs"]) == before,
                    deleted > 0,
                )
            }
        };
        (is_right && revision <= model.revision()).then_some(has_written)
    }
}

impl EtcdAgent {
    pub fn start(who: usize, world: &mut World) -> EtcdAgent {
        let mut agent = EtcdAgent { who, conn: None, asked: None, asked_at: 0, wake: 0 };
        agent.rest(world);
        agent
    }

    fn sleep(&mut self, world: &mut World, pause: Time) {
        self.wake += 1;
        world.schedule(pause, Event::AgentWake { agent: self.who, wake: self.wake });
    }

    fn rest(&mut self, world: &mut World) {
        let pause = world.random.within(10 * MILLI, 400 * MILLI);
        self.sleep(world, pause);
    }

    fn hang_up(&mut self, world: &mut World) {
        self.conn.take().into_iter().for_each(|conn| world.close_to_server(conn));
        self.asked = None;
    }

    pub fn on_wake(&mut self, world: &mut World, wake: u64) {
        if wake != self.wake || !world.faults_are_on {
            return;
        }
        if !world.has_its_users() {
            return self.rest(world);
        }
        if self.asked.is_some() || world.random.below(8) == 0 {
            self.hang_up(world);
        }
        let conn = *self.conn.get_or_insert_with(|| {
            let allowed = world.reachable();
            let at = allowed[world.random.index(allowed.len())];
            world.open_connection(FIRST_AGENT + self.who, at)
        });
        let (asked, who) = (Asked::draw(world), self.who);
        world.trace.note(world.now, 0, Kind::Ask, who as u64, format_args!("agent {who}: {asked:?}"));
        world.asked += 1;
        world.send_to_server(conn, Parcel::Bytes(asked.in_http().into()));
        self.asked = Some((asked, world.checks.linear.floor()));
        self.asked_at = world.now;
        self.sleep(world, world.plan.agent_timeout);
    }

    /// A small answer comes in one parcel.
    pub fn on_parcel(&mut self, world: &mut World, conn: u32, parcel: &Parcel) -> Verdict {
        if self.conn != Some(conn) {
            return Ok(());
        }
        self.rest(world);
        let Parcel::Bytes(bytes) = parcel else {
            self.hang_up(world);
            return Ok(());
        };
        let (_, body) = str::from_utf8(bytes).ok().and_then(|text| text.split_once("\r\n\r\n")).expect("it is HTTP");
        let answer: Value = serde_json::from_str(body).expect("the gateway answers in JSON");
        let (who, (asked, floor)) = (self.who, self.asked.take().expect("a node answers each request once"));
        world.trace.note(world.now, 0, Kind::Answer, who as u64, format_args!("agent {who}: {answer}"));
        let told = || format!("{asked:?} was answered {answer}");
        if let Some(sentence) = answer["error"].as_str() {
            world.refused += 1;
            let is_trimmed = matches!(asked, Asked::Range(_)) && sentence.ends_with("has been compacted");
            // A node that lags does not know the user of the certificate.
            let lacks_user = world.root_certificate().is_some() && sentence.ends_with("user name is empty");
            if sentence.ends_with("database space exceeded") {
                let refused = if matches!(asked, Asked::DeleteAll) { Refused::Delete } else { Refused::OtherWrite };
                return world.checks.refusals.on_no_space(refused, self.asked_at);
            }
            // The other two codes are those of gRPC for too many requests, and for an unavailable node.
            return ensure(
                "an answer fits its request",
                is_trimmed || lacks_user || answer["code"] == 8 || answer["code"] == 14,
                told,
            );
        }
        world.answered += 1;
        world.tally.count(Fault::EtcdAnswerChecked);
        let revision = Revision(number(&answer["header"]["revision"]));
        // A full disk refuses the write that moves a new store to revision 1, and the node must still answer reads.
        let may_lack_revision = world.checks.refusals.has_full_disk(self.asked_at);
        ensure("etcd's clients see no revision 0", revision > Revision::ZERO || may_lack_revision, told)?;
        let has_written = asked.check(&answer, revision, &world.checks.model);
        ensure("etcd's answers show the state of their revision", has_written.is_some(), told)?;
        world.checks.linear.on_answer(floor, revision, has_written == Some(true))
    }
}
