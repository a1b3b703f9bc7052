//! The memory that the load of a snapshot may take. The caller of the load measures it, because this crate knows only the disk.

use std::fmt::Debug;

/// The threads of a load call these functions.
pub trait LoadBudget: Debug + Send + Sync {
    /// The load holds `loaded_bytes` that it can't do without, and expects `expected_bytes` of them in all. The error ends the load,
    /// and is a sentence for the operator.
    fn check_data(&self, loaded_bytes: u64, expected_bytes: u64) -> Result<(), String>;

    /// The current data are loaded, and take `data_bytes`. Returns the memory for past versions, whose files have `history_bytes`.
    fn history_bytes_max(&self, data_bytes: u64, history_bytes: u64) -> u64;
}

/// The bytes for the data, and as many for the history.
#[cfg(test)]
#[derive(Debug)]
pub(crate) struct FixedBudget(pub u64);

#[cfg(test)]
impl LoadBudget for FixedBudget {
    fn check_data(&self, loaded_bytes: u64, expected_bytes: u64) -> Result<(), String> {
        if loaded_bytes <= self.0 { Ok(()) } else { Err(format!("the data need {expected_bytes} bytes")) }
    }

    fn history_bytes_max(&self, _: u64, _: u64) -> u64 {
        self.0
    }
}
