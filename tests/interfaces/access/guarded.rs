//! A cluster with authentication, and a client of one node that repeats nothing.

use std::sync::LazyLock;
use std::time::Instant;

use raftkv::api::{Credentials, IfNotLeading, KeyRange, Outcome, ReplyResult, Request};
use raftkv::base::access::{AccessChange, AccessMode, NewUser, Permission, Rule, Secret};
use raftkv::base::{Instruction, InstructionResult, Operation};
use raftkv::client::{Connection, Deadline};

use crate::common::WAIT_MAX;
use crate::common::site::Site;

/// All users have it.
pub const PASSWORD: &str = "open-sesame-4711";

/// With bcrypt's least cost, so that a login takes a millisecond.
pub fn hash_of(password: &str) -> Secret {
    raftkv_auth::secrets::hash_password(&Secret::new(password), 4, [7; 16])
}

static HASH: LazyLock<Secret> = LazyLock::new(|| hash_of(PASSWORD));

pub fn user(name: &str, roles: &[&str]) -> NewUser {
    let roles = roles.iter().map(|role| role.to_string()).collect();
    NewUser { name: name.into(), password: Some(HASH.clone()), roles, ..NewUser::default() }
}

/// A user who may do everything in `NAME/`.
pub fn tenant(name: &str) -> NewUser {
    NewUser { home: format!("{name}/").into(), ..user(name, &["home"]) }
}

pub fn put(key: &str, value: &str) -> Request {
    Request::Write(Operation::Put { key: key.to_string().into(), value: value.to_string().into() })
}

pub fn get(key: &str) -> Request {
    Request::Get { key: key.to_string().into(), revision: None }
}

pub struct Link(Connection);

impl Link {
    /// Logs in if there is a `user`.
    pub fn to(address: &str, user: Option<&str>) -> Link {
        let mut link = Link(Connection::dial(address, Deadline::until(Instant::now() + WAIT_MAX)).unwrap());
        if let Some(user) = user {
            link.log_in(Credentials::password(user, PASSWORD)).expect(user);
        }
        link
    }

    pub fn log_in(&mut self, credentials: Credentials) -> ReplyResult {
        self.ask(&Request::Login(Box::new(credentials)))
    }

    pub fn ask(&mut self, request: &Request) -> ReplyResult {
        self.ask_by(request, IfNotLeading::Forward)
    }

    pub fn ask_by(&mut self, request: &Request, if_not_leading: IfNotLeading) -> ReplyResult {
        let deadline = Deadline::until(Instant::now() + WAIT_MAX);
        self.0.queue(request, if_not_leading);
        self.0.flush(deadline).unwrap();
        self.0.receive(deadline).unwrap().1.result
    }

    #[track_caller]
    pub fn change(&mut self, change: AccessChange) {
        let answer = self.ask(&Instruction::from(change).into());
        let is_done = matches!(&answer, Ok(Outcome::Routine(result)) if result.returned == InstructionResult::Done);
        assert!(is_done, "{answer:?}");
    }

    #[track_caller]
    pub fn add_user(&mut self, user: NewUser) {
        self.change(AccessChange::AddUser(user));
    }

    #[track_caller]
    pub fn add_role(&mut self, role: &str, rules: impl IntoIterator<Item = (Permission, KeyRange)>) {
        self.change(AccessChange::AddRole { role: role.into() });
        for (permission, range) in rules {
            self.change(AccessChange::AddRule { role: role.into(), rule: Rule { permission, range } });
        }
    }

    /// Returns the new token.
    #[track_caller]
    pub fn add_token(&mut self, user: &str, label: &str) -> String {
        let token = raftkv_auth::secrets::new_token(std::array::from_fn(|at| label.as_bytes()[at % label.len()]));
        let digest = raftkv_auth::secrets::token_digest(token.as_bytes()).unwrap();
        self.change(AccessChange::AddToken { user: user.into(), label: label.into(), digest });
        token
    }
}

pub struct Guarded {
    pub site: Site,
    pub leader: usize,
    /// At the leader.
    pub root: Link,
}

impl Guarded {
    pub fn start(nodes: usize) -> Guarded {
        Guarded::over(Site::prepare(nodes).start(&[]), AccessMode::On)
    }

    pub fn over(mut site: Site, mode: AccessMode) -> Guarded {
        let leader = site.cluster.leader();
        // A client awaits the level that users need.
        site.cluster.client().call(&Instruction::from(AccessChange::AddUser(user("root", &["root"]))).into()).unwrap();
        let mut root = Link::to(&site.cluster.address(leader), None);
        root.change(AccessChange::SetMode(mode));
        root.log_in(Credentials::password("root", PASSWORD)).unwrap();
        site.cluster.credentials = Some(Credentials::token(root.add_token("root", "tests")));
        Guarded { site, leader, root }
    }

    pub fn follower(&self) -> usize {
        self.leader % self.site.cluster.len() + 1
    }

    pub fn link(&self, node: usize, user: Option<&str>) -> Link {
        Link::to(&self.site.cluster.address(node), user)
    }

    /// The value of a key, as root sees it.
    pub fn value(&mut self, key: &str) -> Option<String> {
        let Ok(Outcome::Value { found, .. }) = self.root.ask(&get(key)) else { panic!("root can't read {key}") };
        found.map(|found| String::from_utf8(found.value.to_vec()).unwrap())
    }
}
