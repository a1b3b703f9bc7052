//! Compares the options about memory with the memory that there is.

use raftkv_base::{NodeOption, mebibytes};
use raftkv_server::node::settings::{HistoryBudget, MoreSettings};
use raftkv_workers::host::memory;

use super::options_error::OptionsError;

const MIB: u64 = 1024 * 1024;
/// A limit on the memory above this share of the present memory is a mistake, in percent.
const MEMORY_EXCESS_PERCENT: u64 = 110;
/// A limit on the data gets a warning if it exceeds the default by more than this share of the memory, in percent.
const DATA_MARGIN_PERCENT: u64 = 5;

/// Refuses options that ask for more memory than there is. Returns warnings about doubtful ones.
pub fn check(settings: &MoreSettings) -> Result<Vec<String>, OptionsError> {
    compare(settings, memory::limit())
}

/// Warns if `--history-mib` exceeds the whole budget. The default size gets no warning.
fn about_history(settings: &MoreSettings, memory: Option<u64>) -> Option<String> {
    let data = settings.data_bytes_max.or(memory.map(memory::data_share))?;
    let (wanted, budget) = (settings.history.bytes_max, memory::shared_budget_bytes(data));
    (wanted > budget.max(HistoryBudget::default().bytes_max)).then(|| {
        let names = settings.option_names;
        let way_out = match settings.data_bytes_max {
            Some(_) => format!("a larger {}", names.name(NodeOption::DataMib)),
            None => "more memory".to_string(),
        };
        format!(
            "{} {} fits only if the past versions compress well, because the data and the history share at most {}; \
             otherwise give each node {way_out}",
            names.name(NodeOption::HistoryMib),
            wanted / MIB,
            mebibytes(budget)
        )
    })
}

/// `present`: the memory that this process can get at most.
fn compare(settings: &MoreSettings, present: Option<u64>) -> Result<Vec<String>, OptionsError> {
    let MoreSettings { memory_bytes_max, data_bytes_max, option_names: names, .. } = settings;
    let mut warnings = Vec::new();
    if let Some((wanted, present)) = memory_bytes_max.zip(present).filter(|(wanted, present)| wanted > present) {
        let what = format!(
            "{} {} is more than the {} that the machine or the control group has",
            names.name(NodeOption::MemoryMib),
            wanted / MIB,
            mebibytes(present)
        );
        // After an update of its kernel, a machine may have a little less memory than before.
        if wanted > present / 100 * MEMORY_EXCESS_PERCENT {
            let why = format!("{what}; name at most that, or leave the option out");
            return Err(OptionsError::from_sentence(NodeOption::MemoryMib, why));
        }
        warnings.push(what);
    }
    warnings.extend(about_history(settings, memory_bytes_max.or(present)));
    let Some((data, memory)) = data_bytes_max.zip(memory_bytes_max.or(present)) else { return Ok(warnings) };
    let what = format!("{} {} is more than", names.name(NodeOption::DataMib), data / MIB);
    let default = memory::data_share(memory);
    let about_default = format!("the default of {} leaves room for snapshots", mebibytes(default));
    if data > memory {
        let why = format!("{what} the memory of this node, {}; {about_default}", mebibytes(memory));
        return Err(OptionsError::from_sentence(NodeOption::DataMib, why));
    }
    let safe = default + memory / 100 * DATA_MARGIN_PERCENT;
    if data > safe {
        warnings.push(format!(
            "{what} {:.0} % of this node's memory, {}: while the node writes a snapshot, it may refuse all puts; {about_default}",
            100.0 * safe as f64 / memory as f64,
            mebibytes(memory)
        ));
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_above_the_present_memory_are_refused_and_doubtful_options_get_a_warning() {
        let compared = |memory: Option<u64>, data: Option<u64>, present: Option<u64>| {
            let [memory_bytes_max, data_bytes_max, present] =
                [memory, data, present].map(|mib| mib.map(|mib| mib * MIB));
            compare(
                &{
                    let mut more = MoreSettings::default();
                    more.memory_bytes_max = memory_bytes_max;
                    more.data_bytes_max = data_bytes_max;
                    more
                },
                present,
            )
        };
        for (memory, data, refused) in [
            (Some(1200), None, "--memory-mib 1200 is more than the 1000 MiB that the machine or the control group has"),
            (
                Some(500),
                Some(501),
                "--data-mib 501 is more than the memory of this node, 500 MiB; the default of 244 MiB",
            ),
            (None, Some(1001), "--data-mib 1001 is more than the memory of this node, 1000 MiB"),
        ] {
            let why = compared(memory, data, Some(1000)).unwrap_err().sentence;
            assert!(why.starts_with(refused), "{why}");
        }
        for (memory, data, warned) in [
            (Some(1001), None, "--memory-mib 1001 is more than the 1000 MiB"),
            (Some(800), Some(521), "--data-mib 521 is more than 65 % of this node's memory, 800 MiB"),
            (Some(256), Some(120), "--data-mib 120 is more than 45 % of this node's memory, 256 MiB"),
        ] {
            let warnings = compared(memory, data, Some(1000)).unwrap();
            assert!(warnings.len() == 1 && warnings[0].starts_with(warned), "{warnings:?}");
        }
        assert_eq!(compared(Some(1000), Some(649), Some(1000)), Ok(Vec::new()));
        assert_eq!(compared(Some(1 << 20), Some(500), None), Ok(Vec::new()), "this system does not say what it has");
    }
}
