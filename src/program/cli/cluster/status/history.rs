//! The parts of `raftkv status` about the history: the limit that applies, and how far back an undo reaches.

use std::time::SystemTime;

use raftkv_api::{HistoryLimitKind, HistoryRetention, HistorySize};
use raftkv_base::counted;

use crate::output::readable::{self, Style};

/// The cell under HISTORY. `retention` is that of the leader, or `None` if the leader's version does not report it.
pub fn cell(size: HistorySize, retention: Option<&HistoryRetention>, style: Style) -> String {
    let used = style.large_size(size.plain_bytes);
    match retention.map(|retention| retention.plain_bytes_max) {
        Some(Some(bytes_max)) => format!("{used} of {}", style.large_size(bytes_max)),
        Some(None) => used,
        None => format!("{used} of ?"),
    }
}

pub fn lines(retention: &HistoryRetention, now: SystemTime, style: Style) -> String {
    let mut oldest = format!("revision {}", retention.oldest_revision);
    if let Some(date_ms) = retention.oldest_date_ms {
        oldest += &format!(", {}", style.ago(date_ms, now));
    }
    format!("history limit: {}{}\nundo reaches back to: {oldest}\n", size_limit(retention), age_limit(retention))
}

/// Without this line, the reach of an undo would look safe just before a compaction ends it.
pub fn line_about_excess(size: HistorySize, retention: &HistoryRetention) -> Option<&'static str> {
    let is_compacted = retention.limited_by != HistoryLimitKind::Quota;
    (is_compacted && size.plain_bytes > retention.plain_bytes_max?).then_some(
        "the history is over its limit, so its oldest revisions will be gone within a minute; see raftkv manual \
         backups#undo-and-undelete\n",
    )
}

fn size_limit(retention: &HistoryRetention) -> String {
    let Some(size) = retention.plain_bytes_max.map(readable::size) else { return "none".to_string() };
    match retention.limited_by {
        HistoryLimitKind::HistoryMib => format!("{size} (--history-mib)"),
        HistoryLimitKind::Quota => format!("{size} (the rest of etcd's quota, or of the memory), then puts fail"),
        _ => format!("{size} (the memory or disk space that the data leave)"),
    }
}

/// Continues the sentence of [`size_limit`].
fn age_limit(retention: &HistoryRetention) -> String {
    let age = retention.age_max.map(readable::duration);
    if retention.limited_by != HistoryLimitKind::Quota {
        return match age {
            Some(age) => format!(", or an age of {age} (--history-seconds)"),
            None => ", at any age, because a client of etcd compacts".to_string(),
        };
    }
    match age.or(retention.revisions_max.map(|count| counted(count, "revision", "revisions"))) {
        Some(kept) => format!("; automatic compaction keeps {kept}"),
        None => "; no automatic compaction".to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftkv_base::Revision;

    use super::*;

    #[test]
    fn only_a_history_that_compaction_will_shorten_gets_a_line_about_its_excess() {
        let mut retention = HistoryRetention::default();
        let has_line = |bytes, retention| line_about_excess(HistorySize::new(bytes, 0, 0), &retention).is_some();
        assert!(!has_line(101, retention));
        retention.plain_bytes_max = Some(100);
        assert!(has_line(101, retention) && !has_line(100, retention));
        retention.limited_by = HistoryLimitKind::Quota;
        assert!(!has_line(101, retention));
    }

    #[test]
    fn the_lines_name_the_origin_of_each_limit() {
        use HistoryLimitKind::{HistoryMib, Quota, Room};
        let hour = Some(Duration::from_secs(3600));
        let cases = [
            (HistoryMib, hour, None, "64 MiB (--history-mib), or an age of 1 h (--history-seconds)"),
            (Room, None, None, "that the data leave), at any age, because a client of etcd compacts"),
            (Quota, hour, None, "then puts fail; automatic compaction keeps 1 h"),
            (Quota, None, Some(1000), "then puts fail; automatic compaction keeps 1000 revisions"),
            (Quota, None, None, "then puts fail; no automatic compaction"),
        ];
        for (limited_by, age_max, revisions_max, expected) in cases {
            let mut retention = HistoryRetention::default();
            retention.oldest_revision = Revision(7);
            retention.oldest_date_ms = Some(1000);
            retention.plain_bytes_max = Some(64 << 20);
            retention.limited_by = limited_by;
            retention.age_max = age_max;
            retention.revisions_max = revisions_max;
            let shown = lines(&retention, SystemTime::UNIX_EPOCH + Duration::from_secs(91), Style::Terminal);
            assert!(
                shown.ends_with(&format!("{expected}\nundo reaches back to: revision 7, 1 min 30 s ago\n")),
                "{shown}"
            );
        }
    }
}
