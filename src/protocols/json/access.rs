//! Users and quotas as JSON.

use raftkv_api::QuotaSummary;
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
        "used_ratio": quota.used_ratio(*used),
        "nearly_full": quota.is_nearly_full(*used),
    })
}

/// It names prefixes, so it is no part of the storage's JSON, which goes into support archives.
pub fn quota_summary_json(summary: &QuotaSummary) -> Value {
    let fullest: Value = summary.fullest.iter().map(quota_json).collect();
    json!({ "count": summary.count, "nearly_full": summary.nearly_full, "fullest": fullest })
}
