//! All commands. A new command needs a row here and in `manual/redis.md`, and a template in the comparison with Redis.

use Handler::{Control, Login, Read, Report, Setting, Write};
use bytes::Bytes;
use raftkv_base::Instruction;
use raftkv_base::api::{Outcome, Request};

use super::expiry::TimeForm::{DateMillis, DateSeconds, Millis, Seconds};
use super::expiry::{expire, persist, time_left};
use super::plan::{Planned, Shape};
use super::value::RespValue;
use super::words::{RespCall, keyword, shown};
use super::{Reaction, Resp, catalog, connection, keys, login, multi, server, strings};

pub struct RespCommand {
    pub name: &'static str,
    /// The number of words, with the name. A negative number is a minimum.
    pub arity: i64,
    pub handler: Handler,
    /// The arguments, in the notation of [`catalog`].
    pub syntax: &'static str,
    pub summary: &'static str,
}

pub type Planner = fn(RespCall) -> Planned;
pub type ReportWriter = fn(&Outcome, &[Bytes]) -> Result<RespValue, RespValue>;

/// A transaction can queue only the first two kinds.
#[derive(Clone, Copy)]
pub enum Handler {
    Read(Planner),
    Write(Planner),
    /// Runs at once, also within a transaction.
    Control(fn(&mut Resp, &[Bytes]) -> Reaction),
    /// Works without a user.
    Login(fn(&mut Resp, &[Bytes]) -> Reaction),
    Setting(fn(&mut Resp, &[Bytes]) -> Result<RespValue, RespValue>),
    /// Answers after a request to consensus. So a pipeline gets only one such answer in each turn of the net thread.
    Report(fn() -> Request, ReportWriter),
}

const fn row(
    name: &'static str,
    arity: i64,
    handler: Handler,
    syntax: &'static str,
    summary: &'static str,
) -> RespCommand {
    RespCommand { name, arity, handler, syntax, summary }
}

const STRINGS: &[RespCommand] = &[
    row("get", 2, Read(strings::get), "key", "Reads a value"),
    row(
        "set",
        -3,
        Write(strings::set),
        "key value [NX|XX] [GET] [EX:seconds|PX:ms|EXAT:unix-seconds|PXAT:unix-ms|KEEPTTL]",
        "Stores a value",
    ),
    row("append", 3, Write(strings::append), "key value", "Appends to a value"),
    row("decr", 2, Write(|call| strings::count(call, -1)), "key", "Subtracts 1 from a counter"),
    row("decrby", 3, Write(|call| strings::count(call, -1)), "key decrement", "Subtracts from a counter"),
    row("getdel", 2, Write(strings::getdel), "key", "Reads a value, and deletes it"),
    row(
        "getex",
        -2,
        Write(strings::getex),
        "key [EX:seconds|PX:ms|EXAT:unix-seconds|PXAT:unix-ms|PERSIST]",
        "Reads a value, and changes its lifetime",
    ),
    row("getrange", 4, Read(strings::getrange), "key start end", "Reads a part of a value"),
    row("getset", 3, Write(strings::getset), "key value", "Reads a value, and replaces it"),
    row("incr", 2, Write(|call| strings::count(call, 1)), "key", "Adds 1 to a counter"),
    row("incrby", 3, Write(|call| strings::count(call, 1)), "key increment", "Adds to a counter"),
    row("incrbyfloat", 3, Write(strings::incrbyfloat), "key increment", "Adds to a decimal number"),
    row("mget", -2, Read(strings::mget), "key...", "Reads several values at once"),
    row("mset", -3, Write(strings::mset), "key+value...", "Stores several values at once"),
    row("msetnx", -3, Write(strings::msetnx), "key+value...", "Stores values if all keys are absent"),
    row("psetex", 4, Write(|call| strings::setex(call, Millis)), "key ms value", "Stores a value that expires"),
    row("setex", 4, Write(|call| strings::setex(call, Seconds)), "key seconds value", "Stores a value that expires"),
    row("setnx", 3, Write(strings::msetnx), "key value", "Stores a value if the key is absent"),
    row("setrange", 4, Write(strings::setrange), "key offset value", "Overwrites a part of a value"),
    row("strlen", 2, Read(strings::strlen), "key", "Reads the length of a value"),
    row("substr", 4, Read(strings::getrange), "key start end", "Reads a part of a value"),
];

const KEYS: &[RespCommand] = &[
    row("copy", -3, Write(keys::copy), "key newkey [DB:index] [REPLACE]", "Copies a value and its lifetime"),
    row("del", -2, Write(keys::del), "key...", "Deletes keys"),
    row("exists", -2, Read(keys::exists), "key...", "Counts the keys that exist"),
    row("expire", -3, Write(|call| expire(call, Seconds)), "key seconds [NX|XX|GT|LT]", "Sets an expiry"),
    row("expireat", -3, Write(|call| expire(call, DateSeconds)), "key unix-seconds [NX|XX|GT|LT]", "Sets an expiry"),
    row("pexpire", -3, Write(|call| expire(call, Millis)), "key ms [NX|XX|GT|LT]", "Sets an expiry"),
    row("pexpireat", -3, Write(|call| expire(call, DateMillis)), "key unix-ms [NX|XX|GT|LT]", "Sets an expiry"),
    row("ttl", 2, Read(|call| time_left(call, Seconds)), "key", "Reads the seconds left"),
    row("pttl", 2, Read(|call| time_left(call, Millis)), "key", "Reads the ms left"),
    row("expiretime", 2, Read(|call| time_left(call, DateSeconds)), "key", "Reads the date of expiry"),
    row("pexpiretime", 2, Read(|call| time_left(call, DateMillis)), "key", "Reads the date of expiry in ms"),
    row("keys", 2, Read(keys::keys), "pattern", "Lists all matching keys"),
    row("persist", 2, Write(persist), "key", "Makes a key permanent"),
    row("randomkey", 1, Read(keys::randomkey), "", "Picks one of the first 1000 keys"),
    row("rename", 3, Write(keys::rename), "key newkey", "Moves a value to another key"),
    row("renamenx", 3, Write(keys::renamenx), "key newkey", "Moves a value to an absent key"),
    row("scan", -2, Read(keys::scan), "cursor [MATCH:pattern] [COUNT:count] [TYPE:type]", "Lists keys in pages"),
    row("touch", -2, Read(keys::exists), "key...", "Counts the keys that exist"),
    row("type", 2, Read(keys::type_of), "key", "Answers string or none"),
    row("unlink", -2, Write(keys::del), "key...", "Deletes keys"),
    row("wait", 3, Report(|| Request::Members, server::wait), "replicas timeout", "Counts the copies of a write"),
];

const TRANSACTIONS: &[RespCommand] = &[
    row("discard", 1, Control(multi::discard), "", "Drops the queued commands"),
    row("exec", 1, Control(multi::exec), "", "Runs the queued commands in one step"),
    row("multi", 1, Control(multi::begin), "", "Begins to queue commands"),
    row("unwatch", 1, Control(multi::unwatch), "", "Forgets the watched keys"),
    row("watch", -2, Control(multi::watch), "key...", "Lets EXEC fail if one of these keys changes"),
];

const CONNECTION: &[RespCommand] = &[
    row("acl", -2, Setting(login::acl), "WHOAMI", "Names the user of the connection"),
    row("auth", -2, Login(login::auth), "[username] password", "Logs in"),
    row("client", -2, Setting(connection::client), "ID|GETNAME|SETNAME:name", "Names the connection"),
    row("echo", 2, Read(server::echo), "message", "Repeats a message"),
    row("hello", -1, Login(login::hello), "[version] [AUTH+username+password] [SETNAME:name]", "Chooses RESP 2 or 3"),
    row("ping", -1, Read(server::echo), "[message]", "Tests the connection"),
    row("quit", -1, Control(connection::quit), "", "Ends the connection"),
    row("reset", 1, Control(login::reset), "", "Restores the defaults of the connection"),
    row("select", 2, Read(server::select), "index", "Accepts only database 0"),
];

const SERVER: &[RespCommand] = &[
    row("cluster", -2, Read(server::no_cluster), "subcommand", "Says that this is no Redis Cluster"),
    row("command", -1, Report(|| Request::Status, catalog::command), "[COUNT|DOCS|INFO|LIST]", "Lists commands"),
    row("config", -2, Report(|| Request::Status, server::config), "GET pattern...", "Reads fixed settings"),
    row("dbsize", 1, Read(|_| Shape::Plain.of(Instruction::CountKeys)), "", "Counts all keys"),
    row("flushall", -1, Write(keys::flush), "[ASYNC|SYNC]", "Deletes all keys of the cluster, or of the user's home"),
    row("flushdb", -1, Write(keys::flush), "[ASYNC|SYNC]", "Deletes all keys of the cluster, or of the user's home"),
    row("info", -1, Report(|| Request::Status, server::info), "[section...]", "Describes the node"),
    row("readonly", 1, Read(server::no_cluster), "", "Says that this is no Redis Cluster"),
    row("readwrite", 1, Read(server::no_cluster), "", "Says that this is no Redis Cluster"),
    row("role", 1, Read(server::role), "", "Answers master on each node"),
    row("time", 1, Read(server::time), "", "Reads the node's time of day"),
];

/// The commands that Redis has for other features.
const UNSUPPORTED: &[(&str, &str)] = &[
    (
        "lists",
        "blmove blmpop blpop brpop brpoplpush lindex linsert llen lmove lmpop lpop lpos lpush lpushx lrange lrem \
         lset ltrim rpop rpoplpush rpush rpushx sort sort_ro",
    ),
    (
        "hashes",
        "hdel hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget hmset hrandfield hscan hset hsetnx \
         hstrlen hvals",
    ),
    (
        "sets",
        "sadd scard sdiff sdiffstore sinter sintercard sinterstore sismember smembers smismember smove spop \
         srandmember srem sscan sunion sunionstore",
    ),
    (
        "sorted sets",
        "bzmpop bzpopmax bzpopmin zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard zinterstore \
         zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore zrangestore zrank \
         zrem zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore zrevrank \
         zscan zscore zunion zunionstore",
    ),
    ("streams", "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xtrim"),
    ("scripts", "eval eval_ro evalsha evalsha_ro fcall fcall_ro function script"),
    (
        "Pub/Sub channels",
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe unsubscribe",
    ),
    ("bitmaps", "bitcount bitfield bitfield_ro bitop bitpos getbit setbit"),
    ("HyperLogLogs", "pfadd pfcount pfmerge"),
    ("geospatial indexes", "geoadd geodist geohash geopos georadius georadiusbymember geosearch geosearchstore"),
    ("several databases", "move swapdb"),
    ("Redis's encodings", "dump migrate object restore"),
    (
        "Redis's commands for operators",
        "bgrewriteaof bgsave debug failover lastsave latency memory module monitor psync replicaof save sentinel \
         shutdown slaveof slowlog sync",
    ),
    ("common subsequences", "lcs"),
];

/// Each command with its group in Redis's help. The most frequent commands come first.
pub fn all() -> impl Iterator<Item = (&'static str, &'static RespCommand)> {
    const GROUPS: &[(&str, &[RespCommand])] = &[
        ("string", STRINGS),
        ("generic", KEYS),
        ("transactions", TRANSACTIONS),
        ("connection", CONNECTION),
        ("server", SERVER),
    ];
    GROUPS.iter().flat_map(|(group, commands)| commands.iter().map(|command| (*group, command)))
}

pub fn named(name: &[u8]) -> Option<(&'static str, &'static RespCommand)> {
    all().find(|(_, command)| name.eq_ignore_ascii_case(command.name.as_bytes()))
}

/// Finds the command of `words`, and checks their number.
pub fn find(words: &[Bytes]) -> Result<&'static RespCommand, RespValue> {
    let (_, command) = named(&words[0]).ok_or_else(|| unknown(words))?;
    let count = words.len() as i64;
    if count == command.arity || (1..=count).contains(&-command.arity) {
        Ok(command)
    } else {
        Err(RespValue::wrong_arity(command.name))
    }
}

fn unknown(words: &[Bytes]) -> RespValue {
    let name = keyword(&words[0]);
    if let Some((feature, _)) = UNSUPPORTED.iter().find(|(_, names)| names.split(' ').any(|known| known == name)) {
        return RespValue::error(format_args!(
            "unknown command '{name}': {feature} are not supported; see raftkv manual redis"
        ));
    }
    let mut arguments = String::new();
    for word in &words[1..] {
        let room @ 1.. = 128_usize.saturating_sub(arguments.len()) else { break };
        arguments += &format!("'{:.room$}' ", shown(word));
    }
    RespValue::error(format_args!("unknown command '{}', with args beginning with: {arguments}", shown(&words[0])))
}

pub fn unknown_subcommand(word: &[u8]) -> RespValue {
    RespValue::error(format_args!("unknown subcommand '{}'; raftkv manual redis lists the supported ones", shown(word)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_has_a_row_for_each_command() {
        let rows = || include_str!("../../../manual/redis.md").lines().filter_map(|line| line.split('|').nth(1));
        for (_, command) in super::all() {
            assert!(rows().any(|row| row.contains(&format!("`{}`", command.name.to_uppercase()))), "{}", command.name);
        }
    }
}
