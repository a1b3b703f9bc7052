//! The tips for the foreign commands of both programs.

use raftkv_wire::LineReader;

use super::*;
use crate::prompt::interpreter::Command as PromptCommand;

fn words(line: &str) -> Vec<String> {
    shlex::split(line).unwrap()
}

fn tips_for(line: &str) -> Vec<String> {
    for_words(&words(line))
}

/// The commands that the tips for `line` suggest.
fn suggested(line: &str) -> Vec<String> {
    tips_for(line).iter().filter_map(|tip| Some(tip.split_once("use: raftkv ")?.1.to_string())).collect()
}

#[track_caller]
fn assert_parses(parser: &mut Command, command: &str) {
    // The parser would read the folder. An empty name turns TLS off.
    let parsed =
        parser.try_get_matches_from_mut(words(&format!("raftkv {}", command.replace("--certs DIR", "--certs="))));
    // The message of `--help` or `--version` goes to standard output.
    if let Some(error) = parsed.err().filter(clap::Error::use_stderr) {
        panic!("{command}: {error}");
    }
}

#[track_caller]
fn assert_translations(translations: &[(&str, &str)]) {
    let mut parser = PROGRAM.clone();
    for (typed, expected) in translations {
        assert_eq!(suggested(typed), [*expected], "{typed}");
        assert_parses(&mut parser, expected);
    }
}

#[test]
fn a_command_of_etcdctl_is_translated_with_its_arguments() {
    assert_translations(&[
        ("get --prefix a/", "list a/ --values"),
        ("get a/ --prefix --keys-only --limit=3 --order=DESCEND", "list a/ --reverse --limit 3"),
        ("get '' --prefix --count-only", "list '' --count"),
        ("get --from-key a", "list --from a --values"),
        ("get a c --rev 4", "list --from a --before c --values --revision 4"),
        ("get a --rev=4 --print-value-only -w json", "get a --json --revision 4"),
        ("put a 'b c' --lease=00000000000000ff", "put a 'b c' --lease 255"),
        ("get a --print-value-only", "get a --raw"),
        ("put a", "put a -"),
        ("del a", "delete a"),
        ("del --prefix a/", "delete --prefix a/"),
        ("watch --prefix a/ --rev 4 -- env", "watch a/ --from 4 -- env"),
        ("watch a --prev-kv", "watch --key a --previous"),
        ("lock --ttl 20 a make all", "lock a --ttl 20s -- make all"),
        ("lock a", "lock a -- sleep infinity"),
        ("help snapshot save a.db", "backup a.db --format etcd"),
        ("lease grant 60", "lease grant 60s"),
        ("lease revoke 1f", "lease end 31"),
        ("lease timetolive 17", "lease show 23"),
        ("lease keep-alive --once 17", "lease keep 23"),
        ("lease revoke 17 -w simple", "lease end 23"),
        ("--server a member remove 17", "member remove 17 --server a"),
        ("move-leader 10", "transfer 16"),
        ("get a --prefix --count-only --limit 1", "list a --count"),
        ("watch a --key k.pem --cert c.pem", "watch --key a --certs DIR"),
        ("--server a watch b", "watch b --server a"),
        ("member list -w table", "member list"),
        ("member remove 1a", "member remove 26"),
        ("member update 2 --peer-urls=http://b:2380", "member move 2 b:2380"),
        ("move-leader 2", "transfer 2"),
        ("endpoint status --cluster -w json", "status --json"),
        ("snapshot save a.db", "backup a.db --format etcd"),
        ("snapshot status a.db", "verify a.db"),
        ("etcdutl snapshot restore a.db --name a --data-dir d", "restore a.db --data-dir d"),
        ("user passwd ada", "user password ada"),
        ("user grant-role ada r", "user grant ada r"),
        ("role grant-permission r read --prefix=true a/", "role grant r read --prefix a/"),
        ("role grant-permission r readwrite a c", "role grant r readwrite --from a --before c"),
        ("role revoke-permission r '' --from-key", "role revoke r --all"),
        ("--endpoints=http://a:2379,b:7 --command-timeout 2s get k", "get k --server a,b:7 --timeout-ms 2s"),
        ("--endpoints a --endpoints b get k", "get k --server a --server b"),
        ("--cacert c --cert c --key k watch a/", "watch --key a/ --certs DIR"),
        ("--server a --user ada auth status", "auth status --server a --user ada"),
    ]);
}

#[test]
fn a_command_of_redis_cli_is_translated_in_any_letter_case() {
    assert_translations(&[
        ("GET a", "get a"),
        ("Set a B ex 10 NX", "put --ttl 10s --if-absent a B"),
        ("-x set a", "put a -"),
        ("set a", "put a -"),
        ("put a b EX 30", "put --ttl 30s a b"),
        ("delete -h b a", "delete a --server b"),
        ("PUT a -- -b", "put a -- -b"),
        ("PSETEX a 500 b", "put --ttl 500ms a b"),
        ("decrby a 5", "add a -5"),
        ("DECRBY a -5", "add a 5"),
        ("TTL a", "expiry a"),
        ("keys '*'", "list"),
        ("scan 0 MATCH 'a:*' COUNT 9", "list a:"),
        ("--scan --pattern 'a:*'", "list a:"),
        ("ROLE", "status"),
        ("ROLE LIST", "role list"),
        ("-p 5002 -h b --raw get a", "get a --raw --server b:5002"),
        ("-u redis://b:6379/0 info memory", "status --server b"),
        ("-p 5002", "client --server 127.0.0.1:5002"),
    ]);
}

#[test]
fn each_command_in_the_tables_exists_with_its_options() {
    let mut parser = PROGRAM.clone();
    for (_, instead) in etcdctl::COMMANDS.iter().chain(redis_cli::COMMANDS).chain(OTHER_COMMANDS) {
        let (Use(template) | Noted(template, _)) = instead else { continue };
        let names = ["TIME", "AMOUNT", "LEASE", "ID", "SHELL"];
        let mut typed = Typed::parse(&words("500 1 1 1 bash"));
        let command = fill(template, &names, &mut typed).words.join(" ");
        assert_parses(&mut parser, &command.replace("WHEN", "1").replace("ID", "1").replace("FILE", "a.db"));
    }
}

#[test]
fn an_ambiguous_command_gets_both_meanings() {
    assert_eq!(suggested("del a c"), ["delete a", "delete c", "delete a --before c"]);
    assert_eq!(suggested("--user u del a c").len(), 3);
    assert_eq!(suggested("get a c"), ["get 'a c'", "list --from a --before c --values"]);
}

#[test]
fn a_missing_equivalent_is_said_to_be_missing() {
    for (typed, says) in [
        ("compaction 5", "compacts the history by itself"),
        ("defrag --cluster", "no command for this"),
        ("del '' --prefix", "refuses the empty prefix"),
        ("del a --prefix --dry-run", "counts them with --count"),
        ("check perf", "no built-in load test"),
        ("config set a b", "only at startup"),
        ("strlen a", "redis-cli -p 5001 STRLEN"),
        ("set a b keepttl", "redis-cli -p 5001 SET"),
        ("HSET a b c", "hashes are not supported"),
    ] {
        assert!(suggested(typed).is_empty() && tips_for(typed).concat().contains(says), "{:?}", tips_for(typed));
    }
    assert_eq!(tips_for("put a b --prev-kv")[0], "raftkv put has no option --prev-kv");
}

#[test]
fn a_translation_that_would_lose_a_part_of_the_line_is_not_suggested() {
    let words = [
        "set k hello world",
        "-x set k v",
        "set k -",
        "setex k 10",
        "setnx k hello world",
        "mk k",
        "rm a b",
        "del --prefix a b",
        "del --range a b c",
        "del --prefix -- -a",
        "get a b --prefix",
        "lease revoke 1 2",
        "acl deluser ada bob",
        "user passwd ada:b",
        "role grant-permission r write a b --prefix",
        "member update 2 --peer-urls=http://a:1,http://b:1",
        "--user root put a b c",
        "role grant r read --key a",
        "del '' b",
        "get a '' -w json",
        "put a - -w json",
        "setex k 5m v",
        "scan 17",
        "WATCH a",
        "watch --rev 3 -- env",
        "CLIENT NO-EVICT",
        "lease keep-alive 1f",
        "txn -i",
        "elect a",
        "get a --rev 010",
        "lock a -w 5 -- env",
        "--endpoints unix:///a get k",
        "user add a:b --no-password -w json",
        "snapshot restore a.db --initial-cluster a=http://a:1,b=http://b:1",
    ];
    let options = [
        "del a --prefix=maybe",
        "del a --prev-kv",
        "-r 5 incr a",
        "put a b --prev-kv",
        "get a -w json --rev",
        "member add b --peer-urls=http://b:1 --learner",
    ];
    let conditions =
        ["set k v --swap-with-value old", "rm k --with-value v", "msetnx a b", "keys 'a*b'", "scan 0 type hash"];
    let placeholders = ["expire k 10", "pexpire k 10", "persist k", "del a --from-key", "del --range a", "flushall"];
    for typed in [&words[..], &options, &conditions, &placeholders].concat() {
        assert!(suggested(typed).is_empty() && !tips_for(typed).is_empty(), "{typed}: {:?}", tips_for(typed));
    }
}

#[test]
fn a_line_for_another_database_only_leads_to_redis_cli() {
    for typed in ["-n 3 del k", "-n 3 flushdb", "-n 3", "-u redis://a/3 del k", "-u redis://u:p/0@a:1/3 set k v get"] {
        let tips = tips_for(typed);
        assert!(matches!(&tips[..], [tip] if tip.contains("redis-cli -n 3 at")), "{typed}: {tips:?}");
    }
    assert_translations(&[("-n 0 del k", "delete k"), ("-u redis://u:p/3@a/0 del k", "delete k --user u --server a")]);
}

#[test]
fn a_flag_is_turned_off_in_each_of_gos_spellings() {
    for off in ["0", "f", "F", "false", "False", "FALSE"] {
        assert_eq!(suggested(&format!("del a --prefix={off}")), ["delete a"]);
    }
    assert_translations(&[("del a --prefix --prefix=0", "delete a"), ("del a --prefix=T", "delete --prefix a")]);
}

#[test]
fn no_tip_repeats_a_password() {
    for typed in [
        "-a hunter2 get a",
        "--user root:hunter2 get a",
        "get a --user=root:hunter2 -w json",
        "--user root --password hunter2 member list",
        "-u redis://root:hunter2,hunter2@a get a",
        "user add ada:hunter2 --interactive=false",
        "USER ADD ada hunter2",
        "user add ada --new-user-password hunter2",
        "user passwd ada hunter2",
        "AUTH hunter2",
        "auth ada hunter2",
        "hello 3 auth ada hunter2",
        "acl setuser ada on '>hunter2'",
        "config set requirepass hunter2",
        "del k -a hunter2",
        "del k -ahunter2",
        "del k --secret hunter2",
        "--user root get k -a hunter2",
        "get k -w json --token hunter2",
        "watch k -w json --pass hunter2",
        "--user root user password ada hunter2",
        "--user root user pasword ada hunter2",
        "--user root auth enable hunter2",
        "user password ada hunter2 --endpoints a",
        "user token add ada t hunter2 --endpoints a",
        "-u redis://hunter2@a get a",
        "make-mirror --dest-password hunter2 b",
    ] {
        let tips = tips_for(typed);
        assert!(!tips.is_empty() && !tips.concat().contains("hunter2"), "{typed}: {tips:?}");
    }
}

#[test]
fn a_mistake_without_a_foreign_command_is_left_to_the_parser() {
    for typed in [
        "",
        "gte a",
        "get a --revison 4",
        "put a b c",
        "auth enabel",
        "role ad r",
        "list --limit x",
        "--nonsense",
        "node --id 1 --cert c",
    ] {
        assert_eq!(tips_for(typed), [""; 0], "{typed}");
    }
}

#[test]
fn a_foreign_command_that_raftkv_accepts_with_another_meaning_gets_a_warning() {
    assert!(warning(&words("user add ada:secret")).is_some() && warning(&words("client LIST")).is_some());
    assert!(warning(&words("user add ada")).is_none() && warning(&words("client a:5001")).is_none());
}

#[test]
fn only_a_host_turns_a_request_for_help_into_a_foreign_command() {
    for line in ["-h a", "-h a set k v", "put -h a k v", "put k v -h a", "-h node get k"] {
        assert!(names_host(&words(line)), "{line}");
    }
    for line in ["-h", "put -h", "put k v -h", "-h put", "member -h add", "get -h --json", "put --help a"] {
        assert!(!names_host(&words(line)), "{line}");
    }
}

#[test]
fn each_line_that_the_prompt_suggests_is_valid() {
    for (.., advice) in prompt::LINE_COMMANDS.iter().filter(|(.., advice)| !advice.starts_with("use TXN")) {
        let Some(form) = advice.strip_prefix("use ").and_then(|rest| rest.split([',', ';']).next()) else { continue };
        let line = form.replace(" revision", " 1").replace(" id", " 1").replace(" n", " 1");
        assert!(LineReader::default().read(line.as_bytes()).is_ok(), "{line}");
    }
}

#[test]
fn the_prompt_leads_to_a_line_or_to_the_shell() {
    for (line, says) in [
        ("get secret --prefix", "use SCAN prefix"),
        ("del --prefix secret", "use PREFIX DELETE prefix"),
        ("SET secret secret EX 10", "use TTL 30s PUT key value"),
        ("SET secret secret NX EX 10", "use IF ABSENT TTL 30s PUT key value"),
        ("SET secret secret NX GET", "no exact counterpart"),
        ("get secret --prefix=false", "no exact counterpart"),
        ("get secret --rev 0", "no exact counterpart"),
        ("watch secret --rev 4", "use KEY WATCH key FROM revision"),
        ("PERSIST secret", "no line changes only the TTL"),
        ("LEASE 1f PUT secret secret", "in decimal: 31"),
        ("SET secret secret", "use PUT key value"),
        ("lease revoke 7", "use LEASE END id"),
        ("snapshot save secret", "in a shell, use: raftkv backup FILE"),
        ("snapshot secret", "takes no arguments"),
        ("member remove 7", "in a shell, use: raftkv member remove"),
        ("auth enable", "in a shell, use: raftkv auth enable"),
        ("AUTH secret", "use LOGIN name password"),
        ("backup secret", "in a shell, use: raftkv backup"),
        ("hset secret a b", "hashes are not supported"),
        ("defrag", "by themselves"),
        ("nonsense", "HELP lists them"),
    ] {
        let PromptCommand::Wrong(mut error) = PromptCommand::read(line.as_bytes(), &mut LineReader::default()) else {
            panic!("{line} is valid")
        };
        prompt::improve(&mut error, line.as_bytes());
        assert!(error.message.contains(says) && !error.message.contains("secret"), "{line}: {error}");
    }
}
