//! The same random commands go to a cluster and to a real Redis 7.0, on one connection for each node.

use std::collections::BTreeMap;
use std::process::Command;

use raftkv::base::Random;

use crate::common::{Processes, free_ports, skip};
use crate::compatibility::original::{Original, seeds};
use crate::compatibility::resp::{Answer, Redis};
use crate::compatibility::templates::{REDIS, expand};

const COMMANDS: usize = 4000;

/// Removes the differences that the manual allows: the order of keys, the id of a connection, and the passing time.
fn settle(command: &str, ours: &mut Answer, theirs: &mut Answer) {
    let number = |answer: &Answer| answer.text.strip_prefix(':')?.parse::<i64>().ok().filter(|number| *number > 0);
    match command.split(' ').next().unwrap() {
        "KEYS" => [ours, theirs].into_iter().for_each(|answer| answer.items.sort()),
        "SCAN" => ours.items.iter_mut().chain(&mut theirs.items).for_each(|part| part.items.sort()),
        "HELLO" if theirs.items.len() == 14 => {
            [3, 7].into_iter().for_each(|at| theirs.items[at] = ours.items[at].clone())
        }
        name @ ("TTL" | "EXPIRETIME" | "PTTL" | "PEXPIRETIME") => {
            let allowed = if name.starts_with('P') { 100_000 } else { 100 };
            if number(ours).zip(number(theirs)).is_some_and(|(ours, theirs)| ours.abs_diff(theirs) < allowed) {
                *theirs = ours.clone();
            }
        }
        _ => {}
    }
}

/// A script with a few random commands, and those commands. It has tabs for spaces, so that it is one word.
fn random_script(random: &mut Random) -> (String, Vec<String>) {
    let commands: Vec<_> = (0..1 + random.below(4)).map(|_| expand("<scripted>", REDIS, random)).collect();
    let literal = |word: &str| {
        format!("'{}'", word.trim_start_matches("''").bytes().map(|byte| format!("\\{byte}")).collect::<String>())
    };
    let call = |command: &String| {
        let words: Vec<_> = command.split(' ').filter(|word| !word.is_empty()).map(literal).collect();
        format!("redis.{}({})", ["call", "pcall", "pcall"][random.below(3) as usize], words.join(","))
    };
    let calls: Vec<_> = commands.iter().map(call).collect();
    let name = if random.below(8) == 0 { "EVAL_RO" } else { "EVAL" };
    (format!("{name} return\t{{{}}} 0", calls.join(",")), commands)
}

/// One connection to each system.
struct Twins {
    ours: Redis,
    theirs: Redis,
    queued: Option<Vec<String>>,
    /// The commands of each script.
    scripts: BTreeMap<String, Vec<String>>,
}

impl Twins {
    /// Whether a queued command may delete a key after another one has created it.
    fn may_delete(&self) -> bool {
        let deletes = |command: &String| {
            ["DEL", "UNLINK", "RENAME", "FLUSH", "EXPIRE", "MOVE"].iter().any(|name| command.contains(name))
        };
        self.queued.iter().flatten().skip(1).any(deletes)
            || self.queued.iter().flatten().any(|one| one.starts_with("EVAL"))
    }

    fn settle(&self, command: &str, ours: &mut Answer, theirs: &mut Answer) {
        let Some(commands) = self.scripts.get(command) else { return settle(command, ours, theirs) };
        let answers = ours.items.iter_mut().zip(&mut theirs.items);
        commands.iter().zip(answers).for_each(|(command, (ours, theirs))| settle(command, ours, theirs));
    }

    /// Returns both answers.
    fn ask(&mut self, command: &str) -> [Answer; 2] {
        let (mut ours, mut theirs) = (self.ours.ask(command), self.theirs.ask(command));
        self.settle(command, &mut ours, &mut theirs);
        match command {
            "MULTI" => _ = self.queued.get_or_insert_default(),
            "EXEC" | "EXEC now" | "DISCARD" | "RESET" => {
                let answers = ours.items.iter_mut().zip(&mut theirs.items);
                self.queued
                    .take()
                    .iter()
                    .flatten()
                    .zip(answers)
                    .for_each(|(command, (ours, theirs))| self.settle(command, ours, theirs));
            }
            _ if theirs.text == "+QUEUED" => self.queued.as_mut().unwrap().push(command.to_string()),
            _ => {}
        }
        [ours, theirs]
    }
}

#[test]
fn random_commands_get_the_answers_of_redis() {
    let version = Command::new("redis-server").arg("--version").output();
    if !version.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains("v=7.0.")) {
        return skip("redis-server 7.0 is not installed");
    }
    let (cluster, port) = (Processes::start(3), free_ports(1)[0].to_string());
    let (mut server, address) = (Command::new("redis-server"), format!("127.0.0.1:{port}"));
    server.args(["--bind", "127.0.0.1", "--port", &port, "--save", ""]).current_dir(cluster.directory.path());
    let _server = Original::start(&mut server, &address);
    for seed in seeds() {
        let mut twins = [1, 2, 3].map(|node| Twins {
            ours: Redis::to(&cluster.address(node)),
            theirs: Redis::to(&address),
            queued: None,
            scripts: BTreeMap::new(),
        });
        let (mut random, mut sent) = (Random::new(seed), Vec::new());
        twins[0].ask("FLUSHALL");
        for _ in 0..COMMANDS {
            let (at, mut command) = (random.below(3) as usize, expand("<command>", REDIS, &mut random));
            if random.below(6) == 0 {
                let (script, commands) = random_script(&mut random);
                twins[at].scripts.insert(script.clone(), commands);
                command = script;
            }
            if twins[at].queued.is_none()
                || !["HELLO", "AUTH", "CLIENT", "CONFIG"].iter().any(|name| command.starts_with(name))
            {
                if (command == "EXEC" && twins[at].may_delete()) || command.starts_with("EVAL") {
                    // Only Redis's WATCH notices a key that one transaction creates and deletes.
                    [1, 2].into_iter().for_each(|other| _ = twins[(at + other) % 3].ask("RESET"));
                }
                let [ours, theirs] = twins[at].ask(&command);
                sent.push(format!("{at}: {command:?} {}", theirs.flat()));
                assert_eq!(
                    ours.flat(),
                    theirs.flat(),
                    "seed {seed}:\n{}",
                    sent[sent.len().saturating_sub(60)..].join("\n")
                );
            }
        }
    }
}
