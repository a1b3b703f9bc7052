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

const FOREIGN: &[(&[&str], Alternative)] = &[
    (&["SET", "STORE", "WRITE", "INSERT"], Use("PUT key value")),
    (&["UPDATE"], Use("PUT with a condition: IF EXISTS PUT key value")),
    (&["MSET"], Use("TXN, then one PUT key value for each key, then COMMIT")),
    (&["MGET"], Use("TXN, then one GET key for each key, then COMMIT")),
    (&["GETSET"], Use("TXN, then GET key and PUT key value, then COMMIT")),
    (&["READ", "FETCH", "SHOW", "CAT"], Use("GET key")),
    (&["EXISTS", "HAS"], Use("GET key, which answers (nil) if there is none")),
    (&["DEL", "REMOVE", "RM", "UNLINK", "ERASE", "UNSET"], Use("DELETE key")),
    (&["KEYS", "LS", "DIR"], Use("LIST prefix")),
    (&["DBSIZE"], Use("COUNT")),
    (&["INFO", "ROLE", "CLUSTER", "MEMBER", "MEMBERS", "ENDPOINT", "HEALTH"], Use("STATUS")),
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
    (&["SETEX"], Use("TTL 30s PUT key value")),
    (&["PSETEX"], Use("TTL 500ms PUT key value")),
    (
        &["EXPIRE", "PEXPIRE", "PERSIST"],
        Nothing("no line changes only the TTL; TTL 30s PUT key value also replaces the value, so use redis-cli"),
    ),
    (&["PTTL"], Use("EXPIRY key")),
    (&["LOCK"], Nothing("run raftkv lock in a shell; its locks are separate from those of etcd's clients")),
    (&["ELECT"], Nothing("run raftkv elect in a shell; its elections are separate from those of etcd's clients")),
    (&["MULTI", "EXEC", "BEGIN"], Use("TXN, then the operations, then COMMIT")),
    (&["ROLLBACK", "DISCARD"], Use("ABORT")),
    (&["SETNX"], Use("PUT with a condition: IF ABSENT PUT key value")),
    (&["CAS"], Use("PUT with a condition: IF VALUE \"old\" PUT key new")),
    (&["INCR", "INCRBY"], Use("ADD key number")),
    (&["DECR", "DECRBY"], Use("ADD key number, with a negative number")),
    (&["APPEND"], Nothing("a value is only replaced as a whole, by PUT")),
    (&["MONITOR"], Use("WATCH prefix, which shows only writes")),
    (
        &["PUBLISH", "SUBSCRIBE", "PSUBSCRIBE"],
        Nothing("only Redis's clients have channels; WATCH prefix shows the changes of keys"),
    ),
];

pub fn instead_of(command: &[u8]) -> Option<Alternative> {
    let is = |name: &&str| name.as_bytes().eq_ignore_ascii_case(command);
    FOREIGN.iter().find(|(names, _)| names.iter().any(is)).map(|(_, instead)| *instead)
}

/// The advice for a lease's id as etcdctl prints it. `None`: `id` is decimal, or no number.
///
/// etcdctl pads an id to 16 digits. Read as a decimal number, such an id would name another lease.
pub fn about_hexadecimal_lease(id: &str) -> Option<String> {
    let number = u64::from_str_radix(id.trim_prefix("0x"), 16).ok()?;
    let is_padded = id.len() == 16 && id.starts_with('0');
    let is_decimal = id.parse::<u64>().is_ok_and(|decimal| !is_padded || decimal == number);
    (!is_decimal).then(|| format!("this lease id is hexadecimal, as etcdctl prints it; write it in decimal: {number}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_that_can_only_be_hexadecimal_gets_its_decimal_form() {
        for id in ["1f", "1F", "0x1f", "000000000000001f", "0000000000000031"] {
            let decimal = if id.ends_with("31") { ": 49" } else { ": 31" };
            assert!(about_hexadecimal_lease(id).unwrap().ends_with(decimal), "{id}");
        }
        for id in ["31", "031", "0000000000000007", "1000000000000031", "", "web"] {
            assert_eq!(about_hexadecimal_lease(id), None, "{id}");
        }
    }
}
