//! Users and quotas as JSON.

use raftkv_api::access::{QuotaInfo, UserInfo};
use serde_json::{Value, json};

use super::bytes_json;

fn limit_json(limit: u64) -> Value {
    json!((limit > 0).then_some(limit))
}

pub fn user_json(user: &UserInfo) -> Value {
    json!({
        "name": user.name,
        "has_password": user.has_password,
        "home": (!user.home.is_empty()).then(|| bytes_json(&user.home)),
        "rate": limit_json(user.requests_per_second),
        "roles": user.roles,
        "tokens": user.tokens,
    })
}

pub fn quota_json(QuotaInfo { prefix, quota, used }: &QuotaInfo) -> Value {
    json!({
        "prefix": bytes_json(prefix),
        "bytes": used.bytes,
        "bytes_max": limit_json(quota.bytes),
        "keys": used.keys,
        "keys_max": limit_json(quota.keys),
    })
}
