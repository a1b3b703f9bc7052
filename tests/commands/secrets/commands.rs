//! Runs each use of each command and its failures, and searches the output, the logs, the archive and the files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::cases::{Asks, Case, SETUP, WITH_NODE, WITHOUT_NODE};
use super::{KEY, Leaks, PASSWORD, VALUE, all_commands, has_marker};
use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{eventually, free_ports, require};

/// The value of the key `number/$KEY`.
const NUMBER: &str = "9223372036854775807";
/// The start of each token.
const TOKEN: &str = raftkv::api::access::TOKEN_PREFIX;
const TRIAL_LINE: &str = "would be refused: a client without a user may not put";

struct Search {
    site: Site,
    /// Nobody listens at this address.
    nowhere: String,
    /// The help of each command.
    helps: BTreeMap<&'static str, String>,
    leaks: Leaks,
}

impl Search {
    /// Runs `script` as root, with the markers as variables. Returns the exit status and both outputs.
    fn shell(&self, script: &str) -> (i32, String) {
        self.site.shell(&format!(
            "umask 022; export KEY={KEY} VALUE={VALUE} PASSWORD={PASSWORD} NOWHERE={} RAFTKV_NEW_PASSWORD={PASSWORD}
             if [ -e guest ]; then export RAFTKV_TOKEN_FILE=root; fi; exec < /dev/null\n{script}",
            self.nowhere
        ))
    }

    fn succeed(&self, script: &str) {
        let (status, output) = self.shell(script);
        assert_eq!(status, 0, "{output}");
    }

    /// An archive has only the latest lines of the log, so the trial needs its own archive.
    fn enable_authentication(&self) {
        self.succeed("raftkv auth enable --trial");
        eventually("the node logs the put", || {
            netcat(&self.site.cluster, 1).say(&format!("PUT trial/{KEY} {VALUE}")).hear("OK");
            self.site.cluster.log(1).contains(TRIAL_LINE)
        });
        self.succeed("raftkv support trial.tar.gz; raftkv auth enable");
    }

    fn run(&mut self, line: &str, asks: Asks) -> (i32, String) {
        let (status, output) = self.shell(line);
        // Messages name the range of numbers, and the start of a token.
        let output = output.replace(&format!(" to {NUMBER}"), "").replace(&format!("{TOKEN} "), "");
        let hidden = match asks {
            Asks::Nothing if !line.contains("$KEY") => &[PASSWORD, TOKEN, VALUE, NUMBER, KEY][..],
            Asks::Nothing | Asks::Keys => &[PASSWORD, TOKEN, VALUE, NUMBER],
            Asks::Values => &[PASSWORD, TOKEN],
            Asks::Token => &[PASSWORD, VALUE, NUMBER, KEY],
        };
        self.leaks.search(line, &output, hidden);
        (status, output)
    }

    fn has_option(&mut self, command: &'static str, option: &str) -> bool {
        let help = self.helps.entry(command).or_insert_with(|| self.site.succeed(&format!("raftkv {command} --help")));
        help.lines().any(|line| line.trim_start().starts_with(&format!("{option} ")))
    }

    /// Runs the command without rights, without a node, as it is, and once more with `--json`.
    fn try_case(&mut self, (command, arguments, status, asks): Case) {
        let line = |options: &str| format!("raftkv {command} {options} {arguments}");
        let mut patience = "";
        if self.has_option(command, "--server") {
            self.run(&line("--server $NOWHERE --timeout-ms 1"), asks);
            patience = "--timeout-ms 60000";
            self.run(&line(&format!("{patience} --token-file guest")), asks);
        }
        let (exit, output) = self.run(&line(patience), asks);
        assert_eq!(exit, status, "{}: {output}", line(patience));
        assert!(asks != Asks::Values || has_marker(&output, VALUE), "{}: {output}", line(patience));
        // The answer to a condition has the value for a script's next attempt.
        let has_condition = arguments.contains("--if-") || ["txn", "client", "demo"].contains(&command);
        if self.has_option(command, "--json") && !has_condition {
            self.run(&line(&format!("{patience} --json")), asks);
        }
    }

    /// Wrong logins, and requests that fail in the other protocols.
    fn try_other_failures(&mut self) {
        for line in [
            "RAFTKV_PASSWORD=$PASSWORD-wrong raftkv get c/$KEY --user root",
            "RAFTKV_PASSWORD=$PASSWORD raftkv get c/$KEY --user root:$PASSWORD",
            "RAFTKV_TOKEN=$PASSWORD raftkv get c/$KEY",
        ] {
            assert_ne!(self.run(line, Asks::Nothing).0, 0, "{line}");
        }
        self.succeed("raftkv user password root --new-password-file password; raftkv redis prefix --remove");
        for (line, statuses) in [
            (
                "-u root:$PASSWORD $HTTP/v1/kv/c/$KEY -X PUT -H 'X-Raftkv: 1' -H 'If-None-Match: *' -d $VALUE",
                &[412][..],
            ),
            ("-u root:$PASSWORD-wrong $HTTP/v1/kv/c/$KEY", &[401]),
            ("-H 'Origin: http://other.test' $HTTP/v1/kv/c/$KEY -X PUT -d $VALUE", &[403]),
            ("-u root:$PASSWORD $HTTP/metrics $HTTP/v1/status", &[200, 200]),
        ] {
            let (_, output) = self.run(&format!("curl -w '\\ncode=%{{http_code}}\\n' {line}"), Asks::Nothing);
            let codes = output.lines().filter_map(|line| line.strip_prefix("code=")?.parse::<u16>().ok());
            assert_eq!(Vec::from_iter(codes), statuses, "{line}: {output}");
        }
        let mut redis = netcat(&self.site.cluster, 1);
        let mut ask = |words: &[&str]| {
            let parts = String::from_iter(words.iter().map(|word| format!("\n${}\r\n{word}\r", word.len())));
            redis.say(&format!("*{}\r{parts}", words.len())).line()
        };
        assert_eq!(ask(&["AUTH", "root", PASSWORD]).trim_end(), "+OK");
        for (key, cause) in [(format!("c/{KEY}"), "not an integer"), (format!("number/{KEY}"), "overflow")] {
            let answer = ask(&["INCR", &key]);
            assert!(answer.contains(cause), "{answer}");
            self.leaks.search("INCR", &answer, &[VALUE, NUMBER]);
        }
    }

    fn search_logs(&mut self) {
        let archive = self.site.succeed("gzip -dc trial.tar.gz support.tar.gz");
        assert!(archive.contains(TRIAL_LINE));
        let all = [PASSWORD, TOKEN, VALUE, KEY];
        self.leaks.search("the support archive", &archive, &all);
        self.leaks.search("the node's log", &self.site.cluster.log(1), &all);
        self.leaks.search("the demo's log", &self.site.succeed("cat demo/node1.log"), &all);
        let audit_log = self.site.succeed("cat audit.log");
        assert!(has_marker(&audit_log, KEY), "{audit_log}");
        self.leaks.search("the audit log", &audit_log, &[PASSWORD, TOKEN, VALUE]);
    }

    /// Searches the names and the contents of all files that other users can read.
    fn search_open_files(&mut self, folder: &Path) {
        for path in folder.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
            let name = path.display().to_string();
            self.leaks.search("the name of a file", &name, &[KEY]);
            if path.metadata().unwrap().permissions().mode() & 0o077 == 0 {
                continue;
            }
            if path.is_dir() {
                self.search_open_files(&path);
            } else {
                let content = fs::read(&path).unwrap();
                self.leaks.search(&name, &String::from_utf8_lossy(&content), &[PASSWORD, VALUE, KEY]);
            }
        }
    }
}

#[test]
fn each_command_has_a_case() {
    let tried = BTreeSet::from_iter(WITH_NODE.iter().chain(WITHOUT_NODE).map(|(command, ..)| command.to_string()));
    assert_eq!(Vec::from_iter(all_commands().symmetric_difference(&tried)), [""; 0]);
}

#[test]
fn no_output_log_archive_or_open_file_has_a_secret_that_nobody_has_asked_for() {
    require!("curl");
    let mut site = Site::prepare(1);
    site.cluster.put_before(1, &["env", "RUST_LOG=trace"]);
    let audit_log = site.path("audit.log").display().to_string();
    let site = site.start(&["--slow-ms", "0", "--audit-log", &audit_log, "--audit-writes"]);
    let nowhere = format!("127.0.0.1:{}", free_ports(1)[0]);
    let mut search = Search { site, nowhere, helps: BTreeMap::new(), leaks: Leaks::default() };
    search.succeed(SETUP);
    search.enable_authentication();

    WITH_NODE.iter().for_each(|case| search.try_case(*case));
    search.try_other_failures();
    search.site.cluster.stop(1);
    WITHOUT_NODE.iter().for_each(|case| search.try_case(*case));

    search.search_logs();
    search.search_open_files(&search.site.path(""));
    search.leaks.assert_none();
}
