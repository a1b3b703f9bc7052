//! Runs a command of etcdctl or redis-cli, and the command that raftkv suggests for it. Both must have the same effect.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::common::site::Site;
use crate::common::{RAFTKV, eventually, lacks, require};

const LONG_TIMEOUT: &[&str] = &["--request-timeout-ms", "60000"];

/// Each name begins with the one before it, so a prefix in place of a key shows. The values are the keys in capitals.
const KEYS: [&str; 5] = ["a", "ab", "abc", "b", "c"];
/// etcdctl writes this lease as 10, which is also the decimal id of [`OTHER_LEASE`].
const LEASE: u64 = 0x10;
const OTHER_LEASE: u64 = 10;

#[derive(Clone, Copy)]
enum Program {
    Etcdctl,
    RedisCli,
}

impl Program {
    fn command(self, site: &Site) -> String {
        match self {
            Program::Etcdctl => {
                format!(
                    "env ETCDCTL_API=3 ETCDCTL_ENDPOINTS={} ETCDCTL_DIAL_TIMEOUT=60s ETCDCTL_COMMAND_TIMEOUT=60s etcdctl",
                    site.http(1)
                )
            }
            Program::RedisCli => format!("redis-cli -u redis://{}", site.cluster.address(1)),
        }
    }
}

fn start() -> Option<Site> {
    if lacks(&["etcdctl", "redis-cli"]) {
        return None;
    }
    Some(Site::prepare(1).start(LONG_TIMEOUT))
}

/// All commands that raftkv suggests for `line`, as a script.
#[track_caller]
fn suggested(site: &Site, line: &str) -> String {
    let message = site.expect(&format!("raftkv {line}"), 2, "use: raftkv ");
    let commands: Vec<_> = message.lines().filter_map(|tip| Some(tip.split_once("use: ")?.1)).collect();
    // A pipe gets no value. Each line of these tests writes the same one.
    commands.join("\n").replace("<...>", "x")
}

/// Makes the same keys and leases for each command.
fn reset(site: &Site) {
    let puts: String = KEYS.iter().map(|key| format!("PUT {key} {}\n", key.to_uppercase())).collect();
    let leased = format!("LEASE {LEASE} PUT leased 1\nLEASE {OTHER_LEASE} PUT other 1\n");
    site.succeed(&format!(
        "for id in {LEASE} {OTHER_LEASE}; do curl -d '{{\"TTL\": 36000, \"ID\": '$id'}}' $HTTP/v3/lease/grant; done
         printf 'RANGE DELETE a z\n{puts}{leased}TTL 10h PUT n 5\n' | raftkv client"
    ));
}

/// Each key with its value, its lease, and its TTL in whole hours.
fn state(site: &Site) -> Vec<String> {
    let listed = site.succeed("raftkv list --values");
    let expiries = site.succeed("raftkv list | sed 's/^/EXPIRY /' | raftkv client");
    let describe = |(pair, expiry): (&str, &str)| {
        let (time, lease) = expiry.split_once("ms").unwrap_or(("0", ""));
        let hours = time.parse::<u64>().unwrap().div_ceil(3_600_000);
        // The id of a key's own TTL differs each time.
        let lease = [LEASE, OTHER_LEASE].into_iter().find(|id| lease.contains(&format!("lease {id} ")));
        format!("{pair} {hours}h {lease:?}")
    };
    listed.lines().zip(expiries.lines()).map(describe).collect()
}

#[test]
fn a_suggested_write_leaves_the_same_keys() {
    require!("curl");
    use Program::{Etcdctl, RedisCli};
    let Some(site) = start() else { return };
    for (program, line) in [
        (Etcdctl, "del a"),
        (Etcdctl, "del a --prefix"),
        (Etcdctl, "del a --prefix --prefix=false"),
        (Etcdctl, "del ab c -w json"),
        (Etcdctl, "put 'n m' x -w json"),
        (Etcdctl, "put a x --lease 10 -w simple"),
        (Etcdctl, "put a x --lease=0000000000000010"),
        (Etcdctl, "put a x --lease=a"),
        (Etcdctl, "put leased x --lease=0 -w simple"),
        (Etcdctl, "lease revoke 10 -w simple"),
        (Etcdctl, "lease revoke 0000000000000010"),
        (Etcdctl, "lease revoke a"),
        (RedisCli, "DEL a c"),
        (RedisCli, "unlink a c"),
        (RedisCli, "set n x"),
        (RedisCli, "SET a x NX"),
        (RedisCli, "SET new x XX"),
        (RedisCli, "SET a x XX EX 7200"),
        (RedisCli, "SET new x PX 7200000 NX"),
        (RedisCli, "SETNX a x"),
        (RedisCli, "SETEX a 7200 x"),
        (RedisCli, "PSETEX a 7200000 x"),
        (RedisCli, "INCR n"),
        (RedisCli, "DECR new"),
        (RedisCli, "INCRBY n -7"),
        (RedisCli, "DECRBY n -7"),
    ] {
        reset(&site);
        site.succeed(&format!("{} {line}", program.command(&site)));
        let expected = state(&site);
        reset(&site);
        let suggestion = suggested(&site, line);
        let (status, output) = site.shell(&suggestion);
        // The status 6 is an unmet condition.
        assert!([0, 6].contains(&status), "{line}: {suggestion}: {output}");
        assert_eq!(state(&site), expected, "{line}: {suggestion}");
    }
}

/// The words of `output` that are among `wanted`, in their order.
fn among(output: &str, wanted: &[String]) -> Vec<String> {
    output.split_whitespace().map(str::to_string).filter(|word| wanted.contains(word)).collect()
}

#[test]
fn a_suggested_read_shows_the_same_keys_or_values() {
    require!("curl");
    use Program::{Etcdctl, RedisCli};
    let Some(site) = start() else { return };
    site.succeed("raftkv put a OLD");
    let old = site.cluster.client().get("a").unwrap().unwrap().mod_revision;
    reset(&site);
    let keys = KEYS.map(str::to_string);
    let values: Vec<_> = KEYS.iter().chain(&["old"]).map(|key| key.to_uppercase()).collect();
    for (program, line, wanted) in [
        (Etcdctl, "get a --rev=0", &values[..]),
        (Etcdctl, "get a --rev=-1", &values),
        (Etcdctl, &format!("get a --rev 0 --rev {old}"), &values),
        (Etcdctl, "get a --print-value-only", &values),
        (Etcdctl, "get a --prefix --rev 0 --limit 0", &values),
        (Etcdctl, &format!("get a --prefix --rev {old}"), &values),
        (Etcdctl, "get a --prefix --limit 2 --order DESCEND", &values),
        (Etcdctl, "get a --prefix --keys-only --limit 1 --limit 2", &keys),
        (Etcdctl, "get ab --from-key", &values),
        (Etcdctl, "get ab c --consistency s", &values),
        (RedisCli, "GET ab", &values),
        (RedisCli, "--raw get ab", &values),
        (RedisCli, "KEYS 'ab*'", &keys),
        (RedisCli, "SCAN 0 MATCH 'b*' MATCH 'a*' COUNT 1000", &keys),
        (RedisCli, "--scan --pattern 'a*'", &keys),
        (RedisCli, "DBSIZE", &["8".to_string()]),
    ] {
        let suggestion = suggested(&site, line);
        let expected = among(&site.succeed(&format!("{} {line}", program.command(&site))), wanted);
        assert!(!expected.is_empty(), "{line}");
        assert_eq!(among(&site.succeed(&suggestion), wanted), expected, "{line}: {suggestion}");
    }
    site.expect(&suggested(&site, "lease timetolive 10"), 0, &format!("lease {LEASE} "));
}

/// The values that a watch prints for one put of each key, up to the next put of `a`.
fn watched_values(site: &Site, command: &str) -> Vec<String> {
    let mut watch = Command::new("sh")
        .args(["-c", &format!("exec timeout 60 {}", command.replacen("raftkv ", &format!("'{RAFTKV}' "), 1))])
        .env("RAFTKV_SERVERS", site.cluster.address(1))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines().map(Result::unwrap);
    let (started, has_started) = std::sync::mpsc::channel();
    let output = std::thread::scope(|scope| {
        let reader = scope.spawn(move || {
            let first = lines.next().unwrap_or_default();
            started.send(()).unwrap();
            lines.take_while(|line| !line.ends_with("last")).fold(first, |all, line| format!("{all}\n{line}"))
        });
        let mut client = site.cluster.client();
        eventually("the watch has begun", || {
            client.put("a", "first").unwrap();
            has_started.try_recv().is_ok()
        });
        KEYS.iter().for_each(|key| _ = client.put(*key, key.to_uppercase()).unwrap());
        client.put("a", "last").unwrap();
        reader.join().unwrap()
    });
    crate::common::signal(&watch, rustix::process::Signal::TERM);
    watch.wait().unwrap();
    among(&output, &KEYS.map(str::to_uppercase))
}

#[test]
fn a_suggested_watch_shows_the_same_changes() {
    let Some(site) = start() else { return };
    for line in
        ["watch a -w simple", "watch a --rev 0", "watch a --prefix=false", "watch a --prefix --rev=0", "watch a c"]
    {
        let expected = watched_values(&site, &format!("{} {line}", Program::Etcdctl.command(&site)));
        let suggestion = suggested(&site, line);
        assert!(!expected.is_empty(), "{line}");
        assert_eq!(watched_values(&site, &suggestion), expected, "{line}: {suggestion}");
    }
}

#[test]
fn a_suggested_change_of_rights_leaves_the_same_users_and_roles() {
    let Some(site) = start() else { return };
    let rights_after = |command: &str| {
        site.succeed(
            "raftkv user remove u || true; raftkv role remove r || true; raftkv role remove s || true
             raftkv role add r; raftkv role add s; raftkv user add u --no-password --role s
             raftkv role grant r read b; raftkv role grant r read --prefix b",
        );
        site.succeed(command);
        site.succeed("raftkv role list; raftkv user list")
    };
    for line in [
        "role grant-permission r write a",
        "role grant-permission r readwrite a --prefix",
        "role grant-permission r read a c",
        "role grant-permission r read a --from-key",
        "role revoke-permission r b",
        "role revoke-permission r b --prefix",
        "role delete r",
        "user grant-role u r",
        "user revoke-role u s",
        "user delete u",
    ] {
        let expected = rights_after(&format!("{} {line}", Program::Etcdctl.command(&site)));
        assert_eq!(rights_after(&suggested(&site, line)), expected, "{line}");
    }
}

#[test]
fn the_locks_are_separate_from_etcdctls_as_the_tip_says() {
    let Some(site) = start() else { return };
    let etcdctl = Program::Etcdctl.command(&site);
    site.expect(&format!("{etcdctl} lock job -- \"$RAFTKV\" lock --wait 0s job -- echo inside"), 0, "inside");
}
