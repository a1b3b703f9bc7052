//! Compares the verdicts on keys and ranges with those of a naive model.

use raftkv_api::access::{Need, Right};
use raftkv_api::testing::one_of;

use super::*;

/// The stems end before, at and after the bytes that a head holds.
fn key(random: &mut Random, stem_bytes: usize) -> Bytes {
    let mut key = vec![b'k'; if random.below(8) == 0 { random.below(20) as usize } else { stem_bytes }];
    key.extend((0..random.below(4)).map(|_| one_of([0, 1, b'k', 0xff], random)));
    key.into()
}

fn range(random: &mut Random, stem_bytes: usize) -> KeyRange {
    let [start, end] = [(); 2].map(|()| key(random, stem_bytes));
    match random.below(8) {
        0 => KeyRange { start, end: None },
        1 | 2 => KeyRange::key(start),
        3 | 4 => KeyRange::prefix(start),
        _ => KeyRange::between(start, end),
    }
}

struct Model {
    home: Bytes,
    rules: Vec<Rule>,
}

impl Model {
    fn has_key(&self, permission: Permission, key: &[u8]) -> bool {
        let has = |half: fn(Permission) -> bool| {
            !half(permission) || self.rules.iter().any(|rule| half(rule.permission) && rule.range.contains(key))
        };
        key.starts_with(&self.home) && has(Permission::reads) && has(Permission::writes)
    }

    /// The first key without the right is the start of the range, or the end of a rule or of the home.
    fn has_range(&self, permission: Permission, range: &KeyRange) -> bool {
        let ends = self.rules.iter().map(|rule| rule.range.end.clone()).chain([KeyRange::prefix(&self.home).end]);
        let mut suspects = ends.flatten().filter(|end| range.contains(end)).chain([range.start.clone()]);
        suspects.all(|key| self.has_key(permission, &key))
    }
}

#[test]
fn the_verdicts_on_keys_and_ranges_equal_those_of_a_naive_model() {
    let (mut refused, mut by_several_rules) = (0, 0);
    for seed in 0..400 {
        let random = &mut Random::new(seed);
        let stem_bytes = one_of([0, 6, 7, 14, 15, 16, 30], random);
        let home = if random.below(3) == 0 { key(random, stem_bytes) } else { Bytes::new() };
        let roles = ["a", "b", "c", "not held"];
        let mut access = protected(roles.map(|role| AddRole { role: role.into() }));
        apply(&mut access, [add_user("ann", &home, &roles[..3])]);
        for _ in 0..random.below(16) {
            let (role, permission) = (one_of(roles, random), one_of(Permission::ALL, random));
            let _ = access.apply(Caller::NODE, &add_rule(role, permission, range(random, stem_bytes)));
        }
        let rules = roles[..3].iter().flat_map(|role| access.roles[*role].rules.clone()).collect();
        let (model, authorizer) = (Model { home, rules }, access.authorizer(caller_of(&access, "ann"), &NoLeases));
        let allows = |right: Right<'_>| authorizer.decide(&Need { operation: "use", right }).is_ok();
        for _ in 0..60 {
            let (permission, range) = (one_of(Permission::ALL, random), range(random, stem_bytes));
            let (key, is_allowed) = (&range.start, model.has_range(permission, &range));
            assert_eq!(allows(Right::Key(permission, key)), model.has_key(permission, key), "seed {seed}: {key:?}");
            assert_eq!(allows(Right::Range(permission, &range)), is_allowed, "seed {seed}: {range:?}");
            let has_prefix = model.has_range(permission, &KeyRange::prefix(key));
            assert_eq!(allows(Right::Prefix(permission, key)), has_prefix, "seed {seed}: prefix {key:?}");
            let suffices =
                |rule: &Rule| Model { home: Bytes::new(), rules: vec![rule.clone()] }.has_range(permission, &range);
            by_several_rules += u32::from(is_allowed && !model.rules.iter().any(suffices));
            refused += u32::from(!is_allowed);
        }
    }
    assert!(refused > 1000 && by_several_rules > 100, "{refused}, {by_several_rules}");
}
