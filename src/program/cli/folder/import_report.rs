//! Prints the plan and the result of an import of a folder.

use std::time::Duration;

use bytes::BytesMut;
use raftkv_api::past::Difference;
use raftkv_base::{Revision, counted};
use serde_json::json;
use similar::TextDiff;

use super::import_plan::ImportPlan;
use super::shown;
use crate::output::values::Values;
use crate::output::{emit, emit_json, readable};
use crate::past::diff::{Counts, difference_json};
use crate::{Exit, output};

/// After this time, the comparison of two texts settles for a longer list of changed lines.
const LINE_COMPARISON_MAX: Duration = Duration::from_millis(200);

pub fn print_plan(plan: &ImportPlan, values: Values, json: bool) -> Exit {
    let mut counts = Counts::default();
    plan.differences.iter().for_each(|difference| counts.add(difference));
    let Counts { added, changed, deleted } = counts;
    if json {
        let mut out = BytesMut::new();
        plan.differences.iter().for_each(|difference| output::line(&mut out, &describe_in_json(difference, values)));
        let totals = json!({
            "revision": plan.revision.0,
            "add": added,
            "change": changed,
            "delete": deleted,
            "keep": plan.kept_keys.len(),
        });
        output::line(&mut out, &json!({ "plan": totals }));
        return emit(&out);
    }
    let mut text: String =
        plan.differences.iter().map(|difference| describe(difference, plan.new_ttl_ms(difference), values)).collect();
    text += &format!("{added} to add, {changed} to change, {deleted} to delete.\n");
    if !plan.kept_keys.is_empty() {
        let keys = counted(plan.kept_keys.len() as u64, "key has", "keys have");
        text += &format!("{keys} no file; --delete deletes such keys below a --prefix, unless they have a lease.\n");
    }
    emit(text.as_bytes())
}

pub fn print_result(keys: usize, revision: Revision, json: bool) -> Exit {
    let sentence = match keys {
        0 => "Nothing has changed.".to_string(),
        _ => format!("Changed {} at revision {revision}.", counted(keys as u64, "key", "keys")),
    };
    let printed = if json {
        emit_json(&json!({ "keys": keys, "revision": revision.0 }))
    } else {
        emit(format!("{sentence}\n").as_bytes())
    };
    output::confirm(printed, &sentence)
}

fn describe_in_json(difference: &Difference, values: Values) -> serde_json::Value {
    let whole = difference_json(difference);
    if values == Values::Shown { whole } else { json!({ "key": whole["key"], "change": whole["change"] }) }
}

fn describe(Difference { key, old, new }: &Difference, new_ttl_ms: Option<u64>, values: Values) -> String {
    let key = shown(key);
    let ttl = new_ttl_ms.map(|ms| format!(", which gets a TTL of {}", readable::duration(Duration::from_millis(ms))));
    let ttl = ttl.unwrap_or_default();
    match (old, new) {
        (_, None) => format!("delete {key}\n"),
        (None, Some(_)) if values == Values::Hidden => format!("add    {key}{ttl}\n"),
        (None, Some(new)) => format!("add    {key} ({}){ttl}\n", counted(new.value.len() as u64, "byte", "bytes")),
        (Some(old), Some(new)) => {
            let lines = if values == Values::Shown { changed_lines(&old.value, &new.value) } else { String::new() };
            format!("change {key}{ttl}\n{lines}")
        }
    }
}

/// A unified diff. It escapes control characters, so that a changed line end shows, and no value controls the terminal.
fn changed_lines(old: &[u8], new: &[u8]) -> String {
    let [Some(old_text), Some(new_text)] =
        [old, new].map(|value| str::from_utf8(value).ok().filter(|_| !value.contains(&0)))
    else {
        return format!("  not UTF-8 text: {} bytes before, {} bytes after\n", old.len(), new.len());
    };
    let difference = TextDiff::configure().timeout(LINE_COMPARISON_MAX).diff_lines(old_text, new_text);
    let lines = difference.unified_diff().context_radius(1).to_string();
    // A sentence would show these two characters as spaces.
    let lines = lines.replace('\r', "\\r").replace('\t', "\\t");
    lines.split_terminator('\n').map(|line| format!("  {}\n", raftkv_wire::sentence(line))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_shows_its_lines_without_control_characters() {
        assert_eq!(changed_lines(b"a\nb\nc\n", b"a\nb\nd\n"), "  @@ -2,2 +2,2 @@\n   b\n  -c\n  +d\n");
        let escaped = changed_lines(b"a\n", b"a\r\n\x1b[2J\n");
        assert!(escaped.contains("+a\\") && !escaped.contains(['\r', '\x1b']), "{escaped}");
        assert!(changed_lines(b"a", b"\xff\xfea\0").contains("not UTF-8"));
    }
}
