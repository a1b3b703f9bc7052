//! Asks who the command's own user is. Every client may ask this, so the cluster counts no refusal.

use raftkv_api::access::{AccessMode, AccessQuery, AccessReport, Credentials, Permission, Rule, UserInfo};
use raftkv_api::{KeyRange, Outcome, Request};
use raftkv_auth::{BACKUP, ROOT};
use raftkv_client::{Client, Error};

use super::{another_answer, query_by, user};
use raftkv_args::login;

/// The built-in role that may read a node's figures.
const MONITOR: &str = "monitor";

/// The user of the password, the token or the certificate. `None`: the client has no user.
pub fn user(client: &mut Client) -> Result<Option<UserInfo>, Error> {
    let log_in = |client: &mut Client, credentials| client.call(&Request::Login(Box::new(credentials)));
    let answer = match login::credentials() {
        Some(credentials) => log_in(client, credentials),
        // The answer to an empty login names the user of the certificate. A client keeps its login, and then refuses each node
        // of a version without users. So another client asks.
        None => log_in(&mut client.sibling(client.settings().clone()), Credentials::token("")),
    };
    match answer {
        Ok(Outcome::LoggedIn(identity)) if identity.user.is_empty() => Ok(None),
        Ok(Outcome::LoggedIn(identity)) => user::find(client, &identity.user),
        Ok(_) => Err(another_answer()),
        Err(error) => Err(error),
    }
}

/// Whether the cluster would refuse an image to this client's user, or count it as a refusal of its trial.
pub fn lacks_right_to_images(client: &mut Client) -> Result<bool, Error> {
    let Some(UserInfo { roles, home, .. }) = user(client)? else { return Ok(false) };
    if !home.is_empty() {
        return Ok(true);
    }
    if roles.iter().any(|role| role == ROOT || role == BACKUP) {
        return Ok(false);
    }
    let AccessReport::Status(status) = query_by(client, AccessQuery::Status)? else { return Err(another_answer()) };
    Ok(status.mode != AccessMode::Off)
}

/// Whether this client can read a node's figures without a refusal, also without one that a trial would count.
pub fn may_monitor(client: &mut Client) -> Result<bool, Error> {
    let AccessReport::Status(status) = query_by(client, AccessQuery::Status)? else { return Err(another_answer()) };
    if status.mode == AccessMode::Off {
        return Ok(true);
    }
    let Some(UserInfo { roles, home, .. }) = user(client)? else { return Ok(false) };
    Ok(home.is_empty() && roles.iter().any(|role| role == ROOT || role == MONITOR))
}

/// Whether this client can read `key` without a refusal, also without one that a trial would count.
pub fn may_read(client: &mut Client, key: &[u8]) -> Result<bool, Error> {
    let AccessReport::Status(status) = query_by(client, AccessQuery::Status)? else { return Err(another_answer()) };
    if status.mode == AccessMode::Off {
        return Ok(true);
    }
    let Some(UserInfo { name, .. }) = user(client)? else { return Ok(false) };
    let rule = Rule { permission: Permission::Read, range: KeyRange::key(key) };
    let report = query_by(client, AccessQuery::Explain { user: name, rule })?;
    Ok(matches!(report, AccessReport::Explanation { is_allowed: true, .. }))
}
