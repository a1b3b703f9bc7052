//! Tokens, and the modes of authentication. `tests/etcd` has the users of certificates.

use raftkv_auth::secrets::{new_token, token_digest};
use serde_json::json;

use super::*;
use crate::compatibility::rest::Gateway;

#[test]
fn a_token_holds_at_each_node_until_the_password_changes() {
    let mut guarded = Guarded::start(3, AccessMode::On);
    guarded.add_with_rules("ada", &[(Permission::ReadWrite, "")]);
    let token = guarded.log_in("ada", 1).token;
    assert_eq!(&token.as_ref().unwrap()[21..37], "f".repeat(16), "the token names no end");
    let mut clients = [1, 2, 3].map(|node| guarded.anonymous(node));
    for client in &mut clients {
        client.token = token.as_ref().map(|token| token.replacen("_0", "_1", 1));
        assert_eq!(client.refusal(RANGE, &range_of("a")), invalid_token());
        client.token = token.clone();
        client.put("a", "v");
    }
    let change = AuthUserChangePasswordRequest { name: "ada".into(), password: "new".into(), ..Default::default() };
    guarded.log_in("root", 2).call::<()>("/etcdserverpb.Auth/UserChangePassword", &change);
    for client in &mut clients {
        assert_eq!(client.refusal(RANGE, &range_of("a")), invalid_token());
        assert_eq!(client.refusal(PUT, &put_of("a", "v")), invalid_token());
    }
    let wrong = ended(3, "etcdserver: authentication failed, invalid user ID or password");
    assert_eq!(clients[0].refusal(AUTHENTICATE, &credentials_of("ada")), wrong);
    assert_eq!(clients[0].refusal(AUTHENTICATE, &()), wrong);
    clients[0].call::<()>(AUTHENTICATE, &AuthenticateRequest { name: "ada".into(), password: "new".into() });
}

#[test]
fn a_stream_with_an_invalid_token_refuses_each_watch() {
    let guarded = Guarded::start(1, AccessMode::On);
    let mut client = guarded.anonymous(1);
    client.token = Some("token-of-etcd.7".to_string());
    let request = create(watch_of(range_of("a")));
    let stream = client.open(WATCH);
    for _ in 0..2 {
        client.send(stream, &request);
        let answer: WatchResponse = client.receive(stream);
        let reason = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
        assert_eq!((answer.created, answer.canceled, &answer.cancel_reason[..]), (true, true, reason));
    }
}

#[test]
fn the_gateway_takes_the_token_of_a_program_until_its_removal() {
    let mut guarded = Guarded::start(1, AccessMode::On);
    let (token, user, label) = (new_token([1; 32]), "root".to_string(), "script".to_string());
    let digest = token_digest(token.as_bytes()).unwrap();
    guarded.change(AccessChange::AddToken { user: user.clone(), label: label.clone(), digest });
    let (mut gateway, header) = (Gateway::to(&guarded.site.http(1)), format!("Authorization: Bearer {token}\r\n"));
    assert_eq!(gateway.ask_with("auth/user/list {}", &header).1["users"], json!(["root"]));
    assert_eq!(gateway.ask("auth/user/list {}").1["message"], "etcdserver: user name is empty");
    guarded.change(AccessChange::RemoveToken { user, label });
    let (status, answer) = gateway.ask_with("auth/user/list {}", &header);
    assert_eq!((status, answer["message"].as_str()), (401, Some("etcdserver: invalid auth token")));
}

#[test]
fn a_trial_refuses_nothing_and_tokens_mean_nothing_while_authentication_is_off() {
    let mut guarded = Guarded::start(1, AccessMode::Trial);
    guarded.add_with_rules("ada", &[]);
    let (mut ada, mut anonymous) = (guarded.log_in("ada", 1), guarded.anonymous(1));
    assert_eq!(ada.range(RangeRequest { serializable: true, ..range_of("a") }).count, 0);
    guarded.site.cluster.await_log(1, r#"the user "ada" may not read a range of keys"#, 1);
    let stream = anonymous.watch(watch_of(range_of("a")));
    guarded.change(AccessChange::SetMode(AccessMode::On));
    assert_eq!(anonymous.end_of(stream), ended(3, "etcdserver: user name is empty"));

    guarded.change(AccessChange::SetMode(AccessMode::Off));
    guarded.change(AccessChange::RemoveUser { user: "ada".into() });
    ada.put("a", "v");
    assert_eq!(
        ada.refusal(AUTHENTICATE, &credentials_of("root")),
        ended(9, "etcdserver: authentication is not enabled")
    );
}

#[test]
fn a_user_who_was_added_with_an_empty_password_has_none() {
    let guarded = Guarded::start(1, AccessMode::On);
    let add = AuthUserAddRequest { name: "ada".into(), ..Default::default() };
    guarded.log_in("root", 1).call::<()>("/etcdserverpb.Auth/UserAdd", &add);
    let empty = AuthenticateRequest { name: "ada".into(), password: String::new() };
    let wrong = ended(3, "etcdserver: authentication failed, invalid user ID or password");
    assert_eq!(guarded.anonymous(1).refusal(AUTHENTICATE, &empty), wrong);
}
