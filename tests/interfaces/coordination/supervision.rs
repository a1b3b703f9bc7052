//! The commands under `raftkv watch` and `raftkv lock`, their helpers, and signals to process 1 of a container.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::common::talk::Running;
use crate::common::terminal::Terminal;
use crate::common::{Processes, RAFTKV, commands, eventually, require, signal, skip};

/// A cluster whose first revision is a value that no pipe holds whole.
fn cluster_with_a_change() -> Processes {
    let cluster = Processes::start(1);
    cluster.client().put("k", vec![b'v'; 500_000]).unwrap();
    cluster
}

/// The output ends only when the command and its helper have ended.
#[test]
fn a_stopped_watch_passes_the_signal_on_and_ends_by_it() {
    let cluster = cluster_with_a_change();
    for (sent, name) in [(Signal::TERM, "TERM"), (Signal::HUP, "HUP"), (Signal::KILL, "TERM")] {
        let script = format!("trap 'echo got {name}; exit 1' {name}; sh -c 'echo runs; exec sleep 600' & wait");
        let mut watch = Running::start(&cluster, "watch --from 1", &script);
        watch.talk.hear("runs");
        signal(&watch.process, sent);
        watch.talk.hear(&format!("got {name}"));
        let (_, rest) = watch.end();
        assert_eq!(watch.process.wait().unwrap().signal(), Some(sent.as_raw()));
        assert_eq!(rest.contains("--from 1 resumes"), sent != Signal::KILL, "{rest}");
    }
}

#[test]
fn a_stopped_watch_kills_a_command_that_ignores_the_signal() {
    let cluster = cluster_with_a_change();
    for sent in [Signal::TERM, Signal::KILL] {
        let mut watch = Running::start(&cluster, "watch --from 1", "trap '' TERM; echo runs; sleep 600");
        watch.talk.hear("runs");
        signal(&watch.process, sent);
        let (_, rest) = watch.end();
        assert_eq!(rest.contains("the command gets SIGKILL"), sent == Signal::TERM, "{rest}");
    }
}

#[test]
fn the_command_of_a_watch_may_leave_a_server_running() {
    let cluster = cluster_with_a_change();
    let mut watch = Running::start(&cluster, "watch --from 1 --limit 1", "mkfifo asks; cat asks &");
    assert!(watch.process.wait().unwrap().success());
    let asks = cluster.directory.path().join("asks");
    std::thread::spawn(move || std::fs::write(asks, "alive\n"));
    assert_eq!(watch.end(), (Some(0), "alive\n".to_string()));
}

/// The first command leaves a server. The stop of the watch during the second command must not reach it.
#[test]
fn a_server_of_an_earlier_command_outlives_the_stop_of_a_later_one() {
    let cluster = cluster_with_a_change();
    cluster.client().put("k", "2").unwrap();
    let script = "if [ $RAFTKV_REVISION = 1 ]; then mkfifo asks; cat asks & else echo runs; exec sleep 600; fi";
    let mut watch = Running::start(&cluster, "watch --from 1", script);
    watch.talk.hear("runs");
    signal(&watch.process, Signal::TERM);
    watch.process.wait().unwrap();
    let asks = cluster.directory.path().join("asks");
    std::thread::spawn(move || std::fs::write(asks, "alive\n"));
    assert!(watch.end().1.ends_with("alive\n"));
}

#[test]
fn a_killed_watch_ends_its_command_also_after_earlier_commands() {
    let cluster = cluster_with_a_change();
    (2..=9).for_each(|value| _ = cluster.client().put("k", value.to_string()).unwrap());
    let script =
        "[ $RAFTKV_REVISION = 9 ] || exit 0; trap 'echo got TERM; exit' TERM; sh -c 'echo runs; exec sleep 600' & wait";
    let mut watch = Running::start(&cluster, "watch --from 1", script);
    watch.talk.hear("runs");
    signal(&watch.process, Signal::KILL);
    watch.talk.hear("got TERM");
    watch.end();
}

#[test]
fn a_server_that_inherits_the_unread_value_does_not_keep_the_watch() {
    let cluster = Processes::start(1);
    cluster.client().put("k", vec![b'v'; 512 * 1024]).unwrap();
    let mut watch =
        Running::start(&cluster, "watch --from 1 --limit 1", "mkfifo asks; setsid -f cat asks; echo started");
    watch.talk.hear("started");
    eventually("the watch ends", || watch.process.try_wait().unwrap().is_some());
    std::fs::write(cluster.directory.path().join("asks"), "alive\n").unwrap();
    assert_eq!(watch.end(), (Some(0), "alive\n".to_string()));
}

#[test]
fn the_signals_for_users_reach_the_command_and_end_nothing() {
    let cluster = cluster_with_a_change();
    let script =
        "trap 'echo got USR1' USR1; trap 'echo got USR2; exit' USR2; echo runs; while :; do sleep 1 & wait; done";
    for words in ["lock a", "watch --from 1 --limit 1"] {
        let mut running = Running::start(&cluster, words, script);
        running.talk.hear("runs");
        for (sent, name) in [(Signal::USR1, "USR1"), (Signal::USR2, "USR2")] {
            signal(&running.process, sent);
            running.talk.hear(&format!("got {name}"));
        }
        assert!(running.end().0.is_some(), "{words} was killed");
    }
}

/// The worker would die of each signal except SIGWINCH, which it reports.
#[test]
fn the_signals_of_servers_reach_the_command_alone() {
    let cluster = Processes::start(1);
    let script = "for name in HUP USR1 USR2 WINCH QUIT; do trap \"echo got $name\" $name; done; trap : TERM
        env --default-signal sh -c 'trap \"echo worker resized\" WINCH; trap \"echo worker stopped; exit\" TERM; echo runs
            while :; do sleep 1 & wait; done' &
        while kill -0 $! 2>&-; do wait $!; done; echo worker ended";
    for words in ["lock a", "lease register a b --unregister-on INT"] {
        let mut running = Running::start(&cluster, words, script);
        running.talk.hear("runs");
        let signals = [Signal::HUP, Signal::USR1, Signal::USR2, Signal::WINCH, Signal::QUIT];
        for (sent, name) in signals.into_iter().zip(["HUP", "USR1", "USR2", "WINCH", "QUIT"]) {
            signal(&running.process, sent);
            running.talk.hear(&format!("got {name}"));
        }
        signal(&running.process, Signal::TERM);
        assert_eq!(running.end().1, "worker stopped\nworker ended\n", "{words}");
    }
}

#[test]
fn a_signal_that_raftkv_inherits_as_ignored_reaches_a_server_that_handles_it() {
    let cluster = Processes::start(1);
    let server = "env --default-signal=QUIT sh -c 'trap \"exit 42\" QUIT; echo runs; while :; do sleep 0.05; done'";
    let mut running = Running::start_line(&cluster, &format!("env --ignore-signal=QUIT raftkv lock a -- {server}"));
    running.talk.hear("runs");
    // The handler is installed only after the command's start.
    eventually("the server stops", || {
        signal(&running.process, Signal::QUIT);
        running.process.try_wait().unwrap().is_some()
    });
    assert_eq!(running.end().0, Some(42));
}

#[test]
fn a_command_under_nohup_gets_no_sighup() {
    let cluster = Processes::start(1);
    let job = "env --default-signal=HUP sh -c 'trap \"echo runs\" USR1; echo runs; while :; do sleep 0.05; done'";
    for words in ["lock a", "lease register a b"] {
        let mut running = Running::start_line(&cluster, &format!("nohup raftkv {words} -- {job}"));
        running.talk.hear("runs");
        // The first answer shows that raftkv has all its handlers. The last one would follow a forwarded SIGHUP.
        for _ in 0..3 {
            signal(&running.process, Signal::HUP);
            signal(&running.process, Signal::USR1);
            running.talk.hear("runs");
        }
    }
}

#[test]
fn sigquit_takes_a_waiting_lock_out_of_the_queue() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let _holder = client.lock("a", std::time::Duration::from_secs(600)).unwrap();
    let mut waiter = Running::start_line(&cluster, "prlimit --core=0 raftkv lock a --ttl 10m -- true");
    let mut queue_length = || client.list("lock/", None, 0).unwrap().keys.len();
    eventually("the command waits", || queue_length() == 2);
    signal(&waiter.process, Signal::QUIT);
    assert_eq!(waiter.process.wait().unwrap().signal(), Some(Signal::QUIT.as_raw()));
    assert_eq!(queue_length(), 1);
}

#[test]
fn the_command_of_a_watch_asks_the_same_cluster() {
    let cluster = cluster_with_a_change();
    let script = format!("{RAFTKV} list; echo \"[${{RAFTKV_CERTS-unset}}]\"");
    let mut watch = Command::new(RAFTKV);
    watch.args(["watch", "--server", &cluster.address(1), "--from", "1", "--limit", "1", "--", "sh", "-c"]);
    // The first line keeps a command without the address away from the default port.
    watch.arg(format!("[ -n \"$RAFTKV_SERVERS\" ] || exit 9\n{script}")).env_remove("RAFTKV_SERVERS");
    assert_eq!(commands::text(&watch.output().unwrap().stdout), "k\n[]\n");
}

#[test]
fn the_command_of_a_watch_gets_the_terminal_when_it_asks_and_ctrl_c_still_ends_the_watch() {
    require!("script");
    let cluster = cluster_with_a_change();
    cluster.client().put("k", "2").unwrap();
    // dash never runs the trap for a signal that comes just before a `read`. So the command waits in a loop.
    let ask = "trap \"exit 0\" INT; echo name?; read name < /dev/tty; echo hello $name; \
               until [ $name = ada ]; do sleep 1; done";
    let watch = format!("{RAFTKV} watch --server {} --from 1 -- sh -c '{ask}'", cluster.address(1));
    let mut terminal = Terminal::run(&format!("trap 'echo script ends' INT; {watch}; true"), cluster.directory.path());
    for name in ["ada", "eve"] {
        terminal.expect("name?");
        terminal.type_in(&format!("{name}\r"));
        terminal.expect(&format!("hello {name}"));
    }
    terminal.type_in("\x03");
    terminal.expect("script ends");
}

/// The helper begins its work only when the command has ended and closed the pipe.
#[test]
fn a_helper_finishes_under_the_lock() {
    let cluster = Processes::start(1);
    let script = format!("mkfifo log; (cat log; {RAFTKV} list lock/ | cut -c -7) & exec 3> log; echo line >&3; exit 9");
    assert_eq!(Running::start(&cluster, "lock a", &script).end(), (Some(9), "line\nlock/a/\n".to_string()));
}

#[test]
fn a_helper_that_stays_gets_sigterm_and_then_sigkill_with_a_message() {
    let cluster = Processes::start(1);
    let script = "(trap 'echo warned' TERM; for turn in 1 2; do sleep 600; done) 2>&- &";
    let (status, output) = Running::start(&cluster, "lock a", script).end();
    let [term, "warned", kill] = output.lines().collect::<Vec<_>>()[..] else { panic!("{output}") };
    assert!(term.contains("get SIGTERM") && term.contains("sleep") && kill.contains("get SIGKILL"), "{output}");
    assert_eq!(status, Some(0));
}

/// Process 1 of a new namespace, and the process outside that waits for it.
struct Container {
    outside: Child,
}

impl Container {
    fn is_possible() -> bool {
        Command::new("unshare").args(["--pid", "--fork", "true"]).output().is_ok_and(|output| output.status.success())
    }

    /// Returns after the first line of output.
    fn start(cluster: &Processes, words: &[&str], input: &str) -> Container {
        let mut command = Command::new("unshare");
        command.args(["--pid", "--kill-child", "env", "--default-signal", RAFTKV]).args(words);
        command.env("RAFTKV_SERVERS", cluster.address(1)).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut outside = command.stderr(Stdio::null()).spawn().unwrap();
        outside.stdin.as_mut().unwrap().write_all(input.as_bytes()).unwrap();
        BufReader::new(outside.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
        Container { outside }
    }

    fn stop(mut self, signal: Signal) -> Option<i32> {
        let (id, _open) = (self.outside.id(), self.outside.stdin.take());
        let children = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap();
        kill_process(Pid::from_raw(children.trim().parse().unwrap()).unwrap(), signal).unwrap();
        self.outside.wait().unwrap().code()
    }
}

#[test]
fn a_signal_ends_each_long_command_as_process_1() {
    if !Container::is_possible() {
        return skip("only root can create namespaces");
    }
    let cluster = Processes::start(1);
    cluster.client().put("k", "v").unwrap();
    let runs = "echo runs; exec sleep 600";
    for (words, input) in [
        (&["watch", "--from", "1"][..], ""),
        (&["watch", "--from", "1", "--", "echo", "has run"], ""),
        (&["watch", "--from", "1", "--", "sh", "-c", runs], ""),
        (&["lock", "a", "--", "sh", "-c", runs], ""),
        (&["client"], "PING\n"),
    ] {
        for sent in [Signal::TERM, Signal::INT] {
            let status = Container::start(&cluster, words, input).stop(sent);
            assert_eq!(status, Some(128 + sent.as_raw()), "{words:?}");
        }
    }
}
