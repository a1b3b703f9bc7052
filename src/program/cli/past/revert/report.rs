//! Everything that a revert prints: its steps, the keys that it leaves alone, its plan in one sentence, and its result.

use bytes::{BufMut, BytesMut};
use raftkv_api::past::{Difference, KeyState, PastExpiry};
use raftkv_base::counted;
use raftkv_json::bytes_json;
use raftkv_wire::{Quotes, key_text};
use serde_json::json;

use crate::output::emit_part;
use crate::output::progress::Progress;
use crate::output::values::Values;
use crate::past::comparison::StateComparison;
use crate::past::diff::{Counts, PART_BYTES, state_json};
use crate::past::steps::Obstacle;
use crate::{Exit, output};

/// Without `--dry-run` and `--json`, the plan shows this many steps, and this much of each value.
const FIRST_STEPS: u64 = 20;
const SHOWN_VALUE_BYTES_MAX: usize = 60;

/// Which steps the report lists. It always lists each key that is left alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listed {
    First,
    All,
}

pub struct RevertReport {
    json: bool,
    listed: Listed,
    values: Values,
    /// The lines that are not printed yet.
    lines: BytesMut,
    /// The changes that the steps undo.
    undone: Counts,
    left_alone: u64,
    planning: Progress,
}

impl RevertReport {
    pub fn new(json: bool, listed: Listed, values: Values) -> RevertReport {
        let planning = Progress::new("planning");
        RevertReport {
            json,
            listed,
            values,
            lines: BytesMut::new(),
            undone: Counts::default(),
            left_alone: 0,
            planning,
        }
    }

    pub fn steps(&self) -> u64 {
        self.undone.added + self.undone.changed + self.undone.deleted
    }

    pub fn left_alone(&self) -> u64 {
        self.left_alone
    }

    pub fn step(&mut self, difference: &Difference) {
        self.undone.add(difference);
        let Difference { key, old, .. } = difference;
        if self.json {
            let step = if old.is_some() { "put" } else { "delete" };
            let old = old.as_ref().map(|old| self.old_json(old));
            output::line(&mut self.lines, &json!({ "step": step, "key": bytes_json(key), "old": old }));
        } else if self.listed == Listed::All || self.steps() <= FIRST_STEPS {
            self.write_step(key, old.as_ref());
        }
        self.flush_full();
        let steps = self.steps();
        self.planning.say(|| counted(steps, "key", "keys"));
    }

    fn write_step(&mut self, key: &[u8], old: Option<&KeyState>) {
        let key = key_text(key, Quotes::IfNeeded);
        let Some(KeyState { value, expiry }) = old else { return self.line(&format!("delete {key}")) };
        let expiry = match expiry {
            PastExpiry::Never => String::new(),
            PastExpiry::DeadlineMs(_) => ", for the rest of its lifetime".to_string(),
            PastExpiry::Lease(id) => format!(", with lease {id}"),
        };
        self.line(&format!("put    {key}{}{expiry}", self.value_text(value)));
    }

    /// The text after the key of a put.
    fn value_text(&self, value: &[u8]) -> String {
        if self.values == Values::Hidden {
            return String::new();
        }
        let cut = if self.listed == Listed::All { value.len() } else { value.len().min(SHOWN_VALUE_BYTES_MAX) };
        let rest = if cut < value.len() { format!("... ({} bytes)", value.len()) } else { String::new() };
        format!(" {}{rest}", key_text(&value[..cut], Quotes::Always))
    }

    fn old_json(&self, old: &KeyState) -> serde_json::Value {
        let mut state = state_json(old);
        if self.values == Values::Hidden {
            state.as_object_mut().expect("a state is an object").remove("value");
        }
        state
    }

    pub fn leave_alone(&mut self, key: &[u8], old: Option<&KeyState>, obstacle: Obstacle) {
        self.left_alone += 1;
        let (reason, sentence) = obstacle.describe();
        if self.json {
            let old = old.map(|old| self.old_json(old));
            output::line(
                &mut self.lines,
                &json!({ "left_alone": reason, "key": bytes_json(key), "old": old, "message": sentence }),
            );
        } else {
            self.line(&format!("leave  {}: {sentence}", key_text(key, Quotes::IfNeeded)));
        }
        self.flush_full();
    }

    pub fn planned(&mut self, comparison: &StateComparison) {
        let (Counts { added, changed, deleted }, left_alone) = (self.undone, self.left_alone);
        if self.json {
            let plan = json!({
                "to_revision": comparison.old_revision().0,
                "revision": comparison.new.revision.0,
                "bring_back": deleted,
                "change": changed,
                "delete": added,
                "left_alone": left_alone,
            });
            output::line(&mut self.lines, &json!({ "plan": plan }));
        } else {
            if self.listed == Listed::First && self.steps() > FIRST_STEPS {
                self.line(&format!("... and {} more; --dry-run shows all steps", self.steps() - FIRST_STEPS));
            }
            self.line(&raftkv_wire::sentence(&format!(
                "Back to {}: {deleted} to bring back, {changed} to change, {added} to delete, {left_alone} to leave alone.",
                comparison.old_name
            )));
        }
        self.flush();
    }

    /// Ends a revert that only plans, or whose plan has no step.
    pub fn without_writes(&mut self, is_dry_run: bool) -> Exit {
        if !is_dry_run {
            return self.finish(0, self.left_alone);
        }
        if !self.json {
            self.line("Nothing has changed, because this is a dry run.");
        }
        Exit::Done
    }

    /// Both numbers include the keys of an interrupted command.
    pub fn finish(&mut self, reverted: u64, left_alone: u64) -> Exit {
        if self.json {
            output::line(&mut self.lines, &json!({ "result": { "reverted": reverted, "left_alone": left_alone } }));
        } else {
            self.line(&format!("Reverted {}, and left {left_alone} alone.", counted(reverted, "key", "keys")));
        }
        if left_alone == 0 { Exit::Done } else { Exit::Unmet }
    }

    fn line(&mut self, text: &str) {
        self.lines.put_slice(text.as_bytes());
        self.lines.put_u8(b'\n');
    }

    fn flush_full(&mut self) {
        if self.lines.len() >= PART_BYTES {
            self.flush();
        }
    }

    /// The revert goes on without a reader of its output.
    pub fn flush(&mut self) {
        self.planning.clear();
        let _ = emit_part(&self.lines.split());
    }
}
