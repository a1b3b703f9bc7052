//! An agent that raises and reads the shared counter by scripts. Each script is a transaction of plain commands, so it needs no Lua.
//!
//! These agents ask at the same moments. So their scripts see each other's pending effects, and their plain writes make scripts fail.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::redis::ScriptCall;
use raftkv_api::{Instruction, Outcome, Request};

use super::super::checkers::scripts::{COUNTER, LAST_TAG, counter_at};
use super::super::checkers::{Verdict, Violation, ensure};
use super::super::faults::Fault;
use super::super::plan::MILLI;
use super::super::world::{Time, World};
use super::{Behaviour, Call};
use crate::model::Answer;

const PERIOD: Time = 400 * MILLI;

pub struct Scripter;

/// `None`: the request is no script that raises the counter.
fn tag_of(request: &Request) -> Option<&Bytes> {
    let Request::Script(call) = request else { return None };
    call.commands.get(1)?.last()
}

/// The first result in the answer of a transaction. An absent key counts as 0.
fn number_in(answer: &[u8]) -> Option<i64> {
    match str::from_utf8(answer).ok()?.lines().collect::<Vec<_>>()[..] {
        ["*1", "$-1"] => Some(0),
        ["*1", _, value] => value.parse().ok(),
        ["*2", sum, "+OK"] => sum.strip_prefix(':')?.parse().ok(),
        _ => None,
    }
}

impl Behaviour for Scripter {
    fn request(&mut self, world: &mut World) -> Request {
        let tag = Bytes::from(format!("#agent-{}", world.asked));
        let commands = match world.random.below(4) {
            0 => {
                return Instruction::all(vec![Instruction::Add { key: COUNTER, amount: 1 }, Instruction::Get(tag)])
                    .into();
            }
            1 => vec![vec!["GET".into(), COUNTER]],
            _ => vec![vec!["INCR".into(), COUNTER], vec!["SET".into(), LAST_TAG, tag]],
        };
        Request::Script(Arc::new(ScriptCall { commands, is_transaction: true, ..ScriptCall::default() }))
    }

    fn on_answer(&mut self, world: &mut World, _: &Call, _: &Answer) -> Result<Time, Violation> {
        Ok(PERIOD - world.now % PERIOD)
    }

    fn on_sent(&self, world: &mut World, Call { sender, request, .. }: &Call) {
        if let Some(tag) = tag_of(request) {
            world.checks.scripts.on_sent(tag.clone());
        } else if let Request::Routine(_) = request {
            world.checks.transactions.on_sent(*sender, request);
        }
    }

    fn on_refused(&self, world: &mut World, Call { sender, request, .. }: &Call) -> Verdict {
        match request {
            Request::Routine(_) => world.checks.transactions.on_refused(*sender, request),
            _ => tag_of(request).map_or(Ok(()), |tag| world.checks.scripts.on_refused(tag)),
        }
    }

    fn check(&self, world: &mut World, call: &Call, answer: &Answer) -> Verdict {
        if let Request::Routine(_) = call.request {
            return call.check(world, answer);
        }
        let number = if let Ok(Outcome::Script(answer)) = answer { number_in(answer) } else { None };
        let Some(number) = number else {
            return Err(Violation { property: "an answer fits its request", what: format!("a script got {answer:?}") });
        };
        world.tally.count(Fault::ScriptAnswered);
        let checks = &mut world.checks;
        if let Some(tag) = tag_of(&call.request) {
            return checks.linear.on_answer(call.floor, checks.scripts.on_raised(tag, number)?, true);
        }
        let possible = counter_at(&checks.model, call.floor)..=counter_at(&checks.model, checks.model.revision());
        ensure("linearizability", possible.contains(&number), || {
            format!("a script has read {number}, not {possible:?}")
        })
    }
}
