//! The lines of `raftkv status` about the quotas that are nearly full.

use raftkv_api::QuotaSummary;
use raftkv_api::access::{Quota, QuotaInfo};
use raftkv_base::words::shell_word;
use raftkv_wire::{Quotes, key_text, sentence};

use crate::output::readable;

const LINES_MAX: usize = 5;

/// Empty if no quota is nearly full.
pub fn lines(summary: &QuotaSummary) -> String {
    let nearly_full = summary.fullest.iter().filter(|listed| listed.quota.is_nearly_full(listed.used));
    let mut lines = Vec::from_iter(nearly_full.take(LINES_MAX).map(line));
    if summary.nearly_full > lines.len() as u64 {
        lines.push(format!("{} quotas are nearly full in all; raftkv quota list shows them\n", summary.nearly_full));
    }
    lines.concat()
}

fn line(QuotaInfo { prefix, quota, used }: &QuotaInfo) -> String {
    let is_near = |ratio: Option<f64>| ratio.is_some_and(|ratio| ratio >= Quota::NEARLY_FULL_RATIO);
    let mut uses = Vec::new();
    let mut options = Vec::new();
    if is_near(quota.keys_ratio(*used)) {
        uses.push(format!("{} of {} keys", used.keys, quota.keys));
        options.push("--keys COUNT");
    }
    if is_near(quota.bytes_ratio(*used)) {
        uses.push(format!("{} of {}", readable::size(used.bytes), readable::size(quota.bytes)));
        options.push("--bytes SIZE");
    }
    format!(
        "quota of {} is {}: {}; delete keys under this prefix, or run raftkv quota change {} {}\n",
        key_text(prefix, Quotes::Always),
        if quota.used_ratio(*used) >= 1.0 { "full" } else { "nearly full" },
        uses.join(", "),
        as_argument(prefix),
        options.join(" ")
    )
}

/// A placeholder stands for a prefix that can't be pasted into a shell.
fn as_argument(prefix: &[u8]) -> String {
    let text = str::from_utf8(prefix).ok().filter(|text| sentence(text) == *text && !text.starts_with('-'));
    text.map_or("PREFIX".to_string(), shell_word)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(prefix: &'static [u8], bytes: u64, keys: u64) -> QuotaInfo {
        QuotaInfo { prefix: prefix.into(), quota: Quota { bytes: 2048, keys: 10 }, used: Quota { bytes, keys } }
    }

    #[test]
    fn a_line_names_the_bounds_that_are_near_and_the_command_that_raises_them() {
        let mut summary = QuotaSummary::default();
        summary.nearly_full = 3;
        summary.fullest = vec![listed(b"a b", 2048, 9), listed(b"\x1b", 0, 9), listed(b"roomy", 1843, 8)];
        let expected = [
            "quota of \"a b\" is full: 9 of 10 keys, 2 KiB of 2 KiB; delete keys under this prefix, or run raftkv quota \
             change 'a b' --keys COUNT --bytes SIZE",
            "quota of \"\\x1b\" is nearly full: 9 of 10 keys; delete keys under this prefix, or run raftkv quota change \
             PREFIX --keys COUNT",
            "3 quotas are nearly full in all; raftkv quota list shows them",
        ];
        assert_eq!(Vec::from_iter(lines(&summary).lines()), expected);
    }
}
