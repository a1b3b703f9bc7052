//! A script that raises a counter takes effect at most once, and no two scripts get the same number.
//!
//! The model ignores the conditions on keys that the leader has logged for effects. It takes the effects only if they raise the counter by
//! exactly one. A later script of a pipeline also needs the success of the previous script.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::prelude::*;

const ONCE: &str = "a script takes effect at most once, and a refused script never";
const OWN_NUMBER: &str = "no two scripts get the same number";

pub const COUNTER: Bytes = Bytes::from_static(b"raised");
/// Each script that raises the counter puts its unique tag into this key.
pub const LAST_TAG: Bytes = Bytes::from_static(b"raised-by");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Open,
    Refused,
    Applied { number: i64, revision: Revision },
}

#[derive(Default)]
pub struct Scripts {
    fates: BTreeMap<Bytes, Fate>,
    has_previous_held: bool,
}

/// The conditions and the effects of a script, if `root` is its routine.
pub fn effects_of(root: &Instruction) -> Option<(&[RoutineCondition], &[Instruction])> {
    let Instruction::If { conditions, then, .. } = root else { return None };
    Some((conditions, then.strip_prefix(&[Instruction::BeginScript])?))
}

/// Whether a script that has only read the counter has seen its present value. The counter never expires.
fn has_read_present_value(model: &Model, conditions: &[RoutineCondition]) -> bool {
    let hash_of = |value: &[u8]| xxh3_64_with_seed(value, xxh3_64_with_seed(&[0; 8], 0));
    let present = model.get(&COUNTER, model.revision()).map(|found| hash_of(&found.value));
    conditions.iter().all(|condition| match condition {
        RoutineCondition::Holds { hash, .. } => present == Some(*hash),
        RoutineCondition::Absent(_) => present.is_none(),
        _ => true,
    })
}

fn number_in(value: &[u8]) -> i64 {
    String::from_utf8_lossy(value).parse().expect("the counter is a number")
}

impl Scripts {
    pub fn on_sent(&mut self, tag: Bytes) {
        self.fates.insert(tag, Fate::Open);
    }

    pub fn on_refused(&mut self, tag: &Bytes) -> Verdict {
        let before = self.fates.insert(tag.clone(), Fate::Refused);
        ensure(ONCE, before == Some(Fate::Open), || format!("the script {tag:?} is refused, and was {before:?}"))
    }

    pub fn on_committed(
        &mut self,
        model: &mut Model,
        conditions: &[RoutineCondition],
        effects: &[Instruction],
    ) -> Verdict {
        if !std::mem::take(&mut self.has_previous_held) && conditions.contains(&RoutineCondition::PreviousHeld) {
            return Ok(());
        }
        let (value, tag) = match effects {
            [] => {
                self.has_previous_held = has_read_present_value(model, conditions);
                return Ok(());
            }
            [Instruction::Put { value, .. }, Instruction::Put { value: tag, .. }] => (value, tag),
            other => unreachable!("no script has the effects {other:?}"),
        };
        let number = number_in(value);
        if number != model.get(&COUNTER, model.revision()).map_or(0, |found| number_in(&found.value)) + 1 {
            return Ok(());
        }
        self.has_previous_held = true;
        let (_, answer) = model.run(UNLIMITED, &Instruction::all(effects.to_vec()).into(), SessionId(0));
        answer.expect("no quota covers the counter");
        let before = self.fates.insert(tag.clone(), Fate::Applied { number, revision: model.revision() });
        ensure(ONCE, before == Some(Fate::Open), || format!("the script {tag:?} takes effect, and was {before:?}"))
    }

    /// Returns the revision of the script's effects.
    pub fn on_raised(&self, tag: &Bytes, answered: i64) -> Result<Revision, Violation> {
        let fate = self.fates[tag];
        let revision = match fate {
            Fate::Applied { number, revision } if number == answered => Some(revision),
            _ => None,
        };
        ensure(OWN_NUMBER, revision.is_some(), || {
            format!("the script {tag:?} got {answered}, and in the model it is {fate:?}")
        })?;
        Ok(revision.expect("it was just checked"))
    }
}
