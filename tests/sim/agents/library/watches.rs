//! Programs that follow a watch, or a set of watches, through all errors. Each watch must deliver the model's changes.

use raftkv_client::{Client, Error, WatchEvent, WatchId, WatchSet};

use super::{draw_below, draw_ms, has_faults, judge, pause, with_process, with_world};
use crate::checkers::watches::Delivery;
use crate::prelude::*;

/// Also returns the highest revision that any client knows.
fn draw_watch() -> (Watch, Revision) {
    with_world(|world| (Workload::draw(world, |workload| workload.watch()), world.checks.linear.floor()))
}

fn check_compacted(delivery: &Delivery) {
    let route = with_process(|_, state| state.sockets.last_call.as_ref().expect("a node has answered").route);
    with_world(|world| world.tally.count(Fault::WatchCompacted));
    judge(|world| delivery.on_compacted(&world.checks.model, &world.checks.past, route));
}

pub fn watch_one(client: &mut Client) -> Result<(), Error> {
    let (watch, floor) = draw_watch();
    with_world(|world| world.tally.count_if(Fault::WatchFromNow, watch.from.is_none()));
    let mut delivery = Delivery::new(watch.clone());
    let result = follow(client, watch, floor, &mut delivery);
    if result.as_ref().is_err_and(|error| error.is(ErrorCode::RevisionCompacted)) {
        check_compacted(&delivery);
    }
    result
}

/// Ends some time after the watcher has caught up.
fn follow(client: &Client, watch: Watch, floor: Revision, delivery: &mut Delivery) -> Result<(), Error> {
    let mut watcher = client.watch(watch)?;
    judge(|world| delivery.on_changes(&world.checks.model, floor, &[], watcher.next_revision()));
    loop {
        let known = with_world(|world| world.checks.linear.floor());
        let result = watcher.next_within(draw_ms(100, 3000));
        let changes = result.clone().ok().flatten().unwrap_or_default();
        with_world(|world| world.tally.add(Fault::ChangeDelivered, changes.len() as u64));
        judge(|world| delivery.on_changes(&world.checks.model, floor, &changes, watcher.next_revision()));
        match result {
            Err(error) if error.is(ErrorCode::RevisionCompacted) => return Err(error),
            Err(_) => pause(draw_ms(50, 500)),
            Ok(_) if watcher.next_revision() <= known => {}
            Ok(_) if !has_faults() || draw_below(16) == 0 => return Ok(()),
            Ok(_) => pause(draw_ms(20, 400)),
        }
    }
}

/// Ends after the faults, when each watch has the changes that were known during them.
pub fn watch_several(client: &mut Client) -> Result<(), Error> {
    let mut set = client.watch_set();
    let (mut deliveries, mut known) = (BTreeMap::new(), Revision::ZERO);
    loop {
        if has_faults() {
            known = with_world(|world| world.checks.linear.floor());
        }
        let result = step_set(&mut set, &mut deliveries);
        let lags = with_world(|world| deliveries.values().any(|delivery| delivery.lags(&world.checks.model, known)));
        if !has_faults() && result.is_ok() && !lags {
            return result;
        }
        pause(draw_ms(100, 600));
    }
}

/// Changes the set at times, and takes its events until it has caught up.
fn step_set(set: &mut WatchSet, deliveries: &mut BTreeMap<WatchId, Delivery>) -> Result<(), Error> {
    if deliveries.len() < 3 {
        let (watch, floor) = draw_watch();
        let id = set.add(watch.clone())?;
        deliveries.insert(id, with_world(|world| Delivery::begun_after(watch, floor, &world.checks.model)));
    } else if has_faults() && draw_below(4) == 0 {
        let (oldest, _) = deliveries.pop_first().expect("the set has watches");
        assert!(set.remove(oldest), "only an event ends a watch");
    }
    let until = raftkv_clock::now() + draw_ms(10, 600);
    while let Some(event) = set.next_within(until.since(raftkv_clock::now()))? {
        match event {
            WatchEvent::Changed { watch, changes } => {
                let delivery = deliveries.get_mut(&watch).expect("a removed watch gets no event");
                judge(|world| delivery.on_revision(&world.checks.model, &changes));
            }
            WatchEvent::Ended { watch, .. } => check_compacted(&deliveries.remove(&watch).expect("a watch ends once")),
            other => unreachable!("{other:?} is a new kind of event"),
        }
        if !has_faults() && raftkv_clock::now() > until {
            break;
        }
    }
    Ok(())
}
