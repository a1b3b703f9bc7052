//! Programs that hold a lease or the lock for a while. Then they release it, or die.

use raftkv_client::{Client, Error, HeldLease};

use super::{die, draw_below, draw_ms, has_faults, judge, pause, simulated_time, with_process, with_world, within};
use crate::prelude::*;

const TRUST: &str = "library: a holder trusts its lease only as long as the cluster has promised";

pub fn hold_lease(client: &mut Client) -> Result<(), Error> {
    let ttl = draw_ttl();
    let lease = client.hold_lease(ttl)?;
    hold(&lease, 1 + draw_below(24))?;
    release(lease.id(), ttl, || lease.end())
}

pub fn hold_lock(client: &mut Client) -> Result<(), Error> {
    let ttl = draw_ttl();
    let is_taken = || Error::Refused(raftkv_api::Error::new(ErrorCode::Busy, "another program holds the lock"));
    // After the faults, the wait must outlast the other holders, even with a distant leader.
    let lock =
        client.try_lock("a", ttl, if has_faults() { draw_ms(500, 4000) } else { 2 * ttl })?.ok_or_else(is_taken)?;
    let id = lock.lease().id();
    let until = trusted_until(lock.lease()).unwrap_or(0);
    judge(|world| {
        world.tally.count(Fault::LockAcquired);
        world.tally.count_if(Fault::LockInherited, world.checks.locks.is_unreleased());
        world.checks.locks.on_acquired(world.clocks.slowest(world.now), id, until, Revision(lock.fencing()))
    });
    let held = hold(lock.lease(), draw_below(3));
    let had_successor = with_world(|world| !world.checks.locks.is_last_holder(id));
    if let Ok(result) = client.transact(Transaction::new().when(lock.condition())) {
        let is_right = if result.is_committed() { !had_successor } else { !lock.is_held() };
        judge(|_| {
            ensure("library: only the holder meets a lock's condition", is_right, || format!("{id}: {result:?}"))
        });
    }
    release(id, ttl, || lock.unlock()).and(held)
}

/// After the faults, the lease must survive even in a slow cluster.
fn draw_ttl() -> Duration {
    if has_faults() { draw_ms(600, 6000) } else { Duration::from_secs(10) }
}

fn is_live(world: &World, id: LeaseId) -> bool {
    world.checks.model.latest.lifetimes.live(id).is_ok()
}

/// Judges the lease's remaining time, and returns its end on the holder's clock. `None`: the lease is lost.
fn trusted_until(lease: &HeldLease) -> Option<Time> {
    let id = lease.id();
    let left = Some(lease.time_left().as_nanos() as Time).filter(|left| *left > 0)?;
    let until = raftkv_clock::now().0 + left;
    with_process(|world, state| state.lease_ends_at = world.now + simulated_time(Duration::from_nanos(left)));
    judge(|world| {
        world.checks.locks.on_deadline(id, until);
        // From now on, a node's clock may run as fast as any clock may.
        let drifted = left * (1_000_000 + DRIFT_PPM) as Time / (1_000_000 - DRIFT_PPM) as Time;
        let promised = world.checks.early.promised_until(id).saturating_sub(world.clocks.fastest(world.now));
        ensure(TRUST, is_live(world, id), || format!("lease {id} has ended, and is trusted for {left} ns"))?;
        ensure(TRUST, drifted <= promised, || format!("lease {id} is trusted for {drifted} ns of {promised} ns"))
    });
    Some(until)
}

/// Waits for this number of renewals. After the faults, one renewal is enough.
fn hold(lease: &HeldLease, renewals: u64) -> Result<(), Error> {
    for _ in 0..renewals {
        let before = trusted_until(lease);
        while trusted_until(lease) == before {
            let wait = draw_ms(100, 300);
            if within(wait, || lease.wait_lost(wait)) {
                pause(wait);
                let left = lease.time_left();
                judge(|_| ensure("library: a lost lease stays lost", left.is_zero(), || format!("it has {left:?}")));
                return Err(Error::Refused(raftkv_api::Error::new(ErrorCode::LeaseExpired, "the lease is lost")));
            }
        }
        if !has_faults() {
            break;
        }
    }
    Ok(())
}

fn release(id: LeaseId, ttl: Duration, end: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
    if has_faults() && draw_below(3) == 0 {
        die();
    }
    with_world(|world| world.checks.locks.on_deadline(id, 0));
    within(ttl, end)?;
    judge(|world| ensure("library: a release ends the lease", !is_live(world, id), || format!("lease {id} lives")));
    Ok(())
}
