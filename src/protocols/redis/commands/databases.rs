//! Redis's databases, and the prefix that confines its clients.
//!
//! ```text
//! database 0        | key prefix | key |
//! the marker key                 | FF x 12 | 00 redis |
//! database 1 to 15  | key prefix | FF x 12 | redis/ | number | / | key |
//! ```
//!
//! A client's *key prefix* is its user's home, the cluster's prefix for Redis's clients, or empty. The twelve reserved
//! bytes sort after all other keys, so database 0 is one range. It ends before the *marker key*, a key that says that the
//! other databases exist.
//!
//! For a client without a key prefix, a program may already have stored its own keys after the reserved bytes, with an
//! older version. So the first `SELECT` of another database puts the marker key, unless it finds such keys. Until then,
//! database 0 has all keys. The marker key is an ordinary key, so backups and exports keep it.

use bytes::Bytes;
use raftkv_api::access::Home;
pub use raftkv_api::redis::MARKER_KEY;
use raftkv_api::redis::{DATABASES, FLUSH_ADVICE};
use raftkv_api::{Expiry, Instruction, KeyRange, Order, RoutineCondition};

use super::plan::{AnswerShape, CommandPlan, MissingPrefix, PlanResult};
use crate::host::FlushPolicy;
use crate::resp::value::RespValue;
use crate::resp::words::{RespCall, integer, keyword};

pub const RESERVED: [u8; 12] = [0xff; 12];
pub const OCCUPIED: &str =
    "the databases 1 to 15 need the keys that begin with twelve bytes FF, and a program has stored its own there";

const SHARED_STORE: &str =
    "the store may have keys of other protocols, and a flush would delete them; nothing was changed";

/// The keys that a client's commands name.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// The client's key prefix. On a connection, it lacks the user's home, because the net thread adds the home to each
    /// request.
    pub key_prefix: Home,
    pub has_home: bool,
    pub database: u8,
}

fn prefix_of(database: u8) -> Home {
    if database == 0 {
        Home::default()
    } else {
        Home([&RESERVED, format!("redis/{database}/").as_bytes()].concat().into())
    }
}

impl Scope {
    /// Whether the client has a key prefix. Its databases then need no marker key.
    pub fn is_confined(&self) -> bool {
        self.has_home || !self.key_prefix.is_none()
    }

    /// The whole prefix of the keys in the client's present database.
    pub fn database_prefix(&self) -> Home {
        let mut prefix = prefix_of(self.database);
        self.key_prefix.enter_key(&mut prefix.0);
        prefix
    }

    /// Gives the plan's keys their prefix.
    pub fn add_prefix(&self, mut plan: CommandPlan) -> CommandPlan {
        let prefix = if plan.missing_prefix == MissingPrefix::Database {
            self.database_prefix()
        } else {
            self.key_prefix.clone()
        };
        if !prefix.is_none() {
            prefix.enter_instruction(&mut plan.instruction);
            plan.shape = plan.shape.within(prefix);
        }
        plan
    }

    /// The keys of a database, without the client's key prefix. With `has_marker_key`, the other databases exist.
    pub fn range_of(database: u8, has_marker_key: bool) -> KeyRange {
        let all = KeyRange::prefix(prefix_of(database).0);
        if database == 0 && has_marker_key { all.before(&MARKER_KEY, Order::Ascending) } else { all }
    }
}

/// The database of a key that lacks the client's key prefix, and the key's name there. `None`: the key is the marker key.
pub fn database_of(key: &[u8]) -> Option<(u8, &[u8])> {
    if !key.starts_with(&RESERVED) {
        return Some((0, key));
    }
    let of_other = (1..DATABASES).find_map(|database| Some((database, key.strip_prefix(&prefix_of(database).0[..])?)));
    of_other.or((key != MARKER_KEY).then_some((0, key)))
}

pub fn parse_number(word: &[u8]) -> Result<u8, RespValue> {
    let number = u8::try_from(integer(word)?).ok().filter(|number| *number < DATABASES);
    number.ok_or_else(|| RespValue::error("DB index is out of range"))
}

/// The plan of a command that works on a `range` of the database. In database 0, the range must end before the marker key if
/// the other databases exist. For a client without a key prefix, only the store knows that, so the plan has a branch.
pub fn over_range(
    call: RespCall,
    range: KeyRange,
    shape: AnswerShape,
    work: impl Fn(KeyRange) -> Instruction,
) -> PlanResult {
    let may_reach_marker_key = range.end.as_ref().is_none_or(|end| *end > MARKER_KEY);
    if call.scope.database > 0 || !may_reach_marker_key {
        return shape.plan(work(range));
    }
    let own = work(range.clone().before(&MARKER_KEY, Order::Ascending));
    if call.scope.is_confined() {
        return shape.plan(own);
    }
    AnswerShape::Last(Box::new(shape)).plan(if_marker_key_exists(vec![own], vec![work(range)]))
}

pub fn if_marker_key_exists(then: Vec<Instruction>, otherwise: Vec<Instruction>) -> Instruction {
    Instruction::If { conditions: vec![RoutineCondition::Exists(MARKER_KEY)], then, otherwise }
}

/// Puts the marker key, unless it exists. If other keys begin with the reserved bytes, it runs `if_taken` instead.
pub fn claim(if_taken: Instruction) -> Instruction {
    let put = Instruction::If {
        conditions: vec![RoutineCondition::Counts { range: KeyRange::prefix(RESERVED), keys: 0 }],
        then: vec![Instruction::Put { key: MARKER_KEY, value: Bytes::new(), expiry: Expiry::Never }],
        otherwise: vec![if_taken],
    };
    if_marker_key_exists(Vec::new(), vec![put])
}

/// The plan of a command that names its keys with [`key_in`], and may write into `database`.
pub fn across(call: RespCall, database: u8, shape: AnswerShape, instruction: Instruction) -> PlanResult {
    if database == 0 || database == call.scope.database || call.scope.is_confined() {
        return Ok(CommandPlan { instruction, shape, missing_prefix: MissingPrefix::Client });
    }
    let instruction = Instruction::all(vec![claim(Instruction::Refuse(OCCUPIED.into())), instruction]);
    Ok(CommandPlan { instruction, shape: AnswerShape::Last(Box::new(shape)), missing_prefix: MissingPrefix::Client })
}

pub fn key_in(database: u8, mut key: Bytes) -> Bytes {
    prefix_of(database).enter_key(&mut key);
    key
}

pub fn move_key(call: RespCall) -> PlanResult {
    let target = parse_number(&call.word(1))?;
    if target == call.scope.database {
        return Err(RespValue::error("source and destination objects are the same"));
    }
    let (from, to) = (key_in(call.scope.database, call.key()), key_in(target, call.key()));
    let moving = Instruction::when(vec![RoutineCondition::Absent(to.clone())], vec![Instruction::Move { from, to }]);
    across(call, target, AnswerShape::Count, moving)
}

pub fn dbsize(call: RespCall) -> PlanResult {
    over_range(call, KeyRange::default(), AnswerShape::Plain, Instruction::Count)
}

/// `FLUSHDB` and `FLUSHALL`. The marker key stays, because other connections go on in their databases.
pub fn flush(call: RespCall) -> PlanResult {
    if call.arguments.len() > 1 || call.arguments.iter().any(|mode| !matches!(keyword(mode).as_str(), "sync" | "async"))
    {
        return Err(RespValue::syntax_error());
    }
    let (all, is_all) = (KeyRange::default(), call.name == "flushall");
    let reaches_other_protocols = !call.scope.is_confined() && (is_all || call.scope.database == 0);
    let spares_other_protocols = reaches_other_protocols && call.host.flush_policy() == FlushPolicy::OwnKeys;
    let mut clear = if is_all && call.scope.is_confined() {
        Instruction::Clear(all)
    } else if reaches_other_protocols {
        let others = is_all.then(|| all.clone().after(&MARKER_KEY, Order::Ascending));
        let ranges = [Scope::range_of(0, true)].into_iter().chain(others);
        if_marker_key_exists(ranges.map(Instruction::Clear).collect(), vec![Instruction::Clear(all)])
    } else {
        Instruction::Clear(Scope::range_of(call.scope.database, true))
    };
    if spares_other_protocols {
        let refusal = Instruction::Refuse(format!("{SHARED_STORE}; {FLUSH_ADVICE}").into());
        clear = Instruction::If {
            conditions: vec![RoutineCondition::RedisOnly],
            then: vec![clear],
            otherwise: vec![refusal],
        };
    }
    // This node may lag, and know only an old key prefix. It would then delete the wrong keys, so the store checks the
    // prefix.
    let is_current = (!call.scope.has_home).then(|| RoutineCondition::RedisPrefix(call.scope.key_prefix.0.clone()));
    let outdated = RespValue::error("the prefix of Redis's clients has just changed; nothing was deleted; try again");
    let instruction = Instruction::when(Vec::from_iter(is_current), vec![clear]);
    Ok(CommandPlan {
        instruction,
        shape: AnswerShape::either(RespValue::OK, outdated),
        missing_prefix: MissingPrefix::Client,
    })
}

/// A `SELECT` within a transaction or a script. Returns the new database too.
pub fn plan_select(call: RespCall) -> Result<(CommandPlan, u8), RespValue> {
    let database = parse_number(&call.word(0))?;
    Ok((across(call, database, AnswerShape::Fixed(RespValue::OK), Instruction::nothing())?, database))
}
