//! Describes a routine for `raftkv inspect`, one instruction a line.

use raftkv_api::{Attribute, Expiry, Instruction, KeyRange, RoutineCondition};
use raftkv_base::counted;
use raftkv_wire::{Quotes, key_text};

fn word(bytes: &[u8]) -> String {
    key_text(bytes, Quotes::IfNeeded)
}

fn bounds(KeyRange { start, end }: &KeyRange) -> String {
    format!("{} {}", word(start), end.as_deref().map_or("(no end)".to_string(), word))
}

fn lifetime(expiry: Expiry) -> String {
    match expiry {
        Expiry::Never => "(permanent)".to_string(),
        Expiry::Kept => "(same lifetime)".to_string(),
        Expiry::AfterMs(ms) => format!("(for {ms} ms)"),
        Expiry::AtMs(ms) => format!("(until the cluster time {ms} ms)"),
        Expiry::Lease(id) => format!("(with lease {id})"),
    }
}

pub fn describe(instruction: &Instruction) -> Vec<String> {
    use Instruction::*;
    vec![match instruction {
        If { conditions, then, otherwise } => {
            let lines = conditions.iter().map(condition).chain(then.iter().flat_map(describe));
            let lines =
                lines.chain((!otherwise.is_empty()).then(|| "ELSE".into())).chain(otherwise.iter().flat_map(describe));
            return ["BRANCH".into()].into_iter().chain(lines.map(|line| format!("  {line}"))).collect();
        }
        DeleteList(part) => {
            let effect = if part.is_last { "deletes the keys of all parts" } else { "waits for the last part" };
            let head = format!("LIST {:016x} PART {} ({effect})", part.list, part.number);
            return [head].into_iter().chain(part.keys.iter().map(|key| format!("  DELETE {}", word(key)))).collect();
        }
        Refuse(sentence) => format!("REFUSE {}", word(sentence)),
        Get(key) | Length(key) | TimeLeft(key) => format!("READ {}", word(key)),
        Scan { scan, .. } | Page { scan, .. } | ScanOn { scan, .. } => format!("RANGE READ {}", bounds(&scan.range)),
        CountKeys => "COUNT".into(),
        Put { key, value, expiry } => format!("PUT {} {} {}", word(key), word(value), lifetime(*expiry)),
        Retime { key, expiry } => format!("RETIME {} {}", word(key), lifetime(*expiry)),
        Copy { from, to } => format!("COPY {} {}", word(from), word(to)),
        Move { from, to } => format!("MOVE {} {}", word(from), word(to)),
        Splice { key, offset: Some(offset), bytes } => format!("OVERWRITE {} {offset} {}", word(key), word(bytes)),
        Splice { key, offset: None, bytes } => format!("APPEND {} {}", word(key), word(bytes)),
        Add { key, amount } => format!("ADD {} {amount}", word(key)),
        AddDecimal { key, amount } => format!("ADD {} {amount}", word(key)),
        Delete(key) => format!("DELETE {}", word(key)),
        DeleteRange(range) | Clear(range) => format!("RANGE DELETE {}", bounds(range)),
        Grant { id, ttl_ms } => format!("LEASE GRANT {ttl_ms}ms (as {id})"),
        Lease { id, .. } => format!("LEASE SHOW {id}"),
        Leases | ListLeases { .. } => "LEASE LIST".into(),
        Trim(oldest) => format!("(trim the history before revision {oldest})"),
        HoldHistory => "(hold the history for some seconds)".into(),
        RequireRevision(revision) => format!("(require the history of revision {revision})"),
        Compact(revision) => format!("(compact the history before revision {revision})"),
        CompareInSlices => "(compare large ranges in slices)".into(),
        KeepWriteOrder => "(keep the order of the writes)".into(),
        BeginRevisions => "(begin at revision 1)".into(),
        RemoveMarks(leases) => format!(
            "(remove the marks of {} whose keep-alives have stopped)",
            counted(leases.len() as u64, "lease", "leases")
        ),
        RemoveAllMarks => "(give the marked leases their full TTL after a change of the leader)".into(),
        NoteRenewals(renewals) => {
            format!("(note the last keep-alive of {})", counted(renewals.len() as u64, "lease", "leases"))
        }
        ExtendLeases { .. } => "(extend the leases after an outage)".into(),
        NoteUrl { node, url } => format!("(node {node} has the HTTP port {})", word(url)),
        Count(range) => format!("RANGE COUNT {}", bounds(range)),
        RequireRead(range) => format!("(require the right to read {})", bounds(range)),
        BeginScript => "(the effects of a script)".into(),
        Publish { channel, message } => format!("PUBLISH {} {}", word(channel), word(message)),
        // The form for debugging hides each secret.
        ChangeAccess(change) => format!("(change the users: {change:?})"),
        Survey(prefix) => format!("(survey {})", word(prefix)),
        QueryPast(_) => "(ask about the past)".to_string(),
        DescribeAccess(query) => format!("(describe the users: {query:?})"),
    }]
}

fn condition(condition: &RoutineCondition) -> String {
    match condition {
        RoutineCondition::Exists(key) => format!("IF EXISTS {}", word(key)),
        RoutineCondition::Absent(key) => format!("IF ABSENT {}", word(key)),
        RoutineCondition::Ttl { key, how, ms } => format!(
            "IF LIFETIME {} {} {}",
            how.sign(),
            ms.map_or("permanent".into(), |ms| format!("{ms}ms")),
            word(key)
        ),
        RoutineCondition::Unchanged { key, since } => format!("IF UNCHANGED SINCE {since} {}", word(key)),
        RoutineCondition::Holds { key, hash } => format!("IF CONTENT {hash:016x} {}", word(key)),
        RoutineCondition::Lists { range, hash } => format!("IF KEYS {hash:016x} {}", bounds(range)),
        RoutineCondition::Counts { range, keys } => format!("IF COUNT {keys} {}", bounds(range)),
        RoutineCondition::RedisPrefix(prefix) => format!("IF PREFIX OF REDIS {}", word(prefix)),
        RoutineCondition::RedisOnly => "IF ONLY KEYS OF REDIS".to_string(),
        RoutineCondition::PreviousHeld => "IF PREVIOUS ROUTINE HELD".to_string(),
        RoutineCondition::Each { range, how, attribute } => {
            let (subject, operand) = match attribute {
                Attribute::Value(value) => ("VALUE", word(value)),
                Attribute::Version(number) => ("VERSION", number.to_string()),
                Attribute::Created(number) => ("CREATED", number.to_string()),
                Attribute::Modified(number) => ("REVISION", number.to_string()),
                Attribute::Lease(id) => ("LEASE", id.to_string()),
            };
            format!("IF EACH {subject} {} {operand} {}", how.sign(), bounds(range))
        }
    }
}
