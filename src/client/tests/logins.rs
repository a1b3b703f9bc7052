//! Passwords that change while the nodes throttle logins.

use super::*;
use crate::login::CredentialsSource;
use crate::retry::Failure;

#[derive(Debug)]
struct PasswordFile(&'static str);

impl CredentialsSource for PasswordFile {
    fn replace(&self, refused: &Credentials) -> Result<Option<Credentials>, String> {
        Ok(Some(password(self.0)).filter(|read| read != refused))
    }
}

fn password(text: &str) -> Credentials {
    Credentials::password("app", text)
}

fn accepted() -> Act {
    Act::Answer(Ok(Outcome::LoggedIn(Arc::default())))
}

fn wrong() -> Act {
    refused(ErrorCode::LoginFailed)
}

fn busy() -> Act {
    refused(ErrorCode::Busy)
}

/// A node that gives these answers to the logins, and then throttles all further ones.
fn node<const N: usize>(number: u32, answers: [Act; N]) -> Server {
    let mut answers = answers.into_iter();
    Server::start(number, move |_, _| answers.next().unwrap_or_else(busy))
}

/// The client has logged in with the password `old`.
fn connected(server: &Server, file: PasswordFile) -> Client {
    let mut client = client(&[&server.address], 60_000).with_renewable_credentials(password("old"), Arc::new(file));
    client.connect().unwrap();
    client
}

/// Makes one attempt at each address, and returns the error's code. A clone bypasses the cache of the last failure.
fn reconnect(client: &Client) -> Result<(), &'static str> {
    let result = client.clone().ensure_connected(client.settings.deadline());
    result.map_err(|failure: Failure| failure.error().code())
}

#[test]
fn a_refusal_stands_while_the_node_throttles_until_a_login_succeeds() {
    let server = node(1, [accepted(), wrong(), busy(), Act::Silence, Act::Close, accepted()]);
    let client = connected(&server, PasswordFile("old"));
    for _ in 0..3 {
        assert_eq!(reconnect(&client), Err("login_failed"));
    }
    assert_eq!(reconnect(&client), Err("unreachable"));
    assert_eq!(reconnect(&client), Ok(()));
    assert_eq!(reconnect(&client), Err("busy"));
}

#[test]
fn the_refusals_of_two_learned_addresses_add_up_over_the_attempts() {
    let given = node(1, [accepted()]).knows(&node(2, [wrong(), wrong()])).knows(&node(3, [busy(), busy(), wrong()]));
    let client = connected(&given, PasswordFile("old"));
    for code in ["busy", "busy", "login_failed"] {
        assert_eq!(reconnect(&client), Err(code));
    }
}

#[test]
fn a_node_that_delays_the_old_password_is_busy_and_then_gets_the_new_one() {
    let server = node(1, [accepted(), Act::Silence, accepted()]);
    let client = connected(&server, PasswordFile("new"));
    assert_eq!(reconnect(&client), Err("busy"));
    assert_eq!(reconnect(&client), Ok(()));
    assert_eq!(server.state.lock().unwrap().asked[2], Request::Login(Box::new(password("new"))));
}

#[test]
fn the_refusal_of_the_old_password_does_not_count_against_the_new_one() {
    let client = connected(&node(1, [accepted(), wrong()]), PasswordFile("new"));
    assert_eq!(reconnect(&client), Err("busy"));
}

#[test]
fn the_old_password_serves_while_the_new_one_is_not_valid_yet() {
    let server = node(1, [accepted(), busy(), busy(), wrong(), accepted()]);
    let client = connected(&server, PasswordFile("new"));
    assert_eq!(reconnect(&client), Err("busy"));
    assert_eq!(reconnect(&client), Ok(()));
    assert_eq!(server.state.lock().unwrap().asked[4], Request::Login(Box::new(password("old"))));
}

#[test]
fn a_frozen_node_is_no_throttle_so_one_refusal_still_needs_a_second_node() {
    let silent_port = TcpListener::bind("127.0.0.1:0").unwrap();
    let frozen = Server { id: id(2), address: silent_port.local_addr().unwrap().to_string(), state: Arc::default() };
    let healthy = node(3, [accepted()]);
    let foreign = node(1, [accepted(), wrong()]).knows(&frozen).knows(&healthy);
    let mut client = connected(&foreign, PasswordFile("old"));
    // The order of the attempts becomes: frozen, foreign, healthy.
    client.disconnect();
    client.addresses.on_failure(&healthy.address);
    assert!(client.ensure_connected(client.settings.clone().deadline()).is_ok());
    assert_eq!((foreign.asked(), healthy.asked()), (2, 1));
}
