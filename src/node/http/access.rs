//! `/v1/access`: the users, roles and quotas that the client may see. The node's reports hold no hash and no token.

use std::collections::BTreeMap;

use raftkv_api::access::{AccessQuery, AccessReport, Caller, Privilege, Right, RoleInfo};
use raftkv_api::{Error, ErrorCode, InstructionResult};
use raftkv_auth::{Access, BUILT_IN_ROLES, ROOT, rule_text};
use serde_json::{Value, json};

use super::port::Site;
use super::query::Query;
use super::request::HttpRequest;
use super::response::HttpResponse;
use super::routes::{Handled, respond, run_routine, unexpected};
use super::user::{has_right, with_identity};
use raftkv_json::{quota_json, user_json};

pub fn describe(request: &HttpRequest) -> Handled {
    Query::parse(&request.query, &[])?;
    with_identity(|identity, site| {
        let caller = identity.caller;
        // An anonymous client has no user of its own. It gets all users, or `login_required`.
        let is_complete = caller.is_anonymous() || has_privilege(site, caller, Privilege::Root);
        let query = if is_complete { AccessQuery::Users } else { AccessQuery::User(identity.user.clone()) };
        with_report(query, move |report, site| {
            let AccessReport::Users(users) = report else { return unexpected() };
            let mut object = json!({
                "authentication": site.shared.served.access_mode().as_str(),
                "complete": is_complete,
                "users": users.iter().map(user_json).collect::<Value>(),
                "quotas": null,
            });
            if !is_complete {
                object["roles"] = own_roles_json(&site.shared.served.access(), caller);
                return finish_with_quotas(object, caller, site);
            }
            with_report(AccessQuery::Roles, move |report, site| {
                let AccessReport::Roles(roles) = report else { return unexpected() };
                object["roles"] = roles_json(&roles).into_values().collect();
                finish_with_quotas(object, caller, site)
            })
        })
    })
}

fn has_privilege(site: &Site, caller: Caller, privilege: Privilege) -> bool {
    has_right(&site.shared.served.access(), caller, Right::Privilege(privilege))
}

fn with_report(query: AccessQuery, then: impl FnOnce(AccessReport, &Site) -> Handled + Send + 'static) -> Handled {
    run_routine(query.into(), |result, site| {
        let InstructionResult::Access(report) = result.returned else { return unexpected() };
        match *report {
            AccessReport::Refused(refusal) => Err(Error::new(ErrorCode::PermissionDenied, refusal.to_string()).into()),
            report => then(report, site),
        }
    })
}

fn finish_with_quotas(mut object: Value, caller: Caller, site: &Site) -> Handled {
    if !has_privilege(site, caller, Privilege::Monitor) {
        return respond(HttpResponse::json(200, &object));
    }
    with_report(AccessQuery::Quotas, move |report, _| {
        let AccessReport::Quotas(quotas) = report else { return unexpected() };
        object["quotas"] = quotas.iter().map(quota_json).collect();
        respond(HttpResponse::json(200, &object))
    })
}

/// Each user may read the roles that it holds.
fn own_roles_json(access: &Access, caller: Caller) -> Value {
    let mut own = Vec::new();
    for name in access.rights_of(caller).into_iter().flat_map(|rights| &rights.roles) {
        let stored = match access.describe(&AccessQuery::Role(name.clone())) {
            AccessReport::Roles(stored) => stored,
            _ => Vec::new(),
        };
        own.extend(roles_json(&stored).remove(name.as_str()));
    }
    own.into()
}

/// The built-in and the stored roles by name. A stored role replaces the built-in role of its name, except for root.
fn roles_json(stored: &[RoleInfo]) -> BTreeMap<&str, Value> {
    let mut roles = BTreeMap::new();
    for (name, meaning) in BUILT_IN_ROLES {
        roles.insert(name, json!({ "name": name, "built_in": true, "grants": [meaning] }));
    }
    for RoleInfo { name, rules } in stored.iter().filter(|role| role.name != ROOT) {
        let grants: Value = rules.iter().map(rule_text).collect();
        roles.insert(name.as_str(), json!({ "name": name, "built_in": false, "grants": grants }));
    }
    roles
}
