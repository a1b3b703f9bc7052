//! The effects of scripts, compared with running their instructions directly.

use std::collections::VecDeque;

use bytes::Bytes;
use raftkv_api::access::{AccessChange, AccessRefusal, AccessReport, Caller, NewUser};
use raftkv_api::redis::Resume;
use raftkv_api::testing::{flag, maybe, one_of, several};
use raftkv_api::{Attribute, Comparison, Expiry, Instruction, InstructionResult, KeyRange, Routine, RoutineCondition};
use raftkv_base::Random;
use raftkv_base::limits::{ACCESS_LEVEL, REDIS_LEVEL};

use super::callers::{change, returned, routine};
use super::expiry::lease_with_keys;
use super::*;
use crate::expiry::tables::KeyExpiry;
use crate::{PendingEffects, ScriptDraft, ScriptEffects};

const NOW_MS: u64 = 1000;

fn store_at(level: u32) -> Store {
    let mut store = Store::new();
    store.on_level(level);
    store.on_time(NOW_MS);
    store
}

fn perform(store: &mut Store, instruction: Instruction) -> InstructionResult {
    let result = returned(store.apply(&routine(instruction)));
    store.settle();
    result
}

fn set(key: &'static str, value: &'static str, expiry: Expiry) -> Instruction {
    Instruction::Put { key: key.into(), value: value.into(), expiry }
}

/// Returns whether the conditions have held.
fn apply_effects(store: &mut Store, effects: &Routine) -> bool {
    matches!(perform(store, effects.root().clone()), InstructionResult::Branch { held: true, .. })
}

fn key(random: &mut Random) -> Bytes {
    one_of(["a", "a0", "a1", "b", "b0", "c"], random).into()
}

fn range(random: &mut Random) -> KeyRange {
    KeyRange::prefix(one_of(["", "a", "b", "b0"], random))
}

fn condition(random: &mut Random) -> RoutineCondition {
    let (key, ms) = (key(random), maybe(random, |_| 150));
    match random.below(4) {
        0 => RoutineCondition::Exists(key),
        1 => RoutineCondition::Absent(key),
        2 => RoutineCondition::Ttl { key, how: one_of([Comparison::Less, Comparison::Greater], random), ms },
        _ => RoutineCondition::Counts { range: range(random), keys: random.below(3) },
    }
}

/// An instruction of the kinds that Redis's commands become.
fn instruction(random: &mut Random) -> Instruction {
    use Instruction::*;
    let (other, key, value) = (key(random), key(random), Bytes::from(one_of(["1", "2", "x"], random)));
    let expiry = one_of([Expiry::Never, Expiry::Kept, Expiry::AfterMs(100), Expiry::AfterMs(200)], random);
    let scan = Box::new(raftkv_api::Scan::keys(range(random)).limit(random.below(3)));
    match random.below(16) {
        0..=2 => Put { key, value, expiry },
        3 => Retime { key, expiry },
        4 => one_of([Copy { from: key.clone(), to: other.clone() }, Move { from: key, to: other }], random),
        5 => Splice { key, offset: None, bytes: value },
        6 | 7 => Add { key, amount: 1 },
        8 => Delete(key),
        9 => one_of::<fn(_) -> _, _>([DeleteRange, Clear], random)(range(random)),
        10 => one_of([CountKeys, Count(range(random))], random),
        11 => one_of([Scan { scan: scan.clone(), at: None }, ScanOn { scan, from: Resume::Key(key) }], random),
        12 => Publish { channel: key, message: value },
        13 => If {
            conditions: several(random, condition),
            then: several(random, instruction),
            otherwise: several(random, instruction),
        },
        _ => one_of::<fn(_) -> _, _>([Get, Length, TimeLeft], random)(key),
    }
}

/// Runs a script's instruction as a routine. Its `Counts` would then see the state before the routine, so each part runs alone.
fn perform_directly(store: &mut Store, instruction: &Instruction) -> InstructionResult {
    let Instruction::If { conditions, then, otherwise } = instruction else {
        return perform(store, instruction.clone());
    };
    let held = apply_effects(store, &Routine::new(Instruction::when(conditions.clone(), Vec::new())));
    let results = if held { then } else { otherwise }.iter().map(|inner| perform_directly(store, inner)).collect();
    InstructionResult::Branch { held, results }
}

/// Leaves out the revisions, versions and leases in pages, which Redis's clients never see.
fn visible(result: &InstructionResult) -> String {
    match result {
        InstructionResult::Branch { held, results } => {
            format!("{held} {:?}", Vec::from_iter(results.iter().map(visible)))
        }
        InstructionResult::Page { page, .. } => {
            format!("{:?} {:?}", Vec::from_iter(page.pairs.iter().map(|(key, _)| key)), page.next)
        }
        other => format!("{other:?}"),
    }
}

fn contents(store: &Store) -> Vec<(Bytes, Vec<u8>, Option<KeyExpiry>)> {
    let page = store.view().scan(&Scan::pairs(KeyRange::default()), store.view().revision()).unwrap();
    let with_expiry = |(key, found): (Bytes, raftkv_api::Found)| {
        let expiry = store.view().expiries().expiry_of(&key);
        (key, found.value.to_vec(), expiry)
    };
    page.pairs.into_iter().map(with_expiry).collect()
}

/// A script that has run.
struct Ran {
    number: u64,
    instructions: Vec<Instruction>,
    results: Vec<String>,
}

/// A leader's store with its worker, and a second store that runs each successful script directly.
struct Pair {
    seed: u64,
    store: Store,
    direct: Store,
    pending: PendingEffects,
    proposed: VecDeque<(Ran, Routine)>,
    applied: usize,
    refused: usize,
}

impl Pair {
    fn new(seed: u64) -> Pair {
        let [store, direct] = [(); 2].map(|()| {
            let mut store = store_at(REDIS_LEVEL);
            lease_with_keys(&mut store, 5000, "a", 2);
            store
        });
        Pair {
            seed,
            store,
            direct,
            pending: PendingEffects::default(),
            proposed: VecDeque::new(),
            applied: 0,
            refused: 0,
        }
    }

    fn write_plainly(&mut self, random: &mut Random) {
        let write = instruction(random);
        perform(&mut self.store, write.clone());
        perform(&mut self.direct, write);
    }

    /// `disturb` runs before each instruction.
    fn run_script(&mut self, number: u64, random: &mut Random, disturb: impl Fn(&mut Pair, &mut Random)) {
        self.pending.forget_before(self.proposed.front().map_or(number, |(ran, _)| ran.number));
        let (mut draft, instructions, mut results) =
            (ScriptDraft::new(NOW_MS, Caller::NODE), several(random, instruction), Vec::new());
        for instruction in &instructions {
            disturb(self, random);
            results.push(visible(&draft.run(self.store.view(), &self.pending, instruction).unwrap()));
        }
        let ran = Ran { number, instructions, results };
        match draft.finish(self.store.view(), &mut self.pending, number).unwrap() {
            ScriptEffects::None => self.compare(&ran),
            ScriptEffects::Outdated => self.refused += 1,
            ScriptEffects::Routine(effects) => self.proposed.push_back((ran, effects)),
        }
    }

    fn apply_next(&mut self) {
        let Some((ran, effects)) = self.proposed.pop_front() else { return };
        if apply_effects(&mut self.store, &effects) {
            self.applied += 1;
            self.compare(&ran);
        } else {
            self.refused += 1;
        }
    }

    fn compare(&mut self, ran: &Ran) {
        let results =
            ran.instructions.iter().map(|instruction| visible(&perform_directly(&mut self.direct, instruction)));
        let (results, case) = (Vec::from_iter(results), format!("seed {}: {:?}", self.seed, ran.instructions));
        assert_eq!(ran.results, results, "{case}");
        assert_eq!(contents(&self.store), contents(&self.direct), "{case}");
        assert_eq!(self.store.take_messages(), self.direct.take_messages(), "{case}");
    }
}

#[test]
fn a_script_whose_conditions_hold_does_the_same_as_its_instructions() {
    let disturb = |pair: &mut Pair, random: &mut Random| match random.below(6) {
        0 => pair.write_plainly(random),
        1 | 2 => pair.apply_next(),
        _ => {}
    };
    let (mut applied, mut refused) = (0, 0);
    for seed in 0..300 {
        let (random, mut pair) = (&mut Random::new(seed), Pair::new(seed));
        for number in 0..40 {
            pair.run_script(number, random, disturb);
            disturb(&mut pair, random);
        }
        applied += pair.applied;
        refused += pair.refused;
    }
    assert!(applied > 2000 && refused > 300, "{applied} applied, {refused} refused");
}

#[test]
fn without_plain_writes_a_series_of_scripts_never_fails() {
    for seed in 0..100 {
        let (random, mut pair) = (&mut Random::new(seed), Pair::new(seed));
        for number in 0..40 {
            pair.run_script(number, random, |pair, random| {
                if flag(random) {
                    pair.apply_next();
                }
            });
        }
        (0..40).for_each(|_| pair.apply_next());
        assert_eq!(pair.refused, 0, "seed {seed}");
    }
}

/// Whether a script with this read takes effect after a plain write. The keys `a1`, `a2` and `a3` exist.
fn survives(read: &Instruction, write: Instruction) -> bool {
    let (mut store, mut pending, mut draft) =
        (store_at(REDIS_LEVEL), PendingEffects::default(), ScriptDraft::new(NOW_MS, Caller::NODE));
    for key in ["a1", "a2", "a3"] {
        perform(&mut store, set(key, "1", Expiry::AfterMs(100)));
    }
    for instruction in [read, &set("effect", "1", Expiry::Never)] {
        draft.run(store.view(), &pending, instruction).unwrap();
    }
    let Ok(ScriptEffects::Routine(effects)) = draft.finish(store.view(), &mut pending, 1) else { panic!("it writes") };
    perform(&mut store, write);
    let has_held = apply_effects(&mut store, &effects);
    assert_eq!(store.view().get(b"effect").is_some(), has_held);
    has_held
}

#[test]
fn a_write_voids_a_script_that_has_compared_the_value_of_the_key() {
    for (key, how) in [("a1", Comparison::Equal), ("a1", Comparison::NotEqual), ("absent", Comparison::Equal)] {
        let condition =
            RoutineCondition::Each { range: KeyRange::key(key), how, attribute: Attribute::Value("1".into()) };
        let comparison = Instruction::when(vec![condition], Vec::new());
        assert!(!survives(&comparison, set(key, "2", Expiry::Kept)));
        assert!(survives(&comparison, set("a2", "2", Expiry::Kept)));
    }
}

#[test]
fn a_new_value_a_new_lifetime_or_a_delete_voids_a_script_that_has_read_the_key() {
    let read = Instruction::Get("a1".into());
    assert!(!survives(&read, set("a1", "2", Expiry::Kept)));
    assert!(!survives(&read, set("a1", "1", Expiry::Never)));
    assert!(!survives(&read, set("a1", "1", Expiry::AfterMs(101))));
    assert!(!survives(&read, Instruction::Delete("a1".into())));
    assert!(survives(&read, set("a1", "1", Expiry::Kept)));
    assert!(survives(&read, set("a2", "2", Expiry::Never)));
}

#[test]
fn a_new_key_voids_a_script_that_has_found_it_absent() {
    assert!(!survives(&Instruction::Get("b".into()), set("b", "", Expiry::Never)));
    assert!(survives(&set("b", "1", Expiry::Never), set("b", "", Expiry::Never)));
}

#[test]
fn other_names_void_a_script_only_within_the_page_that_it_has_listed() {
    let read = Instruction::Scan { scan: Box::new(Scan::keys(KeyRange::prefix("a")).limit(1)), at: None };
    assert!(!survives(&read, set("a0", "1", Expiry::Never)));
    assert!(!survives(&read, Instruction::Move { from: "a1".into(), to: "a0".into() }));
    assert!(!survives(&read, Instruction::Delete("a2".into())), "the next page begins with this key");
    assert!(survives(&read, Instruction::Delete("a3".into())));
    assert!(survives(&read, set("a1", "2", Expiry::Never)));
    assert!(!survives(&Instruction::Clear(KeyRange::prefix("a")), set("a4", "1", Expiry::Never)));
}

#[test]
fn another_number_of_keys_voids_a_script_that_has_counted_them() {
    let read = Instruction::Count(KeyRange::prefix("a"));
    assert!(!survives(&read, set("a4", "1", Expiry::Never)));
    assert!(!survives(&read, Instruction::Delete("a1".into())));
    assert!(survives(&read, Instruction::Move { from: "a1".into(), to: "a4".into() }));
    assert!(survives(&read, set("b", "1", Expiry::Never)));
}

#[test]
fn the_role_for_scripts_is_unknown_below_its_level() {
    let user = |name: &str, roles| AccessChange::AddUser(NewUser { name: name.into(), roles, ..NewUser::default() });
    let grants =
        [user("bob", vec!["scripts".into()]), AccessChange::GrantRole { user: "ann".into(), role: "scripts".into() }];
    let mut store = store_at(ACCESS_LEVEL);
    change(&mut store, user("ann", Vec::new()));
    let refused = InstructionResult::Access(Box::new(AccessReport::Refused(AccessRefusal::UnknownRole)));
    for grant in grants.clone() {
        assert_eq!(returned(store.apply_as(Caller::NODE, &routine(grant))), refused);
    }
    store.on_level(REDIS_LEVEL);
    grants.into_iter().for_each(|grant| change(&mut store, grant));
}
