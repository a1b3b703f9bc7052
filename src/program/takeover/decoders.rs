//! Runs the decoders of outside bytes in memory, for `tests/fuzz`. The program does not call them.

use std::io::{self, Read, Write};

use crate::decision::check_agreement;
pub use crate::etcd::decoders::{database_facts, log_file, log_records, snap_file};
use crate::plan::{ClusterPlan, check_members};
use crate::port::Responder;
use crate::protocol::read_status;
use crate::report::{MemberReport, TakeoverStatus};

/// A connection on which the other side has sent `input`.
struct ReceivedBytes<'a> {
    input: &'a [u8],
    output: Vec<u8>,
}

impl Read for ReceivedBytes<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer)
    }
}

impl Write for ReceivedBytes<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether a member's answer leads to a plan, if all other members have the same files.
pub fn answer(input: &[u8]) -> bool {
    let Ok(TakeoverStatus { report, .. }) = read_status(&mut ReceivedBytes { input, output: Vec::new() }) else {
        return false;
    };
    if check_members(&report).is_err() {
        return false;
    }
    let others = Vec::from_iter(report.peers().map(|peer| MemberReport { member: peer.id, ..report.clone() }));
    let agrees = report.peers().zip(&others).all(|(peer, other)| check_agreement(&report, peer, other).is_ok());
    agrees && ClusterPlan::from_reports(others.iter().chain([&report]).collect()).is_ok()
}

/// The answer of a member that is not fenced, and waits for no image. `None`: it refuses the request.
pub fn request(input: &[u8]) -> Option<Vec<u8>> {
    let responder = Responder::new(None, TakeoverStatus::default(), "unused".into());
    let mut stream = ReceivedBytes { input, output: Vec::new() };
    let answered = responder.answer(&mut stream);
    let state = responder.state.lock();
    assert!(state.running_cluster.is_none() && state.received_image.is_none(), "no request advances such a member");
    answered.ok().map(|()| stream.output)
}
