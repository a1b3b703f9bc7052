//! Commands of other stores, and of shells, that people type out of habit.

/// The replacement for a command that raftkv does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alternative {
    /// A command of the line protocol that does the same.
    Use(&'static str),
    /// There is no such command. The text gives the reason or advice.
    Nothing(&'static str),
}

use Alternative::{Nothing, Use};

const FOREIGN: [(&[&str], Alternative); 28] = [
    (&["SET", "STORE", "WRITE", "INSERT", "UPDATE", "MSET", "GETSET"], Use("PUT key value")),
    (&["READ", "FETCH", "MGET", "SHOW", "CAT"], Use("GET key")),
    (&["EXISTS", "HAS"], Use("GET key, which answers (nil) if there is none")),
    (&["DEL", "REMOVE", "RM", "UNLINK", "ERASE", "UNSET"], Use("DELETE key")),
    (&["KEYS", "LS", "DIR"], Use("LIST prefix")),
    (&["DBSIZE", "INFO", "ROLE", "CLUSTER", "MEMBER", "MEMBERS", "ENDPOINT", "HEALTH"], Use("STATUS")),
    (&["?", "COMMAND", "COMMANDS", "MAN"], Use("HELP")),
    (&["EXIT", "BYE", "CLOSE", "LOGOUT", "Q", ":Q", "\\Q"], Use("QUIT")),
    (&["SNAPSHOT"], Nothing("run raftkv snapshot in a shell")),
    (&["SCRUB"], Nothing("run raftkv scrub in a shell")),
    (&["SLOW", "SLOWLOG"], Nothing("run raftkv slow in a shell")),
    (&["DIFF"], Nothing("run raftkv diff in a shell")),
    (&["REVERT", "UNDO"], Nothing("run raftkv revert in a shell")),
    (&["RAFTKV"], Nothing("leave raftkv out: a line begins with the command itself")),
    (&["AUTH"], Use("LOGIN name password")),
    (&["ACL", "USER"], Nothing("run raftkv user in a shell")),
    (&["SELECT", "USE", "CREATE"], Nothing("there is one set of keys; give the keys of each program their own prefix")),
    (&["EXPIRE", "PEXPIRE", "SETEX", "PSETEX"], Use("TTL 30s PUT key value")),
    (&["PTTL"], Use("EXPIRY key")),
    (&["PERSIST", "PUBLISH"], Use("PUT key value")),
    (&["LOCK", "ELECT"], Nothing("run raftkv lock in a shell")),
    (&["MULTI", "EXEC", "BEGIN"], Use("TXN, then the operations, then COMMIT; without TXN, each line runs alone")),
    (&["ROLLBACK", "DISCARD"], Use("ABORT")),
    (&["SETNX"], Use("PUT with a condition: IF ABSENT PUT key value")),
    (&["CAS"], Use("PUT with a condition: IF VALUE \"old\" PUT key new")),
    (&["INCR", "DECR", "INCRBY", "DECRBY"], Use("ADD key number")),
    (&["APPEND"], Nothing("a value is only replaced as a whole, by PUT")),
    (&["SUBSCRIBE", "PSUBSCRIBE", "MONITOR"], Use("WATCH prefix")),
];

pub fn instead_of(command: &[u8]) -> Option<Alternative> {
    let is = |name: &&str| name.as_bytes().eq_ignore_ascii_case(command);
    FOREIGN.iter().find(|(names, _)| names.iter().any(is)).map(|(_, instead)| *instead)
}
