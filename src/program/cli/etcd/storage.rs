//! The quota, compaction, and the limits of requests.

use std::time::Duration;

use raftkv_base::limits::{TRANSACTION_KEYS_MAX, VALUE_BYTES_MAX};
use raftkv_base::mebibytes;
use raftkv_interthread::call_limits::CallLimits;
use raftkv_server::node::settings::memory::with_limits;
use raftkv_server::node::settings::{AutoCompaction, RetentionPolicy};

use super::Setup;
use super::flags::{Flags, values};
use crate::node::args::txn_operations_warning;

const DEFAULT_QUOTA_BYTES: u64 = 2 * 1024 * 1024 * 1024;
const DEFAULT_PROGRESS_INTERVAL: Duration = Duration::from_secs(600);
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

pub fn apply(flags: &Flags, setup: &mut Setup) -> Result<(), String> {
    let warnings = &mut setup.settings.warnings;
    warnings.extend(memory_warning(flags, with_limits(&setup.more).data_bytes_max));
    let auto_compaction = auto_compaction(flags, warnings)?;
    setup.more.retention = Some(RetentionPolicy { quota_bytes: quota_bytes(flags), auto_compaction });
    setup.more.call_limits = call_limits(flags, warnings)?;
    setup.more.begins_at_revision_one = true;
    Ok(())
}

fn quota_bytes(flags: &Flags) -> Option<u64> {
    match flags.number("quota-backend-bytes") {
        0 => Some(DEFAULT_QUOTA_BYTES),
        bytes => u64::try_from(bytes).ok(),
    }
}

/// The default quota gets no warning, because most stores stay far below it.
fn memory_warning(flags: &Flags, data_bytes_max: Option<u64>) -> Option<String> {
    let quota = u64::try_from(flags.number("quota-backend-bytes")).ok()?;
    let memory = mebibytes(data_bytes_max.filter(|bytes| *bytes < quota)?);
    Some(format!(
        "--quota-backend-bytes {quota} is more than the {memory} of data and compressed history for which this node has \
         memory; puts get NOSPACE at whichever limit comes first"
    ))
}

fn auto_compaction(flags: &Flags, warnings: &mut Vec<String>) -> Result<Option<AutoCompaction>, String> {
    let retention = flags.text("auto-compaction-retention");
    let counts_revisions = flags.text("auto-compaction-mode") == "revision";
    if retention.is_empty() {
        return Ok(None);
    }
    let time = match retention.parse::<u64>() {
        Ok(1..) if flags.text("auto-compaction-mode").is_empty() => {
            warnings.push("--auto-compaction-mode is empty, so nothing is compacted, as in etcd 3.5".to_string());
            return Ok(None);
        }
        Ok(count) if counts_revisions => return Ok((count > 0).then_some(AutoCompaction::Revisions(count))),
        Ok(hours) => Duration::from_secs(hours.saturating_mul(3600)),
        Err(_) => values::duration(retention).ok().filter(|_| !retention.starts_with('-')).ok_or_else(|| {
            format!(
                "--auto-compaction-retention {retention:?} is not valid; use a duration such as 30m, or a whole number of \
                 hours or revisions"
            )
        })?,
    };
    if time.is_zero() {
        return Ok(None);
    }
    if !counts_revisions {
        return Ok(Some(AutoCompaction::Periodic(time)));
    }
    let count = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    warnings.push(format!(
        "--auto-compaction-retention {retention} counts as {count} revisions, as in etcd; for a time, use \
         --auto-compaction-mode periodic"
    ));
    Ok(Some(AutoCompaction::Revisions(count)))
}

fn call_limits(flags: &Flags, warnings: &mut Vec<String>) -> Result<CallLimits, String> {
    let count = |name| usize::try_from(flags.number(name)).unwrap_or(usize::MAX);
    let operations = count("max-txn-ops");
    if operations == 0 {
        warnings.push(format!(
            "--max-txn-ops 0 refuses each transaction with an operation; use up to {TRANSACTION_KEYS_MAX}"
        ));
    }
    warnings.extend(txn_operations_warning(operations));
    let bytes = count("max-request-bytes");
    if bytes == 0 {
        warnings.push(format!("--max-request-bytes 0 refuses every write; use up to {VALUE_BYTES_MAX}"));
    }
    if bytes > VALUE_BYTES_MAX {
        warnings.push(format!(
            "--max-request-bytes {bytes} counts as {VALUE_BYTES_MAX}: raftkv refuses requests and values above 1.5 MiB"
        ));
    }
    Ok(CallLimits {
        txn_operations_max: operations.min(TRANSACTION_KEYS_MAX),
        write_bytes_max: bytes.min(VALUE_BYTES_MAX),
        progress_interval: progress_interval(flags, warnings),
    })
}

fn progress_interval(flags: &Flags, warnings: &mut Vec<String>) -> Duration {
    let interval = flags.duration("watch-progress-notify-interval");
    if interval.is_zero() {
        return DEFAULT_PROGRESS_INTERVAL;
    }
    if interval < PROGRESS_INTERVAL_MIN {
        warnings.push(format!("--watch-progress-notify-interval {interval:?} counts as {PROGRESS_INTERVAL_MIN:?}"));
    }
    interval.max(PROGRESS_INTERVAL_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_of_zero_is_the_default_and_only_a_chosen_quota_is_compared_with_the_memory() {
        let flags = [0, -1, 1, 5000].map(|bytes| Flags::from_line(&format!("--quota-backend-bytes={bytes}")));
        assert_eq!(flags.each_ref().map(quota_bytes), [Some(2 << 30), None, Some(1), Some(5000)]);
        assert_eq!(flags.map(|flags| memory_warning(&flags, Some(1000)).is_some()), [false, false, false, true]);
    }

    #[test]
    fn the_retention_is_read_as_etcd_reads_it() {
        let read = |mode: &str, retention: &str| {
            let flags =
                Flags::from_line(&format!("--auto-compaction-mode={mode} --auto-compaction-retention={retention}"));
            auto_compaction(&flags, &mut Vec::new())
        };
        for (retention, seconds) in [("2", 7200), ("010", 36_000), ("1h30m", 5400), ("0.5m", 30)] {
            assert_eq!(read("periodic", retention), Ok(Some(AutoCompaction::Periodic(Duration::from_secs(seconds)))));
        }
        assert_eq!(read("revision", "1000"), Ok(Some(AutoCompaction::Revisions(1000))));
        assert_eq!(read("revision", "1s"), Ok(Some(AutoCompaction::Revisions(1_000_000_000))));
        assert_eq!(read("", "1"), Ok(None));
        for mode in ["periodic", "revision"] {
            assert!(["", "0", "0s"].iter().all(|off| read(mode, off) == Ok(None)));
            assert!(["-1", "-1h", "1.5", "1d"].iter().all(|wrong| read(mode, wrong).is_err()));
        }
    }

    #[test]
    fn a_value_beyond_its_limit_gets_that_limit_and_a_warning() {
        let mut warnings = Vec::new();
        let usual = CallLimits { progress_interval: DEFAULT_PROGRESS_INTERVAL, ..CallLimits::default() };
        assert_eq!(call_limits(&Flags::from_line("--watch-progress-notify-interval=0"), &mut warnings), Ok(usual));
        let flags =
            Flags::from_line("--max-txn-ops=9999 --max-request-bytes=33554432 --watch-progress-notify-interval=1ms");
        let expected = CallLimits { txn_operations_max: 4096, progress_interval: PROGRESS_INTERVAL_MIN, ..usual };
        assert_eq!(call_limits(&flags, &mut warnings), Ok(expected));
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        let closed = call_limits(&Flags::from_line("--max-request-bytes=0 --max-txn-ops=0"), &mut warnings);
        assert_eq!(closed, Ok(CallLimits { txn_operations_max: 0, write_bytes_max: 0, ..usual }));
        assert_eq!(warnings.len(), 5, "{warnings:?}");
    }
}
