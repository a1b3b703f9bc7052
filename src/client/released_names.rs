//! Released versions exported some items under other names. This file keeps those names, so that older programs still
//! compile.

use super::{Client, ClusterStatus};

/// The released name of [`ClusterStatus`].
#[doc(hidden)]
pub use super::ClusterStatus as Census;
/// The released name of [`Deadline`](super::Deadline).
#[doc(hidden)]
pub use super::Deadline as Patience;

impl Client {
    /// The released name of [`Client::cluster_status`].
    #[doc(hidden)]
    pub fn census(&mut self) -> ClusterStatus {
        self.cluster_status()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use crate::{Census, Client, ClientSettings, ClusterStatus, Deadline, Patience};

    #[test]
    fn programs_can_still_use_the_released_names() {
        let now = Instant::now();
        let deadlines: [Deadline<'_>; 2] = [Patience::until(now), Patience { until: now, interrupt: None }];
        assert!(deadlines.iter().all(|deadline| deadline.until == now));

        let Census { nodes } = Client::new(Vec::new(), ClientSettings::default()).census();
        let status: ClusterStatus = Census { nodes };
        assert!(status.leader().is_none());
    }
}
