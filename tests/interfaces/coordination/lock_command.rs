//! `raftkv lock` with holders that are killed, frozen or cut off.

use std::process::Command;

use rustix::process::{Pid, Signal, getpgid, kill_process_group};

use crate::common::talk::Running;
use crate::common::terminal::Terminal;
use crate::common::{Processes, RAFTKV, require, signal, skip};

#[test]
fn the_exit_status_tells_the_outcome_of_the_command() {
    let cluster = Processes::start(1);
    let mut holder = Running::start(
        &cluster,
        "lock --ttl 1m taken",
        "trap 'trap \"exit 42\" TERM; echo once' TERM; echo held; for turn in $(seq 6000); do sleep 0.01; done 2>&-",
    );
    holder.talk.hear("held");
    for (words, script, status, said) in [
        ("lock a", "sleep 600 & exit 9", 9, ""),
        ("lock --wait 0s a", "kill -KILL $$", 137, ""),
        ("lock --wait 0s a -- /nowhere", "", 127, "can't start"),
        ("lock --wait 0s a -- /", "", 126, "can't start"),
        ("lock --wait 10ms taken", "exit 0", 6, "a program has the lock"),
        ("lock taken --holder", "", 0, &format!("process {} on", holder.process.id())),
        ("lock a", &format!("{RAFTKV} lease end $RAFTKV_LEASE"), 7, "lost"),
        ("lock a", "kill -KILL $(cut -d ' ' -f 5 /proc/$$/stat); sleep 600", 7, "somebody has killed"),
        (
            "lock a",
            &format!("{RAFTKV} lease end $RAFTKV_LEASE; sleep 600"),
            7,
            "was ended: somebody has ended its lease",
        ),
        ("lock a", &format!("{RAFTKV} put --lease $RAFTKV_LEASE k v; {RAFTKV} delete lock/a/$RAFTKV_LEASE"), 7, "lost"),
        ("lock a true", "", 2, "raftkv lock a -- true"),
        ("lock ", "exit 0", 1, "0 bytes"),
    ] {
        let (code, output) = Running::start(&cluster, words, script).end();
        assert!(code == Some(status) && output.contains(said), "{words}: {code:?} {output}");
    }
    signal(&holder.process, Signal::TERM);
    holder.talk.hear("once");
    signal(&holder.process, Signal::TERM);
    assert_eq!(holder.end().0, Some(42));
    assert_eq!(Running::start(&cluster, "list", "").end(), (Some(0), String::new()));
}

#[test]
fn holders_with_and_without_a_value_share_one_lock_and_others_see_who_has_it() {
    let cluster = Processes::start(1);
    let run = |words| Running::start(&cluster, words, "").end();
    assert_eq!(run("lock a --holder -e"), (Some(5), String::new()));
    let mut observer = Running::start(&cluster, "lock a --holder --watch", "");
    observer.talk.hear("(nil)");
    let mut holder = Running::start(&cluster, "lock a --value one:80", "read line");
    observer.talk.hear("one:80");
    let (status, said) = run("lock a --wait 0s -- true");
    assert!(status == Some(6) && said.contains("a program has the lock") && !said.contains("one:80"), "{said}");
    assert!(run("lock a --holder --json").1.contains(r#""value":"one:80""#));
    holder.talk.say("end");
    observer.talk.hear("(nil)");
    let plain = Running::start(&cluster, "lock a", "read line");
    assert!(observer.talk.line().contains(&format!("process {} on", plain.process.id())));
    assert_eq!(run("lock a --value two:80 --wait 0s -- true").0, Some(6));
    for words in ["lock a --holder -- true", "lock a --watch -- true", "lock a --holder --value v", "lock a --value v"]
    {
        assert_eq!(run(words).0, Some(2), "{words}");
    }
}

#[test]
fn a_holder_without_a_cluster_kills_a_command_that_ignores_sigterm() {
    let cluster = Processes::start(1);
    let mut holder = Running::start(
        &cluster,
        "lock --ttl 8s a",
        // SIGTERM ends the outer shell at once. The group of `timeout` still gets its time.
        "timeout 600 sh -c \"trap 'sleep 0.1; echo warned' TERM; echo held; for turn in 1 2 3 4; do sleep 200; done\"; true",
    );
    holder.talk.hear("held");
    cluster.signal(1, Signal::STOP);
    let (status, output) = holder.end();
    assert!(
        status == Some(7)
            && output.contains("warned")
            && output.contains("was ended: the lease of 8s got no keep-alive"),
        "{status:?} {output}"
    );
}

/// Each holder appends its fencing number to a file until it is ended. A lower number after a higher one shows two holders.
#[test]
fn a_lock_changes_hands_while_leaders_are_killed_and_holders_are_frozen() {
    const SCRIPT: &str = "trap '' TERM; write() { echo $RAFTKV_FENCING >> fence; }; write; echo $$
                          for turn in $(seq 6000); do write; sleep 0.01; done";
    let mut cluster = Processes::start(3);
    let start = |cluster: &Processes| Running::start(cluster, "lock --ttl 4s a", SCRIPT);
    let mut holder = start(&cluster);
    holder.talk.line();
    for fault in [Signal::STOP, Signal::KILL, Signal::STOP, Signal::KILL] {
        let (mut next, leader) = (start(&cluster), cluster.leader());
        signal(&holder.process, fault);
        cluster.kill(leader);
        next.talk.line().parse::<i32>().expect("the next command runs");
        cluster.spawn(leader);
        signal(&holder.process, Signal::CONT);
        assert_eq!(holder.end().0, (fault == Signal::STOP).then_some(7));
        holder = next;
    }
    let written = std::fs::read_to_string(cluster.directory.path().join("fence")).unwrap();
    let mut numbers: Vec<u64> = written.lines().map(|line| line.parse().unwrap()).collect();
    numbers.dedup();
    assert!(numbers.is_sorted() && numbers.len() == 5, "{numbers:?}");
}

/// Nothing can end the command of a frozen machine. Only the file's check of the fencing number keeps its write out.
#[test]
fn a_file_refuses_the_write_of_a_holder_whose_machine_was_frozen() {
    const SCRIPT: &str = "echo $$; while read line; do
        if [ $RAFTKV_FENCING -ge $(cat fence) ]; then echo $RAFTKV_FENCING > fence; echo written; else echo refused; fi; done";
    let cluster = Processes::start(1);
    std::fs::write(cluster.directory.path().join("fence"), "0").unwrap();
    let mut old = Running::start(&cluster, "lock --ttl 4s a", SCRIPT);
    let command = Pid::from_raw(old.talk.line().parse().unwrap()).unwrap();
    old.talk.say("").hear("written");
    signal(&old.process, Signal::STOP);
    kill_process_group(getpgid(Some(command)).unwrap(), Signal::STOP).unwrap();
    let mut new = Running::start(&cluster, "lock a", SCRIPT);
    new.talk.line();
    new.talk.say("").hear("written");
    rustix::process::kill_process(command, Signal::CONT).unwrap();
    old.talk.say("").hear("refused");
    signal(&old.process, Signal::CONT);
    assert_eq!(old.end().0, Some(7));
}

#[test]
fn the_command_reads_the_terminal_and_gives_it_back() {
    require!("script");
    let cluster = Processes::start(1);
    let ask = "sh -c 'echo name?; read name; echo hello $name'";
    let lock = format!("{RAFTKV} lock --server {} a --", cluster.address(1));
    let line = format!("{lock} {ask}; {lock} {} < {RAFTKV}; {ask}", ask.replace("read name", "read name < /dev/tty"));
    let mut terminal = Terminal::run(&line, cluster.directory.path());
    for (keys, answer) in [("\x1aada\r", "hello ada"), ("eve\r", "hello eve"), ("bob\r", "hello bob")] {
        terminal.expect("name?");
        terminal.type_in(keys);
        terminal.expect(answer);
    }
    let mut terminal = Terminal::run(&format!("{lock} {ask} | cat"), cluster.directory.path());
    terminal.expect("the command waits for the terminal");
    terminal.type_in("\x03");
    terminal.end();
}

#[test]
fn ctrl_c_reaches_the_command_and_the_script_around_the_lock() {
    require!("script");
    let cluster = Processes::start(1);
    let lock = format!("{RAFTKV} lock --server {} a -- sh -c 'echo held; exec sleep 600'", cluster.address(1));
    let mut terminal = Terminal::run(&format!("trap 'echo script ends' INT; {lock}; true"), cluster.directory.path());
    terminal.expect("held");
    terminal.type_in("\x03");
    terminal.expect("script ends");
}

/// The process group and the session of `raftkv lock` have no id in a new namespace.
#[test]
fn a_lock_works_in_a_container_that_has_no_session_of_its_own() {
    let contained = |words: &[&str]| Command::new("unshare").args(["--pid", "--kill-child"]).args(words).output();
    if !contained(&["--mount-proc", "true"]).is_ok_and(|output| output.status.success()) {
        return skip("only root can create namespaces");
    }
    let cluster = Processes::start(1);
    let line = format!("{RAFTKV} lock --server {} a -- echo held; exit $?", cluster.address(1));
    // Without the first option, /proc shows the ids from outside.
    for option in ["--mount-proc", "--fork"] {
        let output = contained(&[option, "sh", "-c", &line]).unwrap();
        assert!(output.status.success() && output.stdout == b"held\n", "{output:?}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn the_commands_of_a_lock_and_a_watch_get_the_huge_pages_of_their_shell() {
    let site = crate::common::site::Site::prepare(1).start(&[]);
    site.cluster.client().put("k", "v").unwrap();
    let show = "sed -n /THP_enabled/p /proc/self/status";
    for command in ["lock job", "watch k --from 1 --limit 1"] {
        site.expect(&format!("raftkv {command} --timeout-ms 60000 -- {show}"), 0, &site.succeed(show));
    }
}
