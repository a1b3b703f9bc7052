//! `raftkv inspect`: shows what the data directory of a stopped node holds, and where it is damaged. Changes nothing.
//! `entries` lists the entries in the log.

mod entries;
mod routines;

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, ValueHint};
use raftkv_base::{EntryId, LogIndex, Members, NodeId};
use raftkv_disk::{
    Damage, ExaminedHistory, ExaminedSnapshot, InspectedLog, InspectedSegment, Inspection, OBSOLETE_ENDING, OpenError,
    Scope, SegmentState, StoppedDir, SuspectFile, inspect,
};
use serde_json::{Value, json};

use super::image_workdir;
use crate::Exit;
use crate::output::progress::Progress;
use crate::output::readable::Style;
use crate::output::table::{aligned, or_dash};
use crate::output::{emit, emit_json, print_error};

/// Shows what the data directory of a stopped node holds, and where it is damaged
#[derive(Args, Debug)]
#[command(after_help = "\
The command reads the whole directory and checks every byte, as a start does. It changes nothing, and repairs \
nothing.

Examples:
  raftkv inspect data/node1
  raftkv inspect data/node1 --json | jq .damage
  raftkv inspect data/node1 --entries 100..120 --show-data

Exit status: 0 the directory is intact, 1 damage was found, 2 this is no data directory, a node runs on it, or it can't be \
read.")]
pub struct InspectArgs {
    /// The data directory
    #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
    directory: PathBuf,

    /// List the log's entries instead of the summary. With FROM..TO, list only the entries with these indexes
    #[arg(long, value_name = "FROM..TO")]
    entries: Option<Option<Indexes>>,

    /// With --entries: show the keys and values in them, too
    #[arg(long, requires = "entries")]
    show_data: bool,

    /// Print one JSON object, or one for each entry
    #[arg(long)]
    json: bool,
}

/// A range of log indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Indexes(RangeInclusive<LogIndex>);

impl FromStr for Indexes {
    type Err = String;

    fn from_str(text: &str) -> Result<Indexes, String> {
        let wrong = "use FROM..TO, FROM.., ..TO or one number; the directory comes before --entries";
        let number =
            |text: &str, if_empty| if text.is_empty() { Ok(if_empty) } else { text.parse().map_err(|_| wrong) };
        let (from, to) = text.split_once("..").unwrap_or((text, text));
        let (from, to) = (number(from, 0)?, number(to, u64::MAX)?);
        if text.is_empty() || from > to {
            return Err(wrong.to_string());
        }
        Ok(Indexes(LogIndex(from)..=LogIndex(to)))
    }
}

pub fn run(args: &InspectArgs) -> Exit {
    look(args).unwrap_or_else(|error| {
        print_error(&error.to_string());
        Exit::Usage
    })
}

fn look(args: &InspectArgs) -> Result<Exit, OpenError> {
    image_workdir::choose_working_directory(&args.directory).map_err(OpenError::Configuration)?;
    let directory = StoppedDir::open(&args.directory)?;
    let scope = if args.entries.is_some() { Scope::Log } else { Scope::All };
    let mut progress = Progress::new("inspect");
    let found = inspect(directory.disk(), scope, &mut |done, total| progress.at(done, total));
    drop(progress);
    // A node that has started meanwhile can be the reason for an error, too.
    directory.check()?;
    let found = found?;
    let printed = match &args.entries {
        Some(indexes) => {
            let all = LogIndex::ZERO..=LogIndex(u64::MAX);
            let listed = entries::list(&found, &directory, indexes.as_ref().map_or(&all, |indexes| &indexes.0), args)?;
            directory.check()?;
            found.damage.iter().for_each(|damage| print_error(&damage.location_and_cause()));
            listed
        }
        None if args.json => emit_json(&json(&found)),
        None => emit(text(&found, Style::for_stdout()).as_bytes()),
    };
    Ok(printed.max(if found.is_intact() { Exit::Done } else { Exit::Refused }))
}

// ---- the directory as a whole --------------------------------------------------------------------------------

fn text(found: &Inspection, style: Style) -> String {
    let facts = facts(found).into_iter().map(|(name, value)| format!("{name:<14} {value}"));
    let snapshots = table(
        ["SNAPSHOT", "LAST", "TERM", "REVISION", "KEYS", "SIZE", "STATE"],
        found.snapshots.iter().map(|snapshot| snapshot_row(snapshot, style)),
    );
    let segments = table(
        ["SEGMENT", "FIRST", "LAST", "TERMS", "BATCHES", "USED", "STATE"],
        found.segments.iter().map(|segment| segment_row(segment, style)),
    );
    let history = table(
        ["HISTORY", "AFTER", "UNTIL", "SIZE", "STATE"],
        found.history.iter().map(|file| history_row(file, style)),
    );
    format!("{}{snapshots}{history}{segments}\n{}", lines(facts), lines(remarks(found, style)))
}

fn lines(texts: impl IntoIterator<Item = String>) -> String {
    texts.into_iter().map(|text| raftkv_wire::sentence(text.trim_end()) + "\n").collect()
}

/// A blank line and a table. Empty if there is no row.
fn table<const N: usize>(headings: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows: Vec<[String; N]> = std::iter::once(headings.map(String::from)).chain(rows).collect();
    if rows.len() == 1 { String::new() } else { format!("\n{}", aligned(&rows)) }
}

/// The lines at the end: what is unfinished or damaged, and whether a node starts on the directory.
fn remarks(found: &Inspection, style: Style) -> Vec<String> {
    let mut remarks = Vec::new();
    for (name, bytes) in &found.unfinished {
        let state = if name.ends_with(OBSOLETE_ENDING) { "is no longer needed" } else { "was never finished" };
        remarks.push(format!("{name} ({}) {state}; the next start removes it", style.size(*bytes)));
    }
    remarks.extend(found.notes.iter().cloned());
    remarks.extend(found.damage.iter().map(|damage| format!("damaged: {}", damage.location_and_cause())));
    remarks.push(match &found.refusal {
        Some(OpenError::Damaged(damage)) => {
            format!("a node does not start on this directory, because of {}: {}", damage.file, damage.way_out)
        }
        Some(why) => format!("a node does not start on this directory: {why}"),
        None if found.is_intact() => "no damage".to_string(),
        None => "a node starts on this directory, and repairs the damage as far as it can".to_string(),
    });
    remarks
}

/// The lines at the top: a name and a value each.
fn facts(found: &Inspection) -> Vec<(&'static str, String)> {
    let mut facts = Vec::new();
    if let Some(identity) = &found.identity {
        let id = identity.cluster.map_or("not chosen yet".to_string(), |id| id.to_string());
        facts.push(("node", identity.node.to_string()));
        facts.push(("cluster", format!("{} ({id})", identity.cluster_name)));
        facts.push(("instance", identity.instance.to_string()));
        facts.push(("data format", identity.format.to_string()));
    }
    if let Some(state) = &found.hard_state {
        let vote = state.vote.map_or("no vote".to_string(), |vote| format!("vote for node {vote}"));
        facts.push(("term", format!("{}, {vote}", state.term)));
    }
    facts.extend(found.members.as_ref().map(|members| ("members", members_text(members))));
    facts.extend(found.level.map(|level| ("feature level", level.to_string())));
    facts.push(("log", log_text(found)));
    facts.extend(found.suspect_file.as_ref().map(|suspect_file| ("marked", suspect_file_text(suspect_file))));
    facts.extend(
        found
            .backup
            .as_ref()
            .map(|backup| ("last backup", format!("revision {}, after entry {}", backup.revision, backup.index))),
    );
    facts
}

fn log_text(found: &Inspection) -> String {
    match &found.log {
        None if found.segments.is_empty() => "none".to_string(),
        None => "a start can't read it to its end".to_string(),
        Some(InspectedLog { start, last }) if start.index == last.index => match start.index {
            LogIndex::ZERO => "no entry yet".to_string(),
            index => format!("no entry after {index}"),
        },
        Some(InspectedLog { start, last }) => {
            format!("entries {} to {}, the last one of term {}", start.index.next(), last.index, last.term)
        }
    }
}

fn suspect_file_text(suspect_file: &SuspectFile) -> String {
    let locations =
        suspect_file.ranges.iter().map(|location| format!("{} from byte {}", location.file, location.offset));
    let mut locations: Vec<String> = locations.collect();
    locations.extend(suspect_file.more.then(|| "more places".to_string()));
    let end = if suspect_file.end_uncertain { ", and may have lost its end" } else { "" };
    format!("the log was damaged{end}: {}; the node removes this mark when nothing is missing", locations.join(", "))
}

pub fn members_text(members: &Members) -> String {
    let all = members.all().map(|member| format!("{} {}{}", member.id, member.address, role(members, member.id)));
    all.collect::<Vec<_>>().join(", ")
}

fn role(members: &Members, id: NodeId) -> &'static str {
    if members.voters.iter().any(|voter| voter.id == id) { "" } else { " (no vote)" }
}

fn snapshot_row(snapshot: &ExaminedSnapshot, style: Style) -> [String; 7] {
    let about = snapshot.about.as_ref();
    let state = match (&snapshot.damage, snapshot.heads.is_empty()) {
        (Some(_), _) => "damaged",
        (None, false) => "sound, but a copy of its head is damaged",
        (None, true) if snapshot.history_damage.is_some() => "sound, but its history is damaged",
        (None, true) => "sound",
    };
    [
        snapshot.name.clone(),
        or_dash(snapshot.last.map(|last| last.index)),
        or_dash(snapshot.last.map(|last| last.term)),
        or_dash(about.map(|about| about.revision)),
        or_dash(about.map(|about| about.records)),
        style.size(snapshot.bytes),
        state.to_string(),
    ]
}

fn history_row(ExaminedHistory { file, damage }: &ExaminedHistory, style: Style) -> [String; 5] {
    let state = if damage.is_some() { "damaged" } else { "sound" };
    [file.name(), file.after.to_string(), file.until.to_string(), style.size(file.bytes), state.to_string()]
}

fn segment_row(segment: &InspectedSegment, style: Style) -> [String; 7] {
    let terms = segment.entries.map(|(first, last)| match first.term == last.term {
        true => first.term.to_string(),
        false => format!("{}-{}", first.term, last.term),
    });
    let state = match segment.state {
        SegmentState::InLog if segment.entries.is_none() => "replaced by a snapshot",
        SegmentState::InLog => "",
        SegmentState::BeforeLog => "no longer needed",
        SegmentState::Unused => "prepared, not used yet",
        SegmentState::Unreadable => "damaged, entries unknown",
    };
    [
        segment.name.clone(),
        or_dash(segment.entries.map(|(first, _)| first.index)),
        or_dash(segment.entries.map(|(_, last)| last.index)),
        or_dash(terms),
        segment.batches.to_string(),
        format!("{} of {}", style.size(segment.used_bytes), style.size(segment.bytes)),
        state.to_string(),
    ]
}

// ---- the same as JSON ----------------------------------------------------------------------------------------

fn json(found: &Inspection) -> Value {
    let identity = found.identity.as_ref();
    let id = |id: EntryId| json!({ "index": id.index.0, "term": id.term.0 });
    json!({
        "node": identity.map(|identity| identity.node.get()),
        "cluster": identity.map(|identity| &identity.cluster_name),
        "cluster_id": identity.and_then(|identity| identity.cluster).map(|id| id.to_string()),
        "instance": identity.map(|identity| identity.instance.to_string()),
        "format": identity.map(|identity| identity.format),
        "term": found.hard_state.map(|state| state.term.0),
        "vote": found.hard_state.and_then(|state| state.vote).map(NodeId::get),
        "members": found.members.as_deref().map(members_json),
        "level": found.level,
        "log": found.log.map(|log| json!({ "after": id(log.start), "last": id(log.last) })),
        "mark": found.suspect_file.as_ref().map(suspect_file_json),
        "backup": found.backup.as_ref().map(|backup| json!({
            "index": backup.index.0, "revision": backup.revision.0, "ended_ms": backup.ended_ms,
        })),
        "snapshots": found.snapshots.iter().map(|snapshot| json!({
            "file": snapshot.name,
            "bytes": snapshot.bytes,
            "last": snapshot.last.map(id),
            "revision": snapshot.about.as_ref().map(|about| about.revision.0),
            "keys": snapshot.about.as_ref().map(|about| about.records),
            "sound": snapshot.damage.is_none(),
        })).collect::<Vec<_>>(),
        "history": found.history.iter().map(|ExaminedHistory { file, damage }| json!({
            "file": file.name(),
            "bytes": file.bytes,
            "after": file.after.0,
            "until": file.until.0,
            "sound": damage.is_none(),
        })).collect::<Vec<_>>(),
        "segments": found.segments.iter().map(|segment| json!({
            "file": segment.name,
            "bytes": segment.bytes,
            "used_bytes": segment.used_bytes,
            "batches": segment.batches,
            "first": segment.entries.map(|(first, _)| id(first)),
            "last": segment.entries.map(|(_, last)| id(last)),
            "state": match segment.state {
                SegmentState::InLog => "log",
                SegmentState::BeforeLog => "before_log",
                SegmentState::Unused => "unused",
                SegmentState::Unreadable => "damaged",
            },
        })).collect::<Vec<_>>(),
        "unfinished": found.unfinished.iter().map(|(name, bytes)| json!({ "file": name, "bytes": bytes }))
            .collect::<Vec<_>>(),
        "notes": found.notes,
        "damage": found.damage.iter().map(damage_json).collect::<Vec<_>>(),
        "refusal": found.refusal.as_ref().map(ToString::to_string),
    })
}

fn damage_json(damage: &Damage) -> Value {
    json!({
        "file": damage.file,
        "byte": damage.offset,
        "entry": damage.index.map(|index| index.0),
        "what": damage.what,
    })
}

fn suspect_file_json(suspect_file: &SuspectFile) -> Value {
    let locations = suspect_file.ranges.iter();
    json!({
        "end_uncertain": suspect_file.end_uncertain,
        "places": locations.map(|location| json!({ "file": location.file, "byte": location.offset, "bytes": location.bytes }))
            .collect::<Vec<_>>(),
        "more": suspect_file.more,
    })
}

fn members_json(members: &Members) -> Value {
    let member = |member: &raftkv_base::Member| {
        json!({
            "id": member.id.get(),
            "address": &*member.address,
            "instance": member.instance.map(|id| id.to_string()),
            "votes": role(members, member.id).is_empty(),
        })
    };
    members.all().map(member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_of_entries_includes_both_ends() {
        let parsed = |text: &str| text.parse::<Indexes>().map(|indexes| (indexes.0.start().0, indexes.0.end().0));
        assert_eq!(parsed("5..9"), Ok((5, 9)));
        assert_eq!(parsed("5.."), Ok((5, u64::MAX)));
        assert_eq!(parsed("..9"), Ok((0, 9)));
        assert_eq!(parsed(".."), Ok((0, u64::MAX)));
        assert_eq!(parsed("7"), Ok((7, 7)));
        for wrong in ["", "9..5", "a..b", "data/node1", "5..9..12", "-1"] {
            assert!(parsed(wrong).unwrap_err().contains("FROM..TO"), "{wrong}");
        }
    }
}
