//! The conversion of users and roles.

use prost::Message;
use raftkv_api::access::{AccessMode, Need, Permission, Privilege, Right};
use raftkv_bbolt::schema::{Role, User, authpb};

use super::*;

fn hash(cost: u32) -> String {
    format!("$2a${cost}${}", "a".repeat(53))
}

fn add_user(etcd: &mut Etcd, name: &str, hash: &str, roles: &[&str]) {
    let roles = roles.iter().map(|role| role.as_bytes().to_vec()).collect();
    let user = User { name: name.into(), password: hash.into(), roles, options: None };
    etcd.set("authUsers", name.as_bytes(), &user.encode_to_vec());
}

fn add_role(etcd: &mut Etcd, name: &str, rules: &[(i32, &str, &str)]) {
    let rule = |&(perm_type, key, end): &(i32, &str, &str)| authpb::Permission {
        perm_type,
        key: key.to_string().into(),
        range_end: end.to_string().into(),
    };
    let role = Role { name: name.into(), permissions: rules.iter().map(rule).collect() };
    etcd.set("authRoles", name.as_bytes(), &role.encode_to_vec());
}

fn has_right(store: &Store, user: &str, right: Right<'_>) -> bool {
    let caller = store.view().access().identify_certificate(user).unwrap().caller;
    store.view().authorizer(caller).decide(&Need { operation: "use", right }).is_ok()
}

#[test]
fn users_keep_their_hashes_and_rights_and_authentication_stays_on() {
    let mut etcd = Etcd::new();
    etcd.put(b"a", b"1", 0);
    add_role(&mut etcd, "team", &[(0, "a", ""), (1, "a", "a\0"), (0, "m", "\0")]);
    add_user(&mut etcd, "ada", &hash(10), &["team"]);
    add_user(&mut etcd, "root", "", &["root"]);
    let (store, warnings) = restored(&etcd);
    assert_eq!(store.view().access().mode(), AccessMode::Off);
    assert_eq!(warnings, "etcd had 2 users, but its authentication was off, and stays off");

    etcd.set("auth", b"authEnabled", &[1]);
    let (store, warnings) = restored(&etcd);
    assert!(warnings.contains("authentication stays on"), "{warnings}");
    let access = store.view().access();
    assert_eq!(access.mode(), AccessMode::On);
    assert_eq!(access.password_of("ada").unwrap().1.expose(), hash(10).as_bytes());
    assert!(access.password_of("root").is_none() && has_right(&store, "root", Right::Privilege(Privilege::Root)));
    assert!(has_right(&store, "ada", Right::Key(Permission::ReadWrite, b"a")));
    assert!(has_right(&store, "ada", Right::Key(Permission::Read, b"z")));
    assert!(!has_right(&store, "ada", Right::Key(Permission::Write, b"z")));
    assert!(!has_right(&store, "ada", Right::Key(Permission::Read, b"b")));
}

#[test]
fn no_user_gains_a_right_and_each_loss_causes_a_warning() {
    let mut etcd = Etcd::new();
    add_role(&mut etcd, "backup", &[(2, "z", "a"), (7, "k", "")]);
    add_user(&mut etcd, "ada", &hash(15), &["backup", "monitor"]);
    let (store, warnings) = restored(&etcd);
    for right in
        [Right::Privilege(Privilege::Backup), Right::Privilege(Privilege::Monitor), Right::Key(Permission::Read, b"k")]
    {
        assert!(!has_right(&store, "ada", right), "{right:?}");
    }
    for loss in [r#"its rule at "z""#, r#"its rule at "k""#, "its password", r#"the role "monitor""#] {
        assert!(warnings.contains(&format!("loses {loss}")), "{warnings}");
    }
}

#[test]
fn users_that_do_not_fit_stop_the_conversion() {
    let mut etcd = Etcd::new();
    etcd.set("auth", b"authEnabled", &[1]);
    assert_refused(&etcd.file(), "there is no user root");
    add_user(&mut etcd, "two\nlines", "", &[]);
    assert_refused(&etcd.file(), "does not fit into raftkv: the name of the user has a control character");
}

#[test]
fn a_rule_without_keys_grants_nothing() {
    for (key, end) in [("", ""), ("", "\0"), ("", "z"), ("m", "m"), ("m", "a"), ("\0\0", "\0\0")] {
        let mut etcd = Etcd::new();
        add_role(&mut etcd, "void", &[(2, key, end), (2, key, end)]);
        add_user(&mut etcd, "ada", "", &["void"]);
        let (store, warnings) = restored(&etcd);
        for probe in [&b"\0"[..], b"\0\0", b"a", b"m", b"zz"] {
            assert!(!has_right(&store, "ada", Right::Key(Permission::Read, probe)), "{key:?} to {end:?}");
        }
        assert!(warnings.contains("which grants nothing"), "{warnings}");
    }
}

#[test]
fn a_rule_at_the_least_key_grants_the_same_keys_as_in_etcd() {
    for (end, granted) in [("", [true, false, false]), ("b", [true, true, false]), ("\0", [true, true, true])] {
        let mut etcd = Etcd::new();
        add_role(&mut etcd, "team", &[(0, "\0", end), (0, "\0", end)]);
        add_user(&mut etcd, "ada", "", &["team"]);
        let (store, _) = restored(&etcd);
        let may = |permission, key: &str| has_right(&store, "ada", Right::Key(permission, key.as_bytes()));
        assert_eq!(["\0", "a", "z"].map(|key| may(Permission::Read, key)), granted, "{end:?}");
        assert!(!may(Permission::Write, "\0"));
    }
}
