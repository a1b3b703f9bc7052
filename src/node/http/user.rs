//! `/v1/user`: the client's own user and rights, by the rules that this node has applied. It needs no login and no leader.
//!
//! The page asks here first, so that it sends no request that the node would refuse.

use std::sync::Arc;

use raftkv_api::access::{AccessMode, Caller, Identity, Need, Permission, Privilege, Right};
use raftkv_api::{Credentials, KeyRange, Outcome, Request, check_key};
use raftkv_auth::Access;
use raftkv_interthread::SharedState;
use serde_json::{Value, json};

use super::port::Site;
use super::query::Query;
use super::request::HttpRequest;
use super::response::{HttpError, HttpResponse};
use super::routes::{Handled, ask, respond, unexpected};
use raftkv_json::bytes_json;

pub fn own(request: &HttpRequest) -> Handled {
    let query = Query::parse(&request.query, &["prefix", "key"])?;
    let asked = match (query.bytes("key"), query.bytes("prefix")) {
        (Some(key), None) => check_key(&key).map(|()| KeyRange::key(key))?,
        (None, prefix) => KeyRange::prefix(prefix.unwrap_or_default()),
        (Some(_), Some(_)) => return Err(HttpError::bad("name either a key or a prefix")),
    };
    with_identity(move |identity, site| respond(HttpResponse::json(200, &describe(&identity, asked, &site.shared))))
}

/// Goes on with the user of the request, who may be anonymous. The answer to an empty login names this user.
pub fn with_identity(then: impl FnOnce(Arc<Identity>, &Site) -> Handled + Send + 'static) -> Handled {
    ask(Request::Login(Box::new(Credentials::token(""))), move |answer, site| {
        let Outcome::LoggedIn(identity) = answer? else { return unexpected() };
        then(identity, site)
    })
}

/// Predicts the verdict, so that a handler can choose its requests. The node still checks each request.
pub fn has_right(access: &Access, caller: Caller, right: Right<'_>) -> bool {
    // While authentication is on trial, a user sees the rights that will apply afterwards.
    let is_open = access.mode() == AccessMode::Off || (access.mode() == AccessMode::Trial && caller.is_anonymous());
    is_open || access.grants(caller, Need { operation: "use", right })
}

fn describe(Identity { caller, user, home }: &Identity, mut asked: KeyRange, shared: &SharedState) -> Value {
    home.enter_range(&mut asked);
    let access = shared.served.access();
    let has = |right| has_right(&access, *caller, right);
    let rights = access.grants_of(*caller).into_iter().map(|grant| {
        json!({
            "role": grant.role,
            "grants": grant.text,
            "readable_prefix": grant.readable_prefix.as_deref().map(bytes_json),
            "readable_key": grant.readable_key.as_deref().map(bytes_json),
        })
    });
    json!({
        "user": (!caller.is_anonymous()).then_some(user),
        "home": (!home.is_none()).then(|| bytes_json(&home.0)),
        "rights": rights.collect::<Value>(),
        "authentication": access.mode().as_str(),
        "takes_logins": !access.ignores_logins(),
        "may_monitor": has(Right::Privilege(Privilege::Monitor)),
        "may_read": has(Right::Range(Permission::Read, &asked)),
        "may_write": has(Right::Range(Permission::Write, &asked)),
    })
}
