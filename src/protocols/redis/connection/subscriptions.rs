//! The commands of Pub/Sub, and the subscriptions of one connection. `pubsub` has those of the node.
//!
//! A message passes through the log, so all nodes have the messages in one order. A new subscription first waits for a
//! confirmed read. So it gets no message that was acknowledged before it, and the latest rules decide about its right.
//! A channel needs the same rights as the key with its name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::{Instruction, KeyRange};
use raftkv_base::limits::KEY_BYTES_MAX;
use raftkv_wire::subscribers::TopicKind;

use super::{HandlerResult, PendingCommand, Resp};
use crate::commands::plan::{AnswerShape, CommandPlan, MissingPrefix, PlanResult};
use crate::commands::sentinel::is_sentinel_event;
use crate::commands::table::{ReportInput, unknown_subcommand};
use crate::glob::Glob;
use crate::pubsub::channels::{Channels, PATTERNS_MAX, Subscriber, USER_PATTERNS_MAX, is_open_to_all};
use crate::resp::value::RespValue;
use crate::resp::words::{RespCall, keyword};

const SUBSCRIPTIONS_MAX: usize = 65_536;
/// The memory of a subscription without its name, here and in [`Channels`].
const OVERHEAD_BYTES: usize = 256;
/// `PUBSUB CHANNELS` looks at all channels in one step.
const LISTED_BYTES_MAX: usize = 1024 * 1024;
const SUBSCRIBED_BYTES_MAX: usize = SUBSCRIPTIONS_MAX * OVERHEAD_BYTES;

#[derive(Debug, Default)]
pub struct Subscribed {
    topics: BTreeMap<(TopicKind, Bytes), Arc<Subscriber>>,
    pub bytes: usize,
}

impl Subscribed {
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }
}

pub fn publish(call: RespCall) -> PlanResult {
    let instruction = Instruction::Publish { channel: call.word(0), message: call.word(1) };
    Ok(CommandPlan { instruction, shape: AnswerShape::Published(call.word(0)), missing_prefix: MissingPrefix::Client })
}

fn confirmation(command: &'static str, kind: TopicKind, name: Option<&Bytes>, count: usize) -> RespValue {
    let command = if kind == TopicKind::Pattern { format!("p{command}") } else { command.to_string() };
    let name = name.map_or(RespValue::Nil, |name| RespValue::bulk(name.clone()));
    RespValue::Push(vec![RespValue::bulk(command), name, RespValue::Integer(count as i64)])
}

fn too_many_patterns() -> RespValue {
    RespValue::error(format_args!(
        "a node has at most {PATTERNS_MAX} different patterns, and {USER_PATTERNS_MAX} of one user; use SUBSCRIBE"
    ))
}

pub fn subscribe(resp: &mut Resp, kind: TopicKind, names: &[Bytes]) -> HandlerResult {
    // This check comes first, because the loop below builds a matcher for each pattern, which is slow.
    if kind == TopicKind::Pattern && names.len() > PATTERNS_MAX {
        return Err(too_many_patterns());
    }
    // The client needs the right to read these ranges of keys.
    let mut ranges = Vec::new();
    for name in names {
        if name.len() > KEY_BYTES_MAX {
            return Err(RespValue::error(format_args!(
                "the name has {} bytes, the limit is {KEY_BYTES_MAX}",
                name.len()
            )));
        }
        let glob = (kind == TopicKind::Pattern).then(|| Glob::new(name)).transpose()?;
        if !is_open_to_all(name, glob.as_ref().map(Glob::matcher).as_ref()) {
            ranges.push(glob.map_or_else(|| KeyRange::key(name), |glob| glob.range()));
        }
    }
    // A client of Sentinel subscribes also while the cluster has no leader.
    if kind == TopicKind::Channel && names.iter().all(|name| is_sentinel_event(name)) {
        return resp.add_subscriptions(kind, names).map(|answer| resp.answer_now(&answer));
    }
    let request = resp.with_key_prefix(Instruction::all(ranges.into_iter().map(Instruction::RequireRead).collect()));
    resp.ask(request, PendingCommand::Subscription(kind, names.to_vec()))
}

pub fn unsubscribe(resp: &mut Resp, kind: TopicKind, names: &[Bytes]) -> HandlerResult {
    let all = resp.subscribed.topics.keys().filter(|(own, _)| *own == kind).map(|(_, name)| name.clone());
    let names = if names.is_empty() { all.collect() } else { names.to_vec() };
    let mut answers = Vec::new();
    for name in &names {
        resp.remove_subscription(kind, name);
        answers.push(confirmation("unsubscribe", kind, Some(name), resp.subscribed.topics.len()));
    }
    if answers.is_empty() {
        answers.push(confirmation("unsubscribe", kind, None, resp.subscribed.topics.len()));
    }
    Ok(resp.answer_now(&RespValue::Several(answers)))
}

/// `PUBSUB` reports the subscriptions with the client's key prefix, at all nodes. So it needs the right to read all
/// keys with that prefix.
pub fn ask(resp: &mut Resp, _: TopicKind, arguments: &[Bytes]) -> HandlerResult {
    let request = resp.with_key_prefix(Instruction::RequireRead(KeyRange::default()));
    resp.ask(request, PendingCommand::Report(describe, arguments.to_vec()))
}

fn describe(ReportInput { host, scope, arguments, .. }: ReportInput) -> Result<RespValue, RespValue> {
    let (key_prefix, subcommand) = (host.whole_key_prefix(scope), keyword(&arguments[0]));
    match (subcommand.as_str(), &arguments[1..]) {
        ("channels", pattern @ ([] | [_])) => {
            let matcher = Glob::new(pattern.first().map_or(b"*", |pattern| pattern))?.matcher();
            host.with_channels(|all| list_channels(all, &key_prefix, |name| matcher.matches(name))).ok_or_else(|| {
                RespValue::error(format_args!(
                    "the channels take more than {LISTED_BYTES_MAX} bytes, which is the limit of a list; use NUMSUB"
                ))
            })
        }
        ("numsub", names) => {
            let count = |name: &Bytes| host.with_channels(|all| all.subscribers_of(&key_prefix, name)) as i64;
            let pairs = names.iter().flat_map(|name| [RespValue::bulk(name.clone()), RespValue::Integer(count(name))]);
            Ok(RespValue::Array(pairs.collect()))
        }
        ("numpat", []) => Ok(RespValue::Integer(host.with_channels(|all| all.patterns_of(&key_prefix)) as i64)),
        ("channels" | "numpat", _) => Err(RespValue::wrong_arity(&format!("pubsub|{subcommand}"))),
        _ => Err(unknown_subcommand(&arguments[0])),
    }
}

/// The answer to `PUBSUB CHANNELS`. `None`: the channels with this prefix are too many to look at in one step.
fn list_channels(all: &Channels, key_prefix: &[u8], is_wanted: impl Fn(&[u8]) -> bool) -> Option<RespValue> {
    let mut names = Vec::new();
    let mut bytes = 0;
    let mut seen = BTreeSet::new();
    for name in all.channels_of(key_prefix).filter(|name| seen.insert(*name)) {
        bytes += name.len() + size_of::<RespValue>();
        if bytes > LISTED_BYTES_MAX {
            return None;
        }
        if is_wanted(name) {
            names.push(RespValue::bulk(name.clone()));
        }
    }
    Some(RespValue::Array(names))
}

/// In RESP 2, a subscriber can't tell an answer from a message. So it may use only a few commands. `None`: the command runs as usual.
pub fn answer_to_subscriber(name: &str, arguments: &[Bytes]) -> Option<RespValue> {
    match (name, arguments) {
        ("subscribe" | "psubscribe" | "unsubscribe" | "punsubscribe" | "quit" | "reset", _) | ("ping", [_, _, ..]) => {
            None
        }
        ("ping", _) => {
            let message = arguments.first().cloned().unwrap_or_default();
            Some(RespValue::Array(vec![RespValue::bulk("pong"), RespValue::bulk(message)]))
        }
        _ => Some(RespValue::error(format_args!(
            "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
        ))),
    }
}

impl Resp {
    pub(super) fn add_subscriptions(&mut self, kind: TopicKind, names: &[Bytes]) -> Result<RespValue, RespValue> {
        if self.subscribed.bytes + names.iter().map(|name| name.len() + OVERHEAD_BYTES).sum::<usize>()
            > SUBSCRIBED_BYTES_MAX
        {
            return Err(RespValue::error(format_args!(
                "the subscriptions of a connection have at most {SUBSCRIBED_BYTES_MAX} bytes, and each counts {OVERHEAD_BYTES} more than \
                 its name; use a pattern"
            )));
        }
        let subscriber = Arc::new(Subscriber {
            user: self.host.user.identity.user.clone(),
            key_prefix: self.host.whole_key_prefix(&self.scope),
        });
        if kind == TopicKind::Pattern
            && !self.host.with_channels(|all| all.has_capacity_for(&subscriber.user, &subscriber.key_prefix, names))
        {
            return Err(too_many_patterns());
        }
        let mut answers = Vec::new();
        for name in names {
            self.remove_subscription(kind, name);
            self.host.with_channels(|all| all.add(self.connection, &subscriber, kind, name));
            self.subscribed.topics.insert((kind, name.clone()), Arc::clone(&subscriber));
            self.subscribed.bytes += name.len() + OVERHEAD_BYTES;
            answers.push(confirmation("subscribe", kind, Some(name), self.subscribed.topics.len()));
        }
        self.update_is_plain();
        Ok(RespValue::Several(answers))
    }

    fn remove_subscription(&mut self, kind: TopicKind, name: &Bytes) {
        let Some(subscriber) = self.subscribed.topics.remove(&(kind, name.clone())) else { return };
        self.subscribed.bytes -= name.len() + OVERHEAD_BYTES;
        self.host.with_channels(|all| all.remove(self.connection, &subscriber, kind, name));
        self.update_is_plain();
    }

    pub(super) fn unsubscribe_all(&mut self) {
        while let Some((kind, name)) = self.subscribed.topics.keys().next().cloned() {
            self.remove_subscription(kind, &name);
        }
    }
}
