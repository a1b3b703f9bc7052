//! All commands. A new command needs a row here and in `manual/redis.md`, and a template in the comparison with Redis.

use Handler::{Control, Login, Read, Reporting, Scripting, Select, Setting, Subscription, Write};
use bytes::Bytes;
use raftkv_api::{Leader, Outcome, Request};
use raftkv_wire::subscribers::TopicKind;

use super::databases::{self, Scope};
use super::expiry::TimeForm::{DateMillis, DateSeconds, Millis, Seconds};
use super::expiry::{expire, persist, time_left};
use super::plan::{CommandPlan, PlanResult};
use super::{catalog, comparisons, info, keys, sentinel, server, slowlog, strings};
use crate::connection::{HandlerResult, Resp, login, multi, settings, subscriptions};
use crate::host::{PlanHost, UserHost};
use crate::resp::value::RespValue;
use crate::resp::words::{RespCall, keyword, shown};

#[derive(Debug)]
pub struct RespCommand {
    pub name: &'static str,
    /// The number of words, with the name. A negative number is a minimum.
    pub arity: i64,
    pub handler: Handler,
    /// Whether the command may read or write the keys of the connection's database.
    pub uses_database: bool,
    /// The arguments, in the notation of [`catalog`].
    pub syntax: &'static str,
    pub summary: &'static str,
}

pub type Planner = fn(RespCall) -> PlanResult;
pub type ReportWriter = fn(ReportInput) -> Result<RespValue, RespValue>;

/// A command after consensus has answered its request.
pub struct ReportInput<'a> {
    pub host: &'a UserHost,
    pub scope: &'a Scope,
    pub arguments: &'a [Bytes],
    pub outcome: &'a Outcome,
    pub leader: Option<&'a Leader>,
}

/// How a command runs. A transaction can queue only the first four kinds, and a script can call only the first three.
#[derive(Clone, Copy, Debug)]
pub enum Handler {
    Read(Planner),
    Write(Planner),
    Select,
    Scripting,
    /// Runs at once, also within a transaction.
    Control(fn(&mut Resp, &[Bytes]) -> HandlerResult),
    Subscription(fn(&mut Resp, TopicKind, &[Bytes]) -> HandlerResult, TopicKind),
    /// Works without a user.
    Login(fn(&mut Resp, &[Bytes]) -> HandlerResult),
    /// Reads or changes a setting of the connection, and needs no request.
    Setting(fn(&mut Resp, &[Bytes]) -> Result<RespValue, RespValue>),
    /// Reports about the node, after a request to consensus. The request pauses the connection, so a pipeline of such
    /// commands can't keep the net thread busy.
    Reporting(fn(&[Bytes]) -> Request, ReportWriter),
}

impl RespCommand {
    /// Marks a row whose handler plans like a command on keys, although the command has none.
    const fn without_keys(self) -> RespCommand {
        RespCommand { uses_database: false, ..self }
    }

    /// The plan within a transaction or a script. A `SELECT` changes `scope` for the later commands. `None`: the command has no plan.
    pub fn plan(&self, arguments: &[Bytes], host: &dyn PlanHost, scope: &mut Scope) -> Option<CommandPlan> {
        let call = RespCall { name: self.name, arguments, host, scope };
        let planned = match self.handler {
            Read(planner) | Write(planner) => planner(call).map(|plan| (plan, scope.database)),
            Select => databases::plan_select(call),
            // A queued `UNWATCH` has nothing to do, because `EXEC` has already taken the watched keys.
            Control(_) if self.name == "unwatch" => Ok((CommandPlan::fixed(RespValue::OK), scope.database)),
            Scripting | Control(_) | Subscription(..) | Login(_) | Setting(_) | Reporting(..) => return None,
        };
        let (plan, next_database) = match planned {
            Ok(planned) => planned,
            Err(error) => return Some(CommandPlan::fixed(error)),
        };
        let plan = scope.add_prefix(plan);
        scope.database = next_database;
        Some(plan)
    }
}

const fn row(
    name: &'static str,
    arity: i64,
    handler: Handler,
    syntax: &'static str,
    summary: &'static str,
) -> RespCommand {
    let uses_database = matches!(handler, Read(_) | Write(_) | Scripting);
    RespCommand { name, arity, handler, uses_database, syntax, summary }
}

const STRINGS: &[RespCommand] = &[
    row("get", 2, Read(strings::get), "key", "Reads a value"),
    row(
        "set",
        -3,
        Write(strings::set),
        "key value [NX|XX|IFEQ:value|IFNE:value] [GET] [EX:seconds|PX:ms|EXAT:unix-seconds|PXAT:unix-ms|KEEPTTL]",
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
    row("delex", -2, Write(comparisons::delex), "key [IFEQ:value|IFNE:value]", "Deletes a key, depending on its value"),
    row("delifeq", 3, Write(comparisons::delifeq), "key value", "Deletes a key if it has this value"),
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
    row("move", 3, Write(databases::move_key), "key db", "Moves a key to another database"),
    row("persist", 2, Write(persist), "key", "Makes a key permanent"),
    row("randomkey", 1, Read(keys::randomkey), "", "Picks one of the first 1000 keys"),
    row("rename", 3, Write(keys::rename), "key newkey", "Moves a value to another key"),
    row("renamenx", 3, Write(keys::renamenx), "key newkey", "Moves a value to an absent key"),
    row("scan", -2, Read(keys::scan), "cursor [MATCH:pattern] [COUNT:count] [TYPE:type]", "Lists keys in pages"),
    row("touch", -2, Read(keys::exists), "key...", "Counts the keys that exist"),
    row("type", 2, Read(keys::type_of), "key", "Answers string or none"),
    row("unlink", -2, Write(keys::del), "key...", "Deletes keys"),
    row("wait", 3, Reporting(|_| Request::Members, server::wait), "replicas timeout", "Counts the copies of a write"),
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
    row("client", -2, Setting(settings::client), "ID|GETNAME|SETNAME:name", "Names the connection"),
    row("echo", 2, Read(server::echo), "message", "Repeats a message").without_keys(),
    row("hello", -1, Login(login::hello), "[version] [AUTH+username+password] [SETNAME:name]", "Chooses RESP 2 or 3"),
    row("ping", -1, Read(server::echo), "[message]", "Tests the connection").without_keys(),
    row("quit", -1, Control(settings::quit), "", "Ends the connection"),
    row("reset", 1, Control(login::reset), "", "Restores the defaults of the connection"),
    row("select", 2, Select, "index", "Chooses one of 16 databases"),
];

const SERVER: &[RespCommand] = &[
    row("cluster", -2, Read(server::no_cluster), "subcommand", "Says that this is no Redis Cluster").without_keys(),
    row("command", -1, Reporting(|_| Request::Status, catalog::command), "[COUNT|DOCS|INFO|LIST]", "Lists commands"),
    row("config", -2, Reporting(|_| Request::Status, server::config), "GET pattern...", "Reads fixed settings"),
    row("dbsize", 1, Read(databases::dbsize), "", "Counts the keys of the database"),
    row("flushall", -1, Write(databases::flush), "[ASYNC|SYNC]", "Deletes all keys of all databases"),
    row("flushdb", -1, Write(databases::flush), "[ASYNC|SYNC]", "Deletes all keys of the database"),
    row("info", -1, Reporting(|_| Request::Status, info::info), "[section...]", "Describes the node"),
    row("readonly", 1, Read(server::no_cluster), "", "Says that this is no Redis Cluster").without_keys(),
    row("readwrite", 1, Read(server::no_cluster), "", "Says that this is no Redis Cluster").without_keys(),
    row("role", 1, Read(server::role), "", "Answers master on each node").without_keys(),
    row("sentinel", -2, Reporting(|_| Request::Members, sentinel::sentinel), "subcommand [name]", "Names the leader"),
    row("slowlog", -2, Reporting(slowlog::request, slowlog::slowlog), "GET|LEN|RESET|HELP", "Lists slow requests"),
    row("time", 1, Read(server::time), "", "Reads the node's time of day").without_keys(),
];

const SCRIPTS: &[RespCommand] = &[
    row("eval", -3, Scripting, "script numkeys [name...]", "Runs a script in one step"),
    row("eval_ro", -3, Scripting, "script numkeys [name...]", "Runs a script that only reads"),
    row("evalsha", -3, Scripting, "sha1 numkeys [name...]", "Runs a loaded script"),
    row("evalsha_ro", -3, Scripting, "sha1 numkeys [name...]", "Runs a loaded script that only reads"),
    row("script", -2, Scripting, "LOAD:script|EXISTS:sha1|FLUSH", "Manages the loaded scripts of this node")
        .without_keys(),
];

const PUBSUB: &[RespCommand] = &[
    row(
        "publish",
        3,
        Write(subscriptions::publish),
        "channel message",
        "Sends a message to the subscribers at all nodes",
    )
    .without_keys(),
    row(
        "subscribe",
        -2,
        Subscription(subscriptions::subscribe, TopicKind::Channel),
        "channel...",
        "Listens to channels",
    ),
    row(
        "psubscribe",
        -2,
        Subscription(subscriptions::subscribe, TopicKind::Pattern),
        "pattern...",
        "Listens to matching channels",
    ),
    row(
        "unsubscribe",
        -1,
        Subscription(subscriptions::unsubscribe, TopicKind::Channel),
        "[channel...]",
        "Stops listening",
    ),
    row(
        "punsubscribe",
        -1,
        Subscription(subscriptions::unsubscribe, TopicKind::Pattern),
        "[pattern...]",
        "Stops listening",
    ),
    row(
        "pubsub",
        -2,
        Subscription(subscriptions::ask, TopicKind::Channel),
        "CHANNELS|NUMSUB|NUMPAT",
        "Counts subscribers",
    ),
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
    ("functions", "fcall fcall_ro function"),
    ("sharded channels", "spublish ssubscribe sunsubscribe"),
    ("bitmaps", "bitcount bitfield bitfield_ro bitop bitpos getbit setbit"),
    ("HyperLogLogs", "pfadd pfcount pfmerge"),
    ("geospatial indexes", "geoadd geodist geohash geopos georadius georadiusbymember geosearch geosearchstore"),
    ("swaps of databases", "swapdb"),
    ("Redis's encodings", "dump migrate object restore"),
    (
        "Redis's commands for operators",
        "bgrewriteaof bgsave debug failover lastsave latency memory module monitor psync replicaof save \
         shutdown slaveof sync",
    ),
    ("common subsequences", "lcs"),
    ("digests", "digest"),
    ("TTLs for several keys in one command", "msetex"),
];

/// Each command with its group in Redis's help. The most frequent commands come first.
pub fn all() -> impl Iterator<Item = (&'static str, &'static RespCommand)> {
    const GROUPS: &[(&str, &[RespCommand])] = &[
        ("string", STRINGS),
        ("generic", KEYS),
        ("transactions", TRANSACTIONS),
        ("connection", CONNECTION),
        ("server", SERVER),
        ("scripting", SCRIPTS),
        ("pubsub", PUBSUB),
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
    let is_minimum = command.arity < 0;
    if count == command.arity || (is_minimum && count >= -command.arity) {
        Ok(command)
    } else {
        Err(RespValue::wrong_arity(command.name))
    }
}

/// Whether a node runs a command of Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    Supported,
    /// The command belongs to this feature of Redis, such as "lists".
    Lacking(&'static str),
}

/// `None`: Redis has no command with this name.
pub fn support_of(name: &[u8]) -> Option<Support> {
    named(name).map(|_| Support::Supported).or_else(|| lacking_feature(&keyword(name)).map(Support::Lacking))
}

fn lacking_feature(name: &str) -> Option<&'static str> {
    UNSUPPORTED.iter().find(|(_, names)| names.split(' ').any(|known| known == name)).map(|(feature, _)| *feature)
}

/// The answer to a command that Redis has for another feature.
pub fn unsupported(name: &[u8]) -> Option<RespValue> {
    let name = keyword(name);
    let feature = lacking_feature(&name)?;
    Some(RespValue::error(format_args!(
        "unknown command '{name}': {feature} are not supported; see raftkv manual redis"
    )))
}

fn unknown(words: &[Bytes]) -> RespValue {
    if let Some(answer) = unsupported(&words[0]) {
        return answer;
    }
    let mut arguments = String::new();
    for word in &words[1..] {
        let width @ 1.. = 128_usize.saturating_sub(arguments.len()) else { break };
        arguments += &format!("'{:.width$}' ", shown(word));
    }
    RespValue::error(format_args!("unknown command '{}', with args beginning with: {arguments}", shown(&words[0])))
}

pub fn unknown_subcommand(word: &[u8]) -> RespValue {
    RespValue::error(format_args!(
        "unknown subcommand '{}'; raftkv manual redis leads to the supported ones",
        shown(word)
    ))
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
