//! The metrics about the prefixes' quotas. Only the fullest quotas have series, so their number is bounded.

use raftkv_api::QuotaSummary;
use raftkv_api::access::QuotaInfo;
use raftkv_wire::{Quotes, key_text};

use super::exposition::{Exposition, label};
use crate::rules::ListenerRules;

pub fn write(out: &mut Exposition, summary: Option<&QuotaSummary>, rules: &ListenerRules) {
    out.one(
        "quotas_nearly_full",
        "The number of quotas that have reached 90 % of a bound.",
        summary.map(|summary| summary.nearly_full),
    );
    out.head(
        "quota_used_ratio",
        "gauge",
        "The used part of a quota's bound on keys or bytes; 1 means full. Only the 20 fullest quotas have series. A \
         prefix with spaces or special bytes is quoted, as in raftkv quota list.",
    );
    // A prefix needs the role monitor, as in `raftkv quota list`. Open metrics check no login.
    let Some(summary) = summary.filter(|_| !rules.has_open_metrics) else { return };
    for QuotaInfo { prefix, quota, used } in &summary.fullest {
        // A lossy conversion to UTF-8 could give two prefixes one series.
        let prefix = label("prefix", key_text(prefix, Quotes::IfNeeded));
        for (bound, ratio) in [("bytes", quota.bytes_ratio(*used)), ("keys", quota.keys_ratio(*used))] {
            if let Some(ratio) = ratio {
                out.sample("quota_used_ratio", &format!("{prefix},{}", label("bound", bound)), ratio);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::access::Quota;

    use super::*;

    fn samples(rules: &ListenerRules) -> Vec<String> {
        let listed = |prefix: &'static [u8]| QuotaInfo {
            prefix: prefix.into(),
            quota: Quota { bytes: 0, keys: 10 },
            used: Quota { bytes: 70, keys: 9 },
        };
        let mut summary = QuotaSummary::default();
        summary.nearly_full = 2;
        summary.fullest = vec![listed(b"shop/"), listed(b"\xff\n")];
        let mut out = Exposition::new("");
        write(&mut out, Some(&summary), rules);
        out.into_text().lines().filter(|line| !line.starts_with('#')).map(str::to_string).collect()
    }

    #[test]
    fn each_bound_has_a_series_with_its_escaped_prefix() {
        let expected = [
            "quotas_nearly_full 2",
            r#"quota_used_ratio{prefix="shop/",bound="keys"} 0.9"#,
            r#"quota_used_ratio{prefix="\"\\xff\\n\"",bound="keys"} 0.9"#,
        ];
        assert_eq!(samples(&ListenerRules::default()), expected);
    }

    #[test]
    fn open_metrics_name_no_prefix() {
        let open = ListenerRules { has_open_metrics: true, ..ListenerRules::default() };
        assert_eq!(samples(&open), ["quotas_nearly_full 2"]);
    }
}
