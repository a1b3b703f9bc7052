//! Runs the code blocks of the manual's page `production`.
//!
//! Each machine is a temporary folder, and each node has its own loopback address. `production.sh` has the stand-ins.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use tempfile::TempDir;

use crate::common::commands::text;
use crate::common::{RAFTKV, eventually, free_ports, require, skip, temporary_directory};

const PAGE: &str = include_str!("../../../src/manual/production.md");
const UNIT: &str = include_str!("../../../tools/packaging/raftkv.service");
const ALERTS: &str = include_str!("../../../tools/monitoring/alerts.yml");
const ROTATION: &str = include_str!("../../../tools/packaging/audit.logrotate");
const STAND_INS: &str = include_str!("production.sh");

const ADMIN: &str = "admin";
const NODES: [&str; 3] = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
/// The two ports of a node, and those of the drill, Prometheus and Alertmanager.
const PORTS: [u16; 5] = [5001, 8001, 15001, 9090, 9093];

struct Machines {
    directory: TempDir,
    ports: Vec<u16>,
    /// Leads the process group of all scripts and services. It kills the group when its input closes, even if the test was killed.
    group_leader: Child,
}

impl Machines {
    fn new() -> Machines {
        let directory = temporary_directory();
        fs::create_dir(directory.path().join("logs")).unwrap();
        let mut shell = Command::new("bash");
        shell.args(["-c", "read; kill -KILL -- -$$"]).stdin(Stdio::piped()).process_group(0);
        let machines = Machines { directory, ports: free_ports(PORTS.len()), group_leader: shell.spawn().unwrap() };
        for machine in NODES.into_iter().chain([ADMIN]) {
            machines.install_packages(machine);
        }
        machines
    }

    fn root(&self, machine: &str) -> PathBuf {
        self.directory.path().join(machine)
    }

    fn install_packages(&self, machine: &str) {
        let root = self.root(machine);
        for folder in [
            "root",
            "etc/raftkv",
            "etc/logrotate.d",
            "etc/prometheus",
            "etc/systemd/system",
            "usr/bin",
            "usr/share/raftkv",
            "var/lib/raftkv",
        ] {
            fs::create_dir_all(root.join(folder)).unwrap();
        }
        symlink(RAFTKV, root.join("usr/bin/raftkv")).unwrap();
        fs::write(root.join("usr/share/raftkv/alerts.yml"), ALERTS).unwrap();
        // The service's user does not exist here.
        let rotation = ROTATION.replace("su raftkv raftkv", "");
        fs::write(root.join("usr/share/raftkv/audit.logrotate"), self.localize(machine, &rotation)).unwrap();
        let unit = self.localize(machine, &UNIT.replace("/usr/local/", "/usr/"));
        fs::write(root.join("etc/systemd/system/raftkv.service"), unit).unwrap();
    }

    /// Maps the page's addresses, ports and paths to those of the test. Panics at any other IP address or absolute path.
    fn localize(&self, machine: &str, script: &str) -> String {
        let mut script = script.replace("10.0.0.", "127.0.0.");
        // The marker keeps a free port from being replaced again, if it equals one of the page's ports.
        for (shown, free) in PORTS.iter().zip(&self.ports) {
            script = script.replace(&format!(":{shown}"), &format!("@PORT@{free}"));
        }
        script = script.replace("@PORT@", ":");
        for folder in ["/etc/", "/usr/", "/var/"] {
            script = script.replace(folder, &format!("@ROOT@{folder}"));
        }
        for word in script.split([' ', '\n', '"', '\'', '=', ',', '[', '>']) {
            let host = word.split(':').next().unwrap().parse::<Ipv4Addr>();
            let is_remote = host.is_ok_and(|host| !host.is_loopback());
            assert!(!is_remote && !word.starts_with('/'), "{word} is outside of the test");
        }
        script.replace("@ROOT@", self.root(machine).to_str().unwrap())
    }

    /// Runs a script in root's home. Exported variables carry over to the machine's next script, as in one terminal.
    fn run(&self, machine: &str, script: &str) -> Output {
        let root = self.root(machine);
        let script = self.localize(machine, script);
        let script = format!("{STAND_INS}\ntouch variables; . ./variables\n{script}\nexport -p >variables");
        let path = format!("{}:{}", root.join("usr/bin").display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("bash");
        shell.args(["-euc", &script]).current_dir(root.join("root")).process_group(self.group_leader.id() as i32);
        shell.env_clear().env("PATH", path).env("HOME", root.join("root")).env("TMPDIR", &root).env("ROOT", &root);
        shell.env("PROMETHEUS", self.localize(machine, "127.0.0.1:9090")).output().unwrap()
    }

    #[track_caller]
    fn succeed(&self, machine: &str, script: &str) -> String {
        let output = self.run(machine, script);
        assert!(output.status.success(), "{script}\n{}{}", text(&output.stdout), text(&output.stderr));
        text(&output.stdout).to_string()
    }

    /// Repeats a command on the admin machine until one of its outputs contains `expected`.
    #[track_caller]
    fn await_output(&self, command: &str, expected: &str) {
        eventually(&format!("{command} prints {expected:?}"), || {
            let output = self.run(ADMIN, command);
            let printed = [output.stdout, output.stderr].concat();
            fs::write(self.directory.path().join("logs/last-command"), &printed).unwrap();
            text(&printed).contains(expected)
        });
    }

    /// A block of `sh` names its machine in its first line. A block of `console` must print the output that it shows.
    fn run_block(&self, block: &str) {
        let (language, code) = block.split_once('\n').unwrap();
        if language == "console" {
            for step in code.split("$ ").skip(1) {
                let (command, shown) = step.split_once('\n').unwrap();
                self.await_output(command, shown);
            }
        } else if code.starts_with("# On each node") {
            for (id, node) in (1..).zip(NODES) {
                self.succeed(node, &code.replace("\nid=1\n", &format!("\nid={id}\n")));
            }
        } else {
            assert!(code.starts_with("# On the admin machine"), "the block names no machine: {code}");
            self.succeed(ADMIN, code);
        }
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        drop(self.group_leader.stdin.take());
        self.group_leader.wait().unwrap();
        if std::thread::panicking() {
            for log in fs::read_dir(self.directory.path().join("logs")).unwrap().flatten() {
                eprintln!("---- {:?}\n{}", log.file_name(), fs::read_to_string(log.path()).unwrap_or_default());
            }
            crate::common::diagnosis::print_load();
        }
    }
}

#[test]
fn the_example_yields_a_protected_monitored_and_restorable_cluster() {
    require!("promtool", "prometheus", "curl", "openssl", "logrotate", "redis-cli");
    if env!("CARGO_TARGET_TMPDIR").contains(' ') {
        return skip("the page does not quote its paths, and the target directory has a space");
    }
    let steps = PAGE.split("\n## ").filter(|section| section.starts_with(|first: char| first.is_ascii_digit()));
    let blocks: Vec<&str> = steps.flat_map(|step| step.split("```").skip(1).step_by(2)).collect();
    let (drill, setup) = blocks.split_last().unwrap();
    let machines = Machines::new();
    for block in setup {
        machines.run_block(block);
    }

    for node in NODES {
        let get = format!("raftkv get shop/canary --server {node}:5001");
        machines.await_output(&get, "alive");
        machines.await_output(&format!("env -u RAFTKV_CERTS {get}"), "tls_required");
        machines.await_output(&format!("{get} --certs certs/client"), "login_required");
        machines.await_output(&format!("{get} --certs certs/prometheus"), "permission_denied");
    }

    // Redis's libraries release a lock with a script.
    let redis = "redis-cli -u rediss://127.0.0.1:5001 --cacert certs/shop/ca.pem --cert certs/shop/cert.pem --key certs/shop/key.pem";
    machines.await_output(&format!("{redis} SET job me"), "OK");
    assert_eq!(machines.succeed(ADMIN, &format!("{redis} EVAL 'return redis.call(\"del\", KEYS[1])' 1 job")), "1\n");

    machines
        .succeed(NODES[0], "logrotate --force --state state /etc/logrotate.d/raftkv; ls /var/lib/raftkv/audit.log.1");
    machines.succeed(ADMIN, "raftkv user add ada --no-password");
    eventually("the node writes a new audit log", || {
        machines.run(NODES[0], "grep ada /var/lib/raftkv/audit.log").status.success()
    });

    // The canary was written after the first full backup, so only the stream of changes has it.
    machines.await_output("raftkv export --from /var/backups/raftkv --key-file /etc/raftkv/backup.key", "alive");
    assert!(
        !machines.run(ADMIN, "raftkv export --from /var/backups/raftkv").status.success(),
        "the backup needs its key"
    );
    let output = machines.succeed(ADMIN, drill.strip_prefix("sh\n").unwrap());
    assert_eq!(output.lines().last(), Some("alive"), "{output}");
    assert!(!machines.root(ADMIN).join("root/drill").exists(), "the drill removes the decrypted data");

    let query = "promtool query instant http://$PROMETHEUS";
    machines.await_output(&format!("{query} 'sum(raftkv_authentication{{mode=\"on\"}})'"), "=> 3 ");
    // Without this metric, the alert RaftkvBackupOld would fire.
    machines.await_output(&format!("{query} raftkv_backup_timestamp_seconds"), "=> ");
    machines.await_output("curl -sS http://$PROMETHEUS/api/v1/rules", "RaftkvNodeDown");
}
