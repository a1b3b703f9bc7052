//! The form of tables: aligned columns, and short cells.

use std::time::Duration;

/// A line for each row. All columns except the last one have the width of their longest cell.
pub fn aligned<const COLUMNS: usize>(rows: &[[String; COLUMNS]]) -> String {
    let widths: [usize; COLUMNS] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    let mut out = String::new();
    for row in rows {
        let cells: Vec<String> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        out.push_str(&raftkv_wire::sentence(cells.join("  ").trim_end()));
        out.push('\n');
    }
    out
}

/// The value, or `-` if it is unknown.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".to_string(), |value| value.to_string())
}

/// At most two units: `3d4h`, `5m12s`, `7s`.
pub fn brief_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m{}s", seconds % 60),
        (0, _, _) => format!("{hours}h{minutes}m"),
        _ => format!("{days}d{hours}h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_of_time_read_at_a_glance() {
        let shown: Vec<String> =
            [7, 312, 3661, 273_600].map(|seconds| brief_duration(Duration::from_secs(seconds))).to_vec();
        assert_eq!(shown, ["7s", "5m12s", "1h1m", "3d4h"]);
    }
}
