//! The operator's limits for the calls of etcd's clients. Each node applies its own, before a request reaches consensus.

use std::time::Duration;

use raftkv_base::limits::{GATEWAY_OPERATIONS_MAX, VALUE_BYTES_MAX};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallLimits {
    /// Most conditions or operations in one list of a Txn.
    pub txn_operations_max: usize,
    /// The longest request of Put, DeleteRange and Txn.
    pub write_bytes_max: usize,
    /// A quiet watch gets progress this often if it asks for that.
    pub progress_interval: Duration,
}

impl Default for CallLimits {
    fn default() -> CallLimits {
        CallLimits {
            txn_operations_max: GATEWAY_OPERATIONS_MAX,
            write_bytes_max: VALUE_BYTES_MAX,
            // kubeadm gives etcd the same interval.
            progress_interval: Duration::from_secs(5),
        }
    }
}
