//! Three PostgreSQL servers elect their primary through raftkv, with Patroni.

use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::{Pid, Signal, getuid, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::site::Site;
use crate::common::{eventually, free_ports, report};
use crate::compatibility::libraries::installed;
use crate::compatibility::original::Original;
use crate::compatibility::rest::Gateway;
use crate::swap::Member;
use crate::swap::flags::ServiceManager;

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65534;

struct Database {
    name: String,
    port: u16,
    api: String,
    folder: TempDir,
    patroni: Option<Original>,
}

impl Database {
    /// `etcd3` has further settings for the store.
    fn start(name: &str, site: &Site, mut etcd3: Value) -> Database {
        etcd3["hosts"] = json!([1, 2, 3].map(|node| site.http(node)));
        Database::start_with(name, etcd3)
    }

    fn start_with(name: &str, etcd3: Value) -> Database {
        let (folder, ports) = (tempfile::tempdir().unwrap(), free_ports(2));
        let [address, api] = [0, 1].map(|at| format!("127.0.0.1:{}", ports[at]));
        // JSON is a form of YAML.
        let config = json!({
            "scope": "test",
            "name": name,
            "log": { "dir": folder.path() },
            "restapi": { "listen": api, "connect_address": api },
            "etcd3": etcd3,
            "watchdog": { "mode": "off" },
            "bootstrap": {
                "dcs": { "ttl": 20, "loop_wait": 2, "retry_timeout": 8, "postgresql": { "use_pg_rewind": true } },
                "initdb": [{ "auth": "trust" }, "data-checksums"],
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "bin_dir": installed().join("postgresql"),
                "data_dir": folder.path().join("data"),
                "pgpass": folder.path().join("pgpass"),
                "parameters": { "unix_socket_directories": "" },
                "authentication": { "superuser": { "username": "postgres" }, "replication": { "username": "replicator" } },
            },
        });
        std::fs::write(folder.path().join("patroni.yml"), config.to_string()).unwrap();
        let mut database = Database { name: name.into(), port: ports[0], api, folder, patroni: None };
        database.spawn();
        database
    }

    fn spawn(&mut self) {
        let mut patroni = Command::new(installed().join("python/bin/patroni"));
        patroni.arg("patroni.yml").current_dir(&self.folder).env_clear().env("HOME", self.folder.path());
        if getuid().is_root() {
            std::os::unix::fs::chown(&self.folder, Some(NOBODY), Some(NOBODY)).unwrap();
            patroni.uid(NOBODY).gid(NOBODY);
        }
        self.patroni = Some(Original::start(&mut patroni, &self.api));
    }

    /// Ends both programs without a farewell, so that only the end of its lease frees the role.
    fn crash(&mut self) {
        if self.patroni.take().is_some()
            && let Ok(text) = std::fs::read_to_string(self.folder.path().join("data/postmaster.pid"))
            && let Some(postmaster) =
                text.lines().next().and_then(|id| Pid::from_raw(id.parse().ok().filter(|id| *id > 0)?))
        {
            // Ignores an error, because the server may have ended already.
            let _ = kill_process(postmaster, Signal::QUIT);
        }
    }

    /// Empty after an error.
    fn query(&self, sql: &str) -> String {
        let mut psql = Command::new(installed().join("postgresql/psql"));
        psql.args(["-XAt", "-h", "127.0.0.1", "-p", &self.port.to_string(), "-U", "postgres", "-c", sql]);
        String::from_utf8(psql.output().unwrap().stdout).unwrap().trim().to_string()
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.crash();
        if std::thread::panicking() {
            eprintln!(
                "---- log of {}\n{}",
                self.name,
                std::fs::read_to_string(self.folder.path().join("patroni.log")).unwrap_or_default()
            );
        }
    }
}

/// Waits until the holder of Patroni's key takes writes. Two primaries fail the test.
fn primary(databases: &[Database], site: &Site) -> usize {
    let mut writable = Vec::new();
    eventually("there is a primary", || {
        writable =
            (0..databases.len()).filter(|at| databases[*at].query("select pg_is_in_recovery()") == "f").collect();
        assert!(writable.len() <= 1, "two primaries");
        writable.iter().any(|at| site.succeed("raftkv get /service/test/leader").trim() == databases[*at].name)
    });
    writable[0]
}

/// Waits until the replica of two servers runs and follows. Returns the primary.
fn streaming_primary(databases: &[Database; 2]) -> usize {
    let mut replica = None;
    eventually("a replica follows the primary", || {
        replica = databases
            .iter()
            .position(|database| database.query("select status from pg_stat_wal_receiver") == "streaming");
        replica.is_some()
    });
    1 - replica.unwrap()
}

/// Adds a row on the primary, and waits until each running server has all `rows`. Returns the primary.
fn replicate(rows: usize, databases: &[Database], site: &Site) -> usize {
    let at = primary(databases, site);
    assert!(
        databases[at].query("create table if not exists t (n int); insert into t values (1)").ends_with("INSERT 0 1")
    );
    for database in databases.iter().filter(|database| database.patroni.is_some()) {
        eventually("each server has the rows", || database.query("select count(*) from t") == rows.to_string());
    }
    at
}

#[test]
#[ignore = "needs tools/release/clients"]
fn postgresql_survives_the_loss_of_its_primary_and_of_the_leader() {
    let mut site = Site::prepare(3).start(&[]);
    let mut databases = ["a", "b", "c"].map(|name| Database::start(name, &site, json!({})));
    let first = replicate(1, &databases, &site);

    // This key outlasts each lease that gets no keep-alive after the kill.
    let (leader, role) = (site.cluster.leader(), site.cluster.client().get("/service/test/leader").unwrap());
    site.cluster.kill(leader);
    site.succeed("raftkv put --ttl 22s timer v");
    eventually("the time of a lease passes", || site.cluster.client().get("timer") == Ok(None));
    assert_eq!(site.cluster.client().get("/service/test/leader").unwrap(), role, "the primary keeps its role");
    assert_eq!(replicate(2, &databases, &site), first);

    site.cluster.spawn(leader);
    site.cluster.converge();
    let (leader, lost_at) = (site.cluster.leader(), std::time::Instant::now());
    databases[first].crash();
    site.cluster.kill(leader);
    let second = replicate(3, &databases, &site);
    assert_ne!(second, first);
    report(&format!(
        "Patroni: a new primary {} s after the loss of the old one and of the leader",
        lost_at.elapsed().as_secs()
    ));

    databases[first].spawn();
    assert_eq!(replicate(4, &databases, &site), second);
    let patronictl = format!(
        "'{}/python/bin/patronictl' -c '{}/patroni.yml'",
        installed().display(),
        databases[0].folder.path().display()
    );
    eventually("patronictl lists two replicas", || {
        site.succeed(&format!("{patronictl} list")).matches("streaming").count() == 2
    });
}

#[test]
#[ignore = "needs tools/release/clients"]
fn postgresql_replicates_with_a_user_that_has_only_its_prefix() {
    let site = Site::prepare(3).start(&[]);
    let mut gateway = Gateway::to(&site.http(1));
    for request in [
        r#"user/add {"name": "root", "password": "test"}"#,
        r#"user/grant {"user": "root", "role": "root"}"#,
        r#"user/add {"name": "patroni", "password": "test"}"#,
        r#"role/add {"name": "patroni"}"#,
        r#"user/grant {"user": "patroni", "role": "patroni"}"#,
        // The prefix /service/.
        r#"role/grant {"name": "patroni", "perm": {"permType": 2, "key": "L3NlcnZpY2Uv", "range_end": "L3NlcnZpY2Uw"}}"#,
        "enable {}",
    ] {
        eventually(request, || gateway.ask(&format!("auth/{request}")).0 == 200);
    }
    let login = json!({ "username": "patroni", "password": "test" });
    let databases = ["a", "b"].map(|name| Database::start(name, &site, login.clone()));
    streaming_primary(&databases);
}

/// Debian's unit runs `etcd` without arguments, sets the first two variables, and reads the others from `/etc/default/etcd`.
#[test]
#[ignore = "needs tools/release/clients"]
fn postgresql_fails_over_on_a_node_that_starts_like_the_etcd_of_debian() {
    let mut member = Member::new("db1");
    for (name, value) in [
        ("ETCD_NAME", member.name.clone()),
        ("ETCD_DATA_DIR", member.data_dir().display().to_string()),
        ("ETCD_LISTEN_PEER_URLS", member.peer_url.clone()),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", member.peer_url.clone()),
        ("ETCD_LISTEN_CLIENT_URLS", member.client_url.clone()),
        ("ETCD_ADVERTISE_CLIENT_URLS", member.client_url.clone()),
    ] {
        member.variable(name, value);
    }
    let systemd = ServiceManager::from_member(&mut member);
    member.spawn_command(member.command());
    assert_eq!(systemd.next_notice(), "READY=1");
    let mut databases = ["a", "b"].map(|name| Database::start_with(name, json!({ "host": member.client_address() })));
    let first = streaming_primary(&databases);

    assert!(member.stop().success());
    member.spawn_command(member.command());
    member.wait_until_ready();
    databases[first].crash();
    eventually("the replica takes over", || databases[1 - first].query("select pg_is_in_recovery()") == "f");
}
