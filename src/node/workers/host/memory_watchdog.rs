//! The thread that samples the memory while the background thread is late. It begins when the headroom first gets scarce.
//!
//! The background thread can wait for the disk for 300 ms. In that time, a flood of large values adds 30 MiB of old records and
//! of empty pages, which gets a small node killed. Only a new sample makes consensus refuse the puts, and only a purge frees the pages.

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use raftkv_replica::MemoryUse;
use raftkv_threads::InboxSender;

use super::allocator;
use super::memory::resident;
use super::memory_watch::scarce_check_interval;
use crate::consensus::ConsensusEvent;
use crate::end::{ShutdownHandle, spawn};

/// The news of the background thread after one of its samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadroomReport {
    /// The next sample is due within a few hundredths of a second.
    Scarce(MemoryUse),
    /// The headroom is no longer scarce, or the use is steady.
    Calm,
}

/// The thread ends after this is dropped.
pub struct MemoryWatchdog {
    name: String,
    shutdown: ShutdownHandle,
    reports: Option<Sender<HeadroomReport>>,
}

impl MemoryWatchdog {
    pub fn new(name: String, shutdown: ShutdownHandle) -> MemoryWatchdog {
        MemoryWatchdog { name, shutdown, reports: None }
    }

    pub fn send(&mut self, report: HeadroomReport, to_consensus: &InboxSender<ConsensusEvent>) {
        let reports = self.reports.get_or_insert_with(|| {
            let ((sender, reports), to_consensus) = (unbounded(), to_consensus.clone());
            let watch = move || run(&reports, |memory| _ = to_consensus.send(ConsensusEvent::Memory(memory)));
            if let Err(error) = spawn(self.name.clone(), self.shutdown.clone(), watch) {
                log::warn!("the thread that watches the memory can't be started: {error}");
            }
            sender
        });
        let _ = reports.send(report);
    }
}

fn run(reports: &Receiver<HeadroomReport>, mut on_sample: impl FnMut(MemoryUse)) {
    let mut last = HeadroomReport::Calm;
    loop {
        let HeadroomReport::Scarce(memory) = last else {
            let Ok(report) = reports.recv() else { return };
            last = report;
            continue;
        };
        last = match reports.recv_timeout(scarce_check_interval(memory) * 5 / 4) {
            Ok(report) => report,
            Err(RecvTimeoutError::Timeout) => {
                let memory = sample_after(memory);
                on_sample(memory);
                HeadroomReport::Scarce(memory)
            }
            Err(RecvTimeoutError::Disconnected) => return,
        };
    }
}

fn sample_after(last: MemoryUse) -> MemoryUse {
    if last.is_tight() {
        allocator::purge();
    }
    MemoryUse { resident: resident().unwrap_or(last.resident), ..last }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn the_watchdog_samples_the_memory_for_as_long_as_the_next_report_is_missing() {
        let ((to_watchdog, reports), (to_test, samples)) = (unbounded(), unbounded());
        let watchdog = std::thread::spawn(move || run(&reports, |memory| to_test.send(memory).unwrap()));
        to_watchdog.send(HeadroomReport::Calm).unwrap();
        to_watchdog.send(HeadroomReport::Scarce(MemoryUse { resident: 0, limit: 1 << 50 })).unwrap();
        let samples = [samples.recv().unwrap(), samples.recv().unwrap()];
        assert!(samples.iter().all(|memory| memory.resident > 0 && memory.limit == 1 << 50), "{samples:?}");
        drop(to_watchdog);
        watchdog.join().unwrap();
    }
}
