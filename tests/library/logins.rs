//! The client's credentials, against real nodes.

use std::io;
use std::time::Instant;

use raftkv::api::{Error, ErrorCode, IfNotLeading, Reply, Request, Watch};
use raftkv::base::Instruction;
use raftkv::base::access::{AccessChange, AccessMode, NewUser, Secret};
use raftkv::client::{Channel, Client, ClientSettings, Credentials, Deadline, Dialer};
use raftkv_auth::secrets::hash_password;

use crate::common::{Processes, WAIT_MAX};

fn change(client: &mut Client, change: AccessChange) {
    client.call(&Request::from(Instruction::from(change))).unwrap();
}

fn hash(password: &str) -> Option<Secret> {
    Some(hash_password(&Secret::new(password), 4, [7; 16]))
}

fn add_user(client: &mut Client, name: &str, role: &str, home: &'static str) {
    let (name, roles) = (name.to_string(), vec![role.to_string()]);
    change(
        client,
        AccessChange::AddUser(NewUser {
            name,
            password: hash("right"),
            home: home.into(),
            roles,
            ..NewUser::default()
        }),
    );
}

fn client_of(cluster: &Processes, user: &str) -> Client {
    cluster.client().with_credentials(Credentials::password(user, "right"))
}

/// Returns root's client.
pub fn protect(cluster: &Processes) -> Client {
    let mut root = client_of(cluster, "root");
    add_user(&mut root, "root", "root", "");
    add_user(&mut root, "shop", "home", "shop/");
    // This connection is older than its user, so root's next call must log in again.
    change(&mut root, AccessChange::SetMode(AccessMode::On));
    (1..=cluster.len()).for_each(|node| cluster.await_log(node, "authentication is on", 1));
    root
}

#[test]
fn credentials_reach_each_sibling_and_outlive_the_leader() {
    let mut cluster = Processes::start(3);
    let mut root = protect(&cluster);
    let mut shop = client_of(&cluster, "shop");
    let mut watcher = shop.watch(Watch::prefix("a")).unwrap();
    let lock = shop.lock("job", WAIT_MAX).unwrap();
    shop.put("a1", "before").unwrap();
    let leader = root.cluster_status().leader().and_then(|seen| seen.id).unwrap();
    cluster.kill(leader.get() as usize);
    shop.put("a2", "after").unwrap();
    for key in ["a1", "a2"] {
        assert_eq!(watcher.next_changes().unwrap()[0].key, key);
    }
    lock.unlock().unwrap();
    assert_eq!(root.get("shop/a2").unwrap().unwrap().value, "after");
    assert_eq!(root.image("").unwrap().keys(), 2);
}

#[test]
fn a_refused_login_ends_the_call_at_once() {
    let cluster = Processes::start(3);
    protect(&cluster);
    let began = Instant::now();
    assert!(cluster.client().put("a", "1").unwrap_err().is(ErrorCode::LoginRequired));
    let mut client = cluster.client().with_credentials(Credentials::password("shop", "wrong"));
    assert!(client.put("a", "1").unwrap_err().is(ErrorCode::LoginFailed));
    assert!(began.elapsed() < WAIT_MAX / 2);
    client.set_credentials(Credentials::password("shop", "right"));
    client.put("a", "1").unwrap();
}

#[test]
fn a_client_and_its_watcher_do_not_follow_their_user_into_another_home() {
    let cluster = Processes::start(1);
    let (mut root, mut shop) = (protect(&cluster), client_of(&cluster, "shop"));
    let mut watcher = shop.watch(Watch::key("a")).unwrap();
    change(&mut root, AccessChange::SetHome { user: "shop".into(), home: "moved/".into() });
    root.put("moved/a", "1").unwrap();

    for error in [watcher.next_within(WAIT_MAX).unwrap_err(), shop.put("a", "2").unwrap_err()] {
        assert!(error.is(ErrorCode::BadArguments), "{error}");
        assert!(error.message().contains("home has changed from \"shop/\" to \"moved/\""), "{error}");
    }
    shop.set_credentials(Credentials::password("shop", "right"));
    assert_eq!(shop.get("a").unwrap().unwrap().value, "1");
}

#[test]
fn a_client_logs_in_again_after_its_user_has_changed_and_waits_for_its_rate() {
    let cluster = Processes::start(1);
    let (mut root, mut shop) = (protect(&cluster), client_of(&cluster, "shop"));
    let user = || "shop".to_string();
    shop.put("a", "1").unwrap();

    // The old session belongs to the removed user.
    change(&mut root, AccessChange::RemoveUser { user: user() });
    add_user(&mut root, "shop", "home", "shop/");
    change(&mut root, AccessChange::SetRate { user: user(), requests_per_second: 10 });
    for count in 1..=20 {
        assert_eq!(shop.add("count", 1).unwrap(), count);
    }
    change(&mut root, AccessChange::SetPassword { user: user(), hash: hash("other") });
    assert!(shop.get("a").unwrap_err().is(ErrorCode::LoginFailed));
}

#[test]
fn a_node_without_a_leader_shows_its_status_to_a_user_that_it_does_not_know() {
    let mut cluster = Processes::prepare(3);
    cluster.spawn(1);
    cluster.await_log(1, "ready on", 1);
    assert_eq!(client_of(&cluster, "shop").status(&cluster.address(1)).unwrap().leader, None);
}

/// A node that refuses each login with this code.
#[derive(Clone, Copy, Debug)]
struct Refusing(ErrorCode);

impl Dialer for Refusing {
    fn dial(&self, _: &str, _: Deadline<'_>) -> io::Result<Box<dyn Channel>> {
        Ok(Box::new(*self))
    }
}

impl Channel for Refusing {
    fn queue(&mut self, request: &Request, _: IfNotLeading) -> u64 {
        assert!(matches!(request, Request::Login(_)), "{request:?} has gone out without a login");
        1
    }

    fn flush(&mut self, _: Deadline<'_>) -> io::Result<()> {
        Ok(())
    }

    fn receive(&mut self, _: Deadline<'_>) -> io::Result<(u64, Reply)> {
        Ok((1, Reply { result: Err(Error::new(self.0, "refused")), leader: None }))
    }

    fn is_quiet(&self) -> bool {
        true
    }
}

#[test]
fn no_request_follows_a_refused_login() {
    let settings = ClientSettings { timeout: WAIT_MAX / 200, ..ClientSettings::default() };
    let client = Client::over(Refusing(ErrorCode::NoLeader), vec!["one:1".into(), "two:1".into()], settings);
    let refusal = client.with_credentials(Credentials::password("shop", "right")).put("a", "1").unwrap_err();
    assert!(refusal.is(ErrorCode::NoLeader));
}
