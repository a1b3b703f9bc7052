//! The agent root. It turns authentication on, and then gives and takes rules, roles, tokens, passwords and users.
//!
//! It looks at the committed model for its next step, so it needs no answer to go on.

use raftkv_api::access::AccessChange::*;
use raftkv_api::access::{AccessChange, AccessMode, Credentials, NewUser, Permission, Quota, Rule, Secret};
use raftkv_api::{Instruction, InstructionResult, KeyRange, Outcome, Request};
use raftkv_auth::{ROOT, secrets};
use raftkv_base::Random;

use super::super::chance::Chance;
use super::super::checkers::model::Answer;
use super::super::checkers::rights::Rights;
use super::super::checkers::users::Users;
use super::super::checkers::{Verdict, Violation};
use super::super::faults::Fault;
use super::super::features::Feature;
use super::super::plan::{MILLI, Plan};
use super::super::world::{Time, World};
use super::user::{HOME, KEYS, NAMES, home_of, rights_in};
use super::{AGENTS_USER, Behaviour, Call};

const ROLES: [&str; 2] = ["one", "two"];

#[derive(Default)]
pub struct Administrator {
    is_logged_in: bool,
}

fn root_token() -> String {
    secrets::new_token([0; 32])
}

fn add_token(user: &str, label: String, token: &str) -> AccessChange {
    AddToken { user: user.into(), label, digest: secrets::token_digest(token.as_bytes()).expect("it is a token") }
}

fn add_user(name: &str, roles: &[&str]) -> AccessChange {
    let roles = roles.iter().map(|role| role.to_string()).collect();
    AddUser(NewUser { name: name.into(), home: home_of(name), roles, ..NewUser::default() })
}

/// The next step that the cluster lacks, at the start or after a removal.
fn repair(plan: &Plan, users: &Users) -> Option<AccessChange> {
    let Some(root) = users.users.get(ROOT) else { return Some(add_user(ROOT, &[ROOT])) };
    if root.credentials.is_empty() {
        return Some(add_token(ROOT, "own".into(), &root_token()));
    }
    if !users.users.contains_key(AGENTS_USER) {
        let (name, requests_per_second) = (AGENTS_USER.into(), plan.requests_per_second.unwrap_or(0));
        return Some(AddUser(NewUser { name, requests_per_second, roles: vec![ROOT.into()], ..NewUser::default() }));
    }
    if !users.is_on {
        return Some(SetMode(AccessMode::On));
    }
    if let Some(role) = ROLES.into_iter().find(|role| !users.roles.contains_key(*role)) {
        return Some(AddRole { role: role.into() });
    }
    if let Some(name) = NAMES.into_iter().find(|name| !users.users.contains_key(*name)) {
        return Some(add_user(name, &[ROLES[0], ROLES[1], "home"]));
    }
    (plan.has(Feature::Quotas) && users.quota.is_none()).then(|| set_quota(1))
}

fn set_quota(keys: u64) -> AccessChange {
    SetQuota { prefix: HOME.into(), quota: Quota { bytes: 0, keys } }
}

/// A token, or sometimes a password. `number` is unique in the run.
fn issue(rights: &mut Rights, random: &mut Random, user: &str, number: u64) -> AccessChange {
    if random.below(8) == 0 {
        let password = format!("password {number}");
        let hash = secrets::hash_password(&Secret::new(&password), 4, [0; 16]);
        rights.issued.push((hash.clone(), Credentials::password(user, password)));
        return SetPassword { user: user.into(), hash: Some(hash) };
    }
    let token = secrets::new_token(std::array::from_fn(|_| random.next() as u8));
    rights.issued.extend(secrets::token_digest(token.as_bytes()).map(|digest| (digest, Credentials::token(&token))));
    add_token(user, number.to_string(), &token)
}

fn draw_change(rights: &mut Rights, random: &mut Random, number: u64) -> AccessChange {
    let users = rights.users();
    if let Some(user) = NAMES.into_iter().find(|name| users.users[*name].credentials.is_empty()) {
        return issue(rights, random, user, number);
    }
    let (name, role) = (NAMES[random.index(NAMES.len())], ROLES[random.index(ROLES.len())].to_string());
    let (user, model) = (name.to_string(), &users.users[name]);
    let held = [ROLES[0], ROLES[1], "home"][random.index(3)].to_string();
    let token = model.credentials.keys().find(|label| !label.is_empty()).cloned();
    match (random.below(32), token, users.roles[&role].first()) {
        (0, ..) => RemoveUser { user },
        (1, ..) => RemoveRole { role },
        (2, ..) if users.quota.is_some() => set_quota(random.within(1, 2)),
        (3..5, ..) => issue(rights, random, name, number),
        (5..8, Some(label), _) => RemoveToken { user, label },
        (8..11, ..) if model.roles.contains(&held) => RevokeRole { user, role: held },
        (8..16, ..) => GrantRole { user, role: held },
        (16..20, _, Some(rule)) => RemoveRule { role, range: rule.range.clone() },
        _ => {
            let key = KEYS[random.index(KEYS.len())];
            let permission = Permission::ALL[random.index(5).min(2)];
            AddRule { role, rule: Rule { permission, range: KeyRange::prefix(&key[..random.index(key.len() + 1)]) } }
        }
    }
}

impl Behaviour for Administrator {
    fn request(&mut self, world: &mut World) -> Request {
        let rights = rights_in(&mut world.checks);
        if !self.is_logged_in && rights.users().is_on {
            return Request::Login(Box::new(Credentials::token(root_token())));
        }
        let change =
            repair(&world.plan, rights.users()).unwrap_or_else(|| draw_change(rights, &mut world.random, world.asked));
        Instruction::from(change).into()
    }

    fn on_answer(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        let rights = rights_in(&mut world.checks);
        match (&call.request, answer) {
            (_, Ok(Outcome::LoggedIn(identity))) => self.is_logged_in = identity.user == ROOT,
            (Request::Routine(routine), Ok(Outcome::Routine(result))) if result.returned == InstructionResult::Done => {
                let Instruction::ChangeAccess(change) = routine.root() else { unreachable!("root sends only changes") };
                rights.on_acknowledged(change, call.committed)?;
                world.tally.count(Fault::RightsChanged);
            }
            _ => {}
        }
        let is_set_up = repair(&world.plan, rights_in(&mut world.checks).users()).is_none();
        Ok(if is_set_up { world.random.skewed(MILLI, 600 * MILLI) } else { MILLI })
    }

    fn has_work(&self, world: &mut World) -> bool {
        world.faults_are_on
    }

    fn certificate(&self) -> Option<&'static str> {
        None
    }

    fn on_connected(&mut self) {
        self.is_logged_in = false;
    }

    fn on_sent(&self, _: &mut World, _: &Request) {}

    fn on_refused(&self, _: &mut World, _: &Request) -> Verdict {
        Ok(())
    }

    fn check(&self, _: &mut World, _: &Call, _: &Answer) -> Verdict {
        Ok(())
    }
}
