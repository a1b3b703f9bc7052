//! `/v1/login`: exchanges a password or a program's token for a short-lived token, so that the page need not keep them.
//!
//! The token is a signed login, as for etcd's clients. No node stores it, each node accepts it, and it ends with its credential.

use std::time::Duration;

use raftkv_api::access::Caller;
use raftkv_api::{Credentials, Error, ErrorCode};
use raftkv_auth::secrets::{SIGNED_PREFIX, TokenRules, unverified_claim};
use raftkv_auth::token_expiry::TokenLifetime;
use raftkv_base::whole_ms;
use serde_json::json;

use super::login::credentials_of;
use super::query::Query;
use super::request::HttpRequest;
use super::response::{HttpError, HttpResponse};
use super::routes::{Handled, respond};
use super::user::with_identity;

const LIFETIME_MAX: Duration = Duration::from_secs(3600);

pub fn issue(request: &HttpRequest) -> Handled {
    Query::parse(&request.query, &[])?;
    // A token that could renew itself would never expire. A token for a certificate would outlast its revocation.
    if request.header("authorization").map(credentials_of).transpose()?.as_ref().is_none_or(is_signed) {
        let message = "send a password, or a token from raftkv user token add, in the header Authorization";
        return Err(Error::new(ErrorCode::LoginRequired, message).into());
    }
    with_identity(|identity, site| {
        let served = &site.shared.served;
        // While authentication is off, the node may ignore the header, and the request then keeps the user of its certificate.
        let certified = served.access().identify_certificate(&identity.user);
        let is_by_certificate = certified.is_some_and(|certified| certified.caller == identity.caller);
        if identity.caller.is_anonymous() || is_by_certificate || served.access().ignores_logins() {
            return Err(HttpError::bad("authentication is off, so this login has no effect").with_status(409));
        }
        // A token would stay valid on all nodes after the rescue has ended.
        if identity.caller == Caller::RESCUE {
            return Err(
                HttpError::bad("the rescue password gets no token; run raftkv user password root").with_status(409)
            );
        }
        let TokenRules { lifetime, key } = served.token_rules();
        let lifetime = lifetime.configured().unwrap_or(LIFETIME_MAX).min(LIFETIME_MAX);
        let rules = TokenRules { lifetime: TokenLifetime::Fixed(lifetime), key: key.clone() };
        let Some(token) = served.access().sign_login(identity.caller, &rules, now_unix_ms(), served.level_at_most())
        else {
            return Err(
                Error::new(ErrorCode::Busy, "the cluster has no key for tokens yet; try again in a moment").into()
            );
        };
        respond(HttpResponse::json(
            200,
            &json!({ "token": token, "user": identity.user, "ttl_ms": whole_ms(lifetime) }),
        ))
    })
}

fn now_unix_ms() -> u64 {
    raftkv_clock::unix_ms(raftkv_clock::date())
}

fn is_signed(credentials: &Credentials) -> bool {
    credentials.user.is_empty() && credentials.secret.expose().starts_with(SIGNED_PREFIX.as_bytes())
}

/// Lets the node accept a signed token, and returns the expiry for [`check_expiry`]. The login verifies that expiry.
pub fn mark_if_signed(credentials: &mut Credentials) -> Option<u64> {
    if !is_signed(credentials) {
        return None;
    }
    credentials.signed_received_s = Some(now_unix_ms() / 1000);
    unverified_claim(credentials.secret.expose()).map(|claim| claim.until_s)
}

#[cold]
pub fn check_expiry(until_s: u64) -> Result<(), Error> {
    if now_unix_ms() / 1000 >= until_s {
        return Err(Error::new(ErrorCode::LoginFailed, "the token has expired; log in again"));
    }
    Ok(())
}
