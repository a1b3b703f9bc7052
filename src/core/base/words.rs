//! Numbers, node ids and words of a shell, for sentences that people read.

use std::time::Duration;

use crate::NodeId;

const MIB: u64 = 1024 * 1024;

/// `1 entry`, `2 entries`.
pub fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// In MiB with at most one decimal. The number is rounded down, so that a message never promises more free space than
/// there is.
pub fn mebibytes(bytes: u64) -> String {
    match (bytes / MIB, bytes % MIB * 10 / MIB) {
        (0, 0) if bytes > 0 => "less than 0.1 MiB".to_string(),
        (whole, 0) => format!("{whole} MiB"),
        (whole, tenths) => format!("{whole}.{tenths} MiB"),
    }
}

const TIME_UNITS_MS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// The reverse of [`parse_time`](super::parse_time), with the largest unit that is exact.
pub fn time_text(time: Duration) -> String {
    let ms = super::whole_ms(time);
    let exact = TIME_UNITS_MS.into_iter().find(|(_, unit_ms)| ms >= *unit_ms && ms.is_multiple_of(*unit_ms));
    exact.map_or("0s".to_string(), |(name, unit_ms)| format!("{}{name}", ms / unit_ms))
}

/// A duration with about three digits: `812 ns`, `1.2 us`, `34.5 ms`, `7.0 s`.
pub fn brief(length: Duration) -> String {
    let nanos = length.as_nanos();
    let units = [(1_000_000_000, "s"), (1_000_000, "ms"), (1_000, "us")];
    match units.into_iter().find(|(unit, _)| nanos >= *unit) {
        Some((unit, name)) => format!("{}.{} {name}", nanos / unit, nanos % unit * 10 / unit),
        None => format!("{nanos} ns"),
    }
}

/// Formats ids as `node 1` or `nodes 1 and 2`. Returns `None` for an empty list.
pub fn nodes(ids: &[NodeId]) -> Option<String> {
    let (last, others) = ids.split_last()?;
    if others.is_empty() {
        return Some(format!("node {last}"));
    }
    let others: Vec<String> = others.iter().map(NodeId::to_string).collect();
    Some(format!("nodes {} and {last}", others.join(", ")))
}

/// Quotes `word` if a shell would not read it as one word.
pub fn shell_word(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-=:@%+,".contains(c);
    match !word.is_empty() && word.chars().all(plain) {
        true => word.to_string(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_is_not_many_and_sizes_are_in_mib() {
        assert_eq!([0, 1, 2].map(|count| counted(count, "pass", "passes")), ["0 passes", "1 pass", "2 passes"]);
        let shown = [0, 1, MIB / 2, 48 * MIB, 3 * MIB + 200_000].map(mebibytes);
        assert_eq!(shown, ["0 MiB", "less than 0.1 MiB", "0.5 MiB", "48 MiB", "3.1 MiB"]);
    }

    #[test]
    fn a_path_or_an_option_is_one_word_to_a_shell() {
        assert_eq!(shell_word("2=127.0.0.1:5002"), "2=127.0.0.1:5002");
        assert_eq!(shell_word("/my demo/node1"), "'/my demo/node1'");
        assert_eq!(shell_word("it's"), "'it'\\''s'");
    }

    #[test]
    fn lengths_of_time_have_the_unit_that_fits() {
        let shown = [0, 999, 1_000, 34_560_000, 999_999_999, 68_000_000_000].map(Duration::from_nanos).map(brief);
        assert_eq!(shown, ["0 ns", "999 ns", "1.0 us", "34.5 ms", "999.9 ms", "68.0 s"]);
    }
}
