//! Redis's commands that read the remaining time of a key whose lease is kept alive without a write.

use std::time::Duration;

use raftkv::api::Lifetime;

use crate::common::{Processes, eventually};
use crate::compatibility::resp::{Redis, eval};

const TTL_MS: i64 = 3_600_000;
/// The deadline in the log is at least this much earlier than the end of the lease.
const UNLOGGED_MS: i64 = 1000;
/// The log's deadline gives less time than this.
const LIMIT_MS: i64 = TTL_MS - UNLOGGED_MS;

fn number(redis: &mut Redis, commands: &str) -> i64 {
    let answer = redis.ask(commands).flat();
    answer.rsplit_once(':').and_then(|(_, last)| last.parse().ok()).unwrap_or_else(|| panic!("{commands}: {answer}"))
}

/// Each case has the commands for the key `KEY`, and their last number if that key has more than [`LIMIT_MS`] left.
fn check(cases: &[(String, i64)]) {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let leases = Vec::from_iter((0..cases.len()).map(|case| {
        let lease = client.grant_lease(Duration::from_millis(TTL_MS.cast_unsigned())).unwrap();
        for key in ["key", "witness"] {
            client.put_expiring(format!("{key}{case}"), "v", Lifetime::Lease(lease)).unwrap();
        }
        client.keep_lease(lease).unwrap();
        lease
    }));
    let mut redis = Redis::to(&cluster.address(1));
    eventually("time passes", || number(&mut redis, &format!("PTTL witness{}", cases.len() - 1)) < LIMIT_MS);
    for (case, ((commands, expected), lease)) in cases.iter().zip(leases).enumerate() {
        client.keep_lease(lease).unwrap();
        let answer = number(&mut redis, &commands.replace("KEY", &format!("key{case}")));
        let has_stalled = number(&mut redis, &format!("PTTL witness{case}")) <= LIMIT_MS;
        assert!(answer == *expected || has_stalled, "{commands}: {answer}");
    }
}

#[test]
fn a_script_sees_the_last_keep_alive() {
    let call = |arguments: &str| eval(&format!("return redis.call({arguments})"), "0");
    check(&[
        (call(&format!("'PEXPIRE','KEY',{LIMIT_MS},'GT'")), 0),
        (call(&format!("'PEXPIRE','KEY',{LIMIT_MS},'LT'")), 1),
        (eval(&format!("return redis.call('PTTL','KEY') > {LIMIT_MS} and 1 or 0"), "0"), 1),
    ]);
}

#[test]
fn a_logged_write_sees_the_last_keep_alive() {
    check(&[
        (format!("PEXPIRE KEY {LIMIT_MS} GT"), 0),
        (format!("EXPIRE KEY {} LT", LIMIT_MS / 1000), 1),
        (format!("PEXPIRE KEY {} GT", TTL_MS + 1), 1),
        (format!("MULTI;SET other v;PEXPIRE KEY {LIMIT_MS} GT;EXEC"), 0),
        (format!("RENAME KEY renamed;PEXPIRE renamed {LIMIT_MS} GT"), 0),
    ]);
}
