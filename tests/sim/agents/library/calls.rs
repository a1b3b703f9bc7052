//! A program that reads and writes. Each write is unique, so the model can tell how often the library's attempts have applied it.

use std::ops::ControlFlow;

use raftkv_api::{Applied, Scan};
use raftkv_client::{Client, Error, ScriptWriter};

use super::{draw_below, has_faults, judge, with_world, within};
use crate::checkers::past::asked_revision;
use crate::prelude::*;

const ONCE: &str = "library: a write applies once, and only as its result says";
const READ: &str = "library: the pages of a read have the model's keys";

pub fn read_and_write(client: &mut Client) -> Result<(), Error> {
    match draw_below(10) {
        0 => write(&mut client.clone().without_session())?,
        1 | 2 => write_runs(client),
        3 | 4 => read_pipelined(client),
        5 => read_pages(client)?,
        _ => {}
    }
    write(client)
}

fn draw_write() -> Request {
    with_world(|world| {
        let write = Workload::draw(world, |workload| workload.unique_write());
        world.checks.model.traced.begin(write.clone());
        write
    })
}

fn write(client: &mut Client) -> Result<(), Error> {
    let write = draw_write();
    let result = within(client.settings().timeout, || match &write {
        Request::Write(Operation::Put { key, value }) if draw_below(2) == 0 => {
            client.put(key.clone(), value.clone()).map(|revision| Outcome::Put { revision })
        }
        Request::Write(put) => {
            let delete = Operation::Delete { key: Bytes::copy_from_slice(put.key()) };
            client.write_all(&[delete, put.clone()]).map(|mut outcomes| outcomes.remove(1))
        }
        _ => client.call(&write),
    });
    judge(|world| check_write(world, &write, &result));
    result.map(drop)
}

fn write_runs(client: &mut Client) {
    let mut writes = Vec::from_iter((0..2 + draw_below(3)).map(|_| draw_write()));
    let mut writer = ScriptWriter::default();
    while !writes.is_empty() {
        for result in writer.send(client, &writes) {
            judge(|world| check_write(world, &writes.remove(0), &result));
        }
    }
}

/// Also judges the earlier writes again, because an abandoned attempt may take effect late.
fn check_write(world: &mut World, write: &Request, result: &Result<Outcome, Error>) -> Verdict {
    let traced = &mut world.checks.model.traced;
    let own = traced.find(write).expect("each drawn write is traced");
    own.is_refused = result.as_ref().is_err_and(|error| error.applied() == Applied::No);
    let is_explained = result.iter().all(|outcome| own.outcomes.contains(outcome));
    ensure(ONCE, is_explained, || format!("{own:?} has returned {result:?}"))?;
    let surplus = traced.applied_too_often();
    ensure(ONCE, surplus.is_none(), || format!("{surplus:?}; the last result is {result:?}"))
}

fn read_pipelined(client: &mut Client) {
    let draw_read = |_| with_world(|world| Workload::draw(world, |workload| workload.read()));
    let reads = Vec::from_iter((0..2 + draw_below(4)).map(draw_read));
    let mut unanswered = reads.iter();
    let floor = with_world(|world| world.checks.linear.floor());
    let count = client.read_each(&reads, |outcome| {
        let read = unanswered.next().expect("each read has one answer");
        judge(|world| world.checks.replies.on_reply(&world.checks.model, read, &outcome));
        if asked_revision(read).is_none() {
            judge(|world| world.checks.linear.on_reply(floor, revision_of(&outcome).unwrap_or_default(), false));
        }
        if draw_below(4) == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    assert_eq!(count + unanswered.len(), reads.len(), "the library counts the answers");
}

/// Each page of a listing fits the revision that it names, and all pages of a scan share one revision.
fn read_pages(client: &mut Client) -> Result<(), Error> {
    let prefix = Bytes::from(if draw_below(2) == 0 { BULK_PREFIX } else { "t" });
    let (mut after, mut has_more) = (None, true);
    for page in client.list_all(prefix.clone(), None, None) {
        // With tiny pages and a distant leader, a listing can outlast the time in which the program must write.
        if !has_faults() {
            return Ok(());
        }
        let raftkv_client::Page { revision, keys, more } = page?;
        let read = Request::List { prefix: prefix.clone(), after, limit: keys.len(), revision: None };
        after = keys.last().cloned();
        has_more = more;
        let outcome = Outcome::Keys { revision, keys, more };
        judge(|world| world.checks.replies.on_reply(&world.checks.model, &read, &outcome));
    }
    judge(|_| ensure(READ, !has_more, || format!("the listing ends after {after:?}")));
    let range = KeyRange::prefix("t");
    let pages = client.scan(Scan::pairs(range.clone()), None).collect::<Result<Vec<_>, _>>()?;
    let pairs = pages.iter().flat_map(|(_, page)| page.pairs.clone());
    judge(|world| {
        let stored = world.checks.model.pairs(&range, pages[0].0).map(|(key, found)| (key.clone(), found.clone()));
        ensure(READ, pairs.eq(stored), || format!("{pages:?}"))
    });
    Ok(())
}
