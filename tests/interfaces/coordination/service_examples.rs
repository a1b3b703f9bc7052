//! The manual's programs `service.py` and `service.mjs` on real nodes. Both print the same lines, so they share the scenarios.

use rustix::process::Signal;

use crate::common::site::Site;
use crate::common::talk::Running;
use crate::common::{WAIT_MAX, eventually, repeat_until, require, signal};

const PYTHON: &str = concat!("python3 '", env!("CARGO_MANIFEST_DIR"), "/src/manual/examples/service.py'");
const NODE: &str = concat!("node '", env!("CARGO_MANIFEST_DIR"), "/src/manual/examples/service.mjs'");

/// A running instance of a program.
struct Service {
    name: &'static str,
    running: Running,
}

impl Service {
    fn start(site: &Site, program: &str, name: &'static str) -> Service {
        let nodes = Vec::from_iter((1..=site.cluster.len()).map(|node| site.http(node))).join(" ");
        Service { name, running: Running::start_line(&site.cluster, &format!("{program} {name} {nodes}")) }
    }

    /// Skips the lines up to the first one that begins with `start`, and returns the rest of that line.
    #[track_caller]
    fn hear(&mut self, start: &str) -> String {
        // A program that reports failures for ever would never reach the timeout of a single read.
        repeat_until(&format!("{} prints {start:?}", self.name), WAIT_MAX, || {
            let line = self.running.talk.line();
            assert!(!line.is_empty(), "{} has ended before it printed {start:?}", self.name);
            println!("{}: {line}", self.name);
            line.strip_prefix(start).map(String::from)
        })
    }

    #[track_caller]
    fn hear_configuration(&mut self, expected: &str) {
        assert_eq!(self.hear("configuration: "), expected);
    }

    /// Waits until this instance holds the lock, and has written the report. Returns its fencing number.
    #[track_caller]
    fn await_work(&mut self, site: &Site) -> u64 {
        let fencing = self.hear("working with fencing number ");
        let expected = format!("{} {fencing}\n", self.name);
        eventually("the holder writes the report", || site.shell("raftkv get report").1 == expected);
        fencing.parse().unwrap()
    }

    fn signal(&self, sent: Signal) {
        signal(&self.running.process, sent);
    }
}

fn registered(site: &Site) -> String {
    site.succeed("raftkv list services/web/")
}

/// The programs use the first address first, so the leader's failure hits their own node.
fn site_led_by_the_first_node() -> Site {
    let site = Site::prepare(3).start(&[]);
    site.transfer_to(1);
    site
}

fn follows_the_configuration(program: &str) {
    let mut site = site_led_by_the_first_node();
    site.succeed("raftkv put config/a 1; raftkv put other 1");
    let mut service = Service::start(&site, program, "one");
    service.hear_configuration(r#"{"config/a":"1"}"#);
    site.succeed(r"printf 'PUT config/a 2\nPUT config/b 2\n' | raftkv txn");
    service.hear_configuration(r#"{"config/a":"2","config/b":"2"}"#);

    service.signal(Signal::STOP);
    site.cluster.kill(1);
    site.succeed("raftkv put --timeout-ms 60000 config/a 3; raftkv delete config/a");
    service.signal(Signal::CONT);
    service.hear_configuration(r#"{"config/b":"2"}"#);
}

fn reloads_from_a_new_cluster(program: &str) {
    let mut site = Site::prepare(1).start(&[]);
    site.succeed("for value in 5 4 3 2; do raftkv put config/a $value; done");
    let mut service = Service::start(&site, program, "one");
    service.hear_configuration(r#"{"config/a":"2"}"#);
    site.succeed("raftkv put config/a 1");
    service.hear_configuration(r#"{"config/a":"1"}"#);

    // A watch that resumed after its last revision would wait for the new cluster to reach that revision.
    service.signal(Signal::STOP);
    site.cluster.kill(1);
    std::fs::remove_dir_all(site.cluster.data_dir(1)).unwrap();
    site.cluster.start_all();
    site.succeed("raftkv put --timeout-ms 60000 config/b 3");
    service.signal(Signal::CONT);
    service.hear_configuration(r#"{"config/b":"3"}"#);
    site.succeed("raftkv put config/b 4");
    service.hear_configuration(r#"{"config/b":"4"}"#);
}

fn outlasts_a_frozen_leader(program: &str) {
    let site = site_led_by_the_first_node();
    let mut service = Service::start(&site, program, "one");
    service.await_work(&site);
    site.cluster.signal(1, Signal::STOP);
    let mut client = site.cluster.client_of(&[2, 3], WAIT_MAX);
    client.put("config/a", "1").unwrap();
    service.hear_configuration(r#"{"config/a":"1"}"#);
    client.delete("report").unwrap();
    eventually("the service writes the report again", || client.get("report").unwrap());
    assert!(client.get("services/web/one").unwrap().is_some());
}

fn hands_the_lock_over(program: &str) {
    let site = Site::prepare(1).start(&[]);
    // An import leaves such a key, whose lease does not exist.
    site.succeed("raftkv put lock/report/4711 imported");
    let mut one = Service::start(&site, program, "one");
    let first_fencing = one.await_work(&site);
    let mut two = Service::start(&site, program, "two");
    two.hear("waiting for the lock");
    assert_eq!(registered(&site), "services/web/one\nservices/web/two\n");
    assert_eq!(site.succeed("raftkv lock report --holder"), "one\n");

    // The second instance may begin only after the holder's lease has expired, which also ends its registration.
    one.signal(Signal::STOP);
    let second_fencing = two.await_work(&site);
    assert_eq!(registered(&site), "services/web/two\n");
    one.signal(Signal::CONT);
    one.hear("stopped working");
    one.hear("waiting for the lock");
    assert_eq!(registered(&site), "services/web/one\nservices/web/two\n");

    two.signal(Signal::KILL);
    let third_fencing = one.await_work(&site);
    assert_eq!(registered(&site), "services/web/one\n");
    assert!(first_fencing < second_fencing && second_fencing < third_fencing);

    one.signal(Signal::TERM);
    assert_eq!(one.running.end().0, Some(0));
    assert_eq!(site.succeed("raftkv list --count services/; raftkv list --count lock/"), "0\n0\n");
}

fn stops_working_without_the_lock(program: &str) {
    let mut site = Site::prepare(1).start(&[]);
    let mut service = Service::start(&site, program, "one");
    service.await_work(&site);

    // The lease lives on, so only the condition of the write can reveal this loss.
    site.succeed("raftkv delete $(raftkv list lock/)");
    service.hear("stopped working");
    service.await_work(&site);

    // No node answers, so only the program's own clock can stop the work.
    site.cluster.kill(1);
    service.hear("stopped working");
    site.cluster.start_all();
    service.await_work(&site);
}

fn works_with_tls_and_a_login(program: &str) {
    let site = Site::prepare(3).secured().start(&[]);
    let as_root = |script: &str| site.succeed(&format!("export RAFTKV_CERTS=certs/root; {script}"));
    site.succeed("for user in root shop; do raftkv certs add-user certs $user; done");
    as_root("raftkv user add root --role root --no-password; raftkv auth enable");
    as_root("raftkv user add shop --home shop/ --no-password; raftkv put shop/config/a 1");
    let token = as_root("raftkv user token add shop service 2>/dev/null");
    let by_token = format!("RAFTKV_CERTS=certs/client RAFTKV_USER=shop RAFTKV_PASSWORD={}", token.trim());
    for login in ["RAFTKV_CERTS=certs/shop", &by_token] {
        let mut service = Service::start(&site, &format!("env {login} {program}"), "one");
        service.hear_configuration(r#"{"config/a":"1"}"#);
        let report = format!("one {}\n", service.hear("working with fencing number "));
        eventually("the holder writes the report", || as_root("raftkv get shop/report") == report);
        assert_eq!(as_root("raftkv list --count shop/services/"), "1\n");
        service.signal(Signal::INT);
        assert_eq!(service.running.end().0, Some(0));
        assert_eq!(as_root("raftkv list --count shop/services/"), "0\n");
    }
}

/// Makes a test of each scenario, in a module for one program.
macro_rules! tests_of {
    ($module:ident, $interpreter:literal, $program:ident) => {
        tests_of!($module, $interpreter, $program:
            follows_the_configuration
            reloads_from_a_new_cluster
            outlasts_a_frozen_leader
            hands_the_lock_over
            stops_working_without_the_lock
            works_with_tls_and_a_login
        );
    };
    ($module:ident, $interpreter:literal, $program:ident: $($scenario:ident)*) => {
        mod $module {
            $(
                #[test]
                fn $scenario() {
                    super::require!($interpreter);
                    super::$scenario(super::$program);
                }
            )*
        }
    };
}

tests_of!(python, "python3", PYTHON);
tests_of!(node, "node", NODE);
