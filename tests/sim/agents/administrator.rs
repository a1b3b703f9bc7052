//! The agent root. It turns authentication on, and then gives and takes rules, roles, tokens, passwords, homes, quotas and users.
//!
//! It looks at the committed model for its next step, so it needs no answer to go on.

use raftkv_api::access::AccessChange::*;
use raftkv_api::access::{AccessChange, AccessMode, Credentials, NewUser, Permission, Quota, Rule};
use raftkv_auth::{ROOT, secrets};

use super::user::NAMES;
use super::{AGENTS_USER, Behaviour, Call};
use crate::checkers::rights::Issued;
use crate::keys::HOME;
use crate::model::users::{CredentialKind, User, Users};
use crate::passwords;
use crate::prelude::*;

/// The roles that limited users get.
const HELD_ROLES: [&str; 5] = ["one", "two", "home", "scripts", "monitor"];
/// Those among them that have rules.
const ROLES: [&str; 2] = ["one", "two"];

#[derive(Default)]
pub struct Administrator {
    is_logged_in: bool,
}

pub fn root_token() -> String {
    secrets::new_token([0; 32])
}

fn add_token(user: &str, label: String, token: &str) -> AccessChange {
    AddToken { user: user.into(), label, digest: secrets::token_digest(token.as_bytes()).expect("it is a token") }
}

fn add_user(name: &str, roles: &[&str]) -> AccessChange {
    let roles = roles.iter().map(|role| role.to_string()).collect();
    let home = if name == "homed" { HOME } else { "" };
    AddUser(NewUser { name: name.into(), home: home.into(), roles, ..NewUser::default() })
}

/// The next step that the cluster lacks, at the start or after a removal.
fn repair(plan: &Plan, users: &Users) -> Option<AccessChange> {
    let Some(root) = users.users.get(ROOT) else { return Some(add_user(ROOT, &[ROOT])) };
    if !can_log_in(root) {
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
    NAMES.into_iter().find(|name| !users.users.contains_key(*name)).map(|name| add_user(name, &HELD_ROLES))
}

fn can_log_in(user: &User) -> bool {
    user.credentials.values().any(|credential| credential.secret.is_some())
}

/// A token, or sometimes a password.
fn issue(world: &mut World, user: &'static str) -> AccessChange {
    let issued = &mut world.checks.logins.issued;
    if world.random.one_in(4) {
        let password = format!("password {}", issued.iter().filter(|issued| !issued.login.user.is_empty()).count());
        let secret = passwords::hash_of(&password);
        issued.push(Issued { user, secret: secret.clone(), login: Credentials::password(user, password) });
        return SetPassword { user: user.into(), hash: Some(secret) };
    }
    let token = secrets::new_token(std::array::from_fn(|_| world.random.next() as u8));
    let secret = secrets::token_digest(token.as_bytes()).expect("it is a token");
    issued.push(Issued { user, secret, login: Credentials::token(&token) });
    add_token(user, world.asked.to_string(), &token)
}

/// The prefix `t` contains two others, so the store refuses some of these changes. The filler's quota only counts.
fn draw_quota(random: &mut Random) -> AccessChange {
    let (prefix, keys_max) = random.pick(&[(HOME, 2), (HOME, 2), ("t1", 1), ("t", 8), (BULK_PREFIX, 0)]);
    let quota = match random.below(4) {
        0 => return RemoveQuota { prefix: prefix.into() },
        _ if prefix == BULK_PREFIX => Quota { bytes: 0, keys: 1_000_000 },
        1 => Quota { bytes: keys_max * random.skewed(16, 512), keys: 0 },
        _ => Quota { bytes: 0, keys: random.within(keys_max.div_ceil(2), keys_max) },
    };
    SetQuota { prefix: prefix.into(), quota }
}

fn draw_change(world: &mut World) -> AccessChange {
    let (users, mut random) = (world.checks.model.latest.users.clone(), world.random.split());
    if let Some(user) = NAMES.into_iter().find(|name| !can_log_in(&users.users[*name])) {
        return issue(world, user);
    }
    if world.plan.has(Feature::Quotas) && (users.quotas.is_empty() || random.one_in(10)) {
        return draw_quota(&mut random);
    }
    let (name, role) = (random.pick(&NAMES), random.pick(&ROLES).to_string());
    let (user, model, rules) = (name.to_string(), &users.users[name], &users.roles[&role]);
    let held = random.pick(&HELD_ROLES).to_string();
    match (random.below(32), model.credentials.keys().next_back()) {
        (0, _) => RemoveUser { user },
        (1, _) => RemoveRole { role },
        // Each call of etcd logs in anew, so its agent could not tell which home the call has had.
        (2, _) if name == "homed" && !world.plan.has(Feature::EtcdClients) => {
            SetHome { user, home: if model.home.is_empty() { HOME } else { "" }.into() }
        }
        (3..5, _) => issue(world, name),
        (5..7, Some(CredentialKind::Token(label))) => RemoveToken { user, label: label.clone() },
        (7..10, _) => RevokeRole { user, role: held },
        (10..16, _) => GrantRole { user, role: held },
        (16..22, _) if !rules.is_empty() => RemoveRule { range: random.pick(rules).range, role },
        _ => {
            let permission = Permission::ALL[random.index(5).min(2)];
            let range = Workload::new(world, &mut random).range(Workload::any_key);
            AddRule { role, rule: Rule { permission, range } }
        }
    }
}

impl Behaviour for Administrator {
    fn request(&mut self, world: &mut World) -> Request {
        let users = &world.checks.model.latest.users;
        if !self.is_logged_in && users.is_on {
            return Request::Login(Box::new(Credentials::token(root_token())));
        }
        Instruction::from(repair(&world.plan, users).unwrap_or_else(|| draw_change(world))).into()
    }

    fn on_reply(&mut self, world: &mut World, _: &Call, answer: &Answer) -> Result<Time, Violation> {
        match answer {
            Ok(Outcome::LoggedIn(identity)) => self.is_logged_in = identity.user == ROOT,
            Ok(Outcome::Routine(result)) if result.returned == InstructionResult::Done => {
                world.tally.count(Fault::RightsChanged)
            }
            _ => {}
        }
        let is_set_up = repair(&world.plan, &world.checks.model.latest.users).is_none();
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

    fn check(&self, world: &mut World, call: &Call, answer: &Answer) -> Verdict {
        match (&call.request, answer) {
            (Request::Login(_), _) => Ok(()),
            // An earlier change without an answer has turned authentication on.
            (_, Err(ErrorCode::LoginRequired)) if !self.is_logged_in => {
                world.checks.transactions.on_refused(call.sender, &call.request)
            }
            _ => call.check(world, answer),
        }
    }
}
