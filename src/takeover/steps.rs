//! Takes the steps of one member, on the thread that starts the node. The crate's opening comment lists them.

use std::thread;
use std::time::{Duration, Instant};

use raftkv_backup::Restoring;
use raftkv_base::limits::{SEGMENT_BYTES_MIN, WARNING_PAUSE};
use raftkv_base::{InstanceId, mebibytes};
use raftkv_disk::{TakeoverDirectory, WalSettings, Wanted, random_u128};

use crate::decision::check_agreement;
use crate::error::TakeoverError;
use crate::etcd::EtcdFiles;
use crate::image::ImageFile;
use crate::plan::{ClusterPlan, check_members};
use crate::port::TakeoverPort;
use crate::protocol::{RUNS_AS_NODE, ask_status, report_listing, upload};
use crate::report::{DatabaseSummary, EtcdMember, MemberReport, TakeoverStatus, WideId};
use crate::{Requirements, TakeoverSettings};

/// The pause between two rounds grows from the first to the second length while nothing changes.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// A node that has formed alone serves after 300 ms, and should hear from this member before that.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// A member that refuses the reports still answers for this time, so that the others reach the same conclusion.
const REFUSAL_DELAY: Duration = Duration::from_secs(2);

pub(crate) fn run(
    settings: &TakeoverSettings<'_>,
    directory: &TakeoverDirectory,
    files: &EtcdFiles,
) -> Result<(), TakeoverError> {
    let listeners = (settings.bind)().map_err(TakeoverError::Refused)?;
    log::info!("takeover: reading etcd's data in {}", directory.path().display());
    let staged = directory.staged()?;
    let instance = staged.as_ref().map_or_else(random_u128, |identity| Ok(identity.instance.0))?;
    let (report, image) = files.report(WideId::new(instance), directory.member(), |report| {
        check_members(report).map_err(TakeoverError::Refused)?;
        check_requirements(settings, report, &report.database)
    })?;
    for member in report.members.iter().filter(|member| !member.has_started()) {
        log::warn!("takeover: {member} is not awaited; it can join afterwards, with an empty directory");
    }
    let status = TakeoverStatus {
        report: report.clone(),
        awaited_image: None,
        staged: staged.and_then(|identity| identity.cluster).map(|cluster| WideId::new(cluster.0)),
        is_fenced: directory.is_fenced(),
    };
    let port = TakeoverPort::serve(listeners, settings.port_certificates.clone(), status, directory.member().into())?;
    let takeover = Takeover { settings, directory, report, image, port };
    takeover.wait_for_all_fences()?;
    directory.publish()?;
    log::info!("takeover: finished; etcd's files stay in member/before-raftkv");
    Ok(())
}

fn check_requirements(
    settings: &TakeoverSettings<'_>,
    own: &MemberReport,
    database: &DatabaseSummary,
) -> Result<(), TakeoverError> {
    let requirements = Requirements {
        data_bytes: database.data_bytes,
        has_authentication: database.has_authentication,
        peer_urls: own.peers().flat_map(EtcdMember::urls).collect(),
    };
    (settings.check)(&requirements).map_err(TakeoverError::Refused)
}

fn refuse_after_delay(own: &MemberReport, why: String) -> TakeoverError {
    if own.peers().next().is_some() {
        thread::sleep(REFUSAL_DELAY);
    }
    TakeoverError::Refused(why)
}

struct Takeover<'a> {
    settings: &'a TakeoverSettings<'a>,
    directory: &'a TakeoverDirectory,
    report: MemberReport,
    /// The image of this member's own database.
    image: ImageFile,
    port: TakeoverPort,
}

enum Round {
    AllFenced,
    /// Names the members and the reasons, for the log.
    WaitsFor(String),
}

impl Takeover<'_> {
    fn wait_for_all_fences(&self) -> Result<(), TakeoverError> {
        let mut logged = String::new();
        let mut logged_at = Instant::now();
        let mut pause = PAUSE_MIN;
        while !self.is_cluster_running() {
            let Round::WaitsFor(reason) = self.round()? else { break };
            pause = if reason == logged { (pause * 5 / 4).min(PAUSE_MAX) } else { PAUSE_MIN };
            if reason != logged || logged_at.elapsed() >= WARNING_PAUSE {
                log::warn!("takeover: waiting for {reason}");
                logged = reason;
                logged_at = Instant::now();
            }
            thread::sleep(pause);
        }
        Ok(())
    }

    fn is_cluster_running(&self) -> bool {
        let state = self.port.state();
        state.running_cluster.is_some() && state.running_cluster == state.status.staged
    }

    /// Asks all members, and takes each step that their answers allow.
    fn round(&self) -> Result<Round, TakeoverError> {
        let refuse = |why| refuse_after_delay(&self.report, why);
        let mut answers = Vec::new();
        let mut missing = Vec::new();
        for peer in self.report.peers() {
            match ask_status(peer, self.settings.dial_certificates.as_ref()) {
                Ok(answer) => {
                    check_agreement(&self.report, peer, &answer.report).map_err(refuse)?;
                    answers.push(answer);
                }
                // No member can have finished before this one has fenced.
                Err(error) if error.kind() == RUNS_AS_NODE && !self.directory.is_fenced() => {
                    // The next round repeats a failed report.
                    let _ = report_listing(&self.report, peer, self.settings.dial_certificates.as_ref());
                    missing.push(format!("{peer}: it runs without etcd's data; check that its volume is mounted"));
                }
                Err(error) => missing.push(format!("{peer}: {error}")),
            }
        }
        if !missing.is_empty() {
            return Ok(Round::WaitsFor(missing.join("; and for ")));
        }
        let reports = answers.iter().map(|answer| &answer.report).chain([&self.report]).collect();
        self.follow(&ClusterPlan::of(reports).map_err(refuse)?, &answers)
    }

    /// `answers` have the order of the peers.
    fn follow(&self, plan: &ClusterPlan<'_>, answers: &[TakeoverStatus]) -> Result<Round, TakeoverError> {
        let planned = Some(WideId::new(plan.members.cluster.0));
        if self.port.state().status.staged != planned {
            self.check_room(&plan.source.database)?;
            if plan.source.database.image == self.image.id {
                self.stage(plan, &self.image)?;
            } else if let Some(image) = self.take_or_await_image(plan) {
                self.stage(plan, &image)?;
            } else {
                return Ok(Round::WaitsFor(format!("the database of {}", plan.source.name())));
            }
        }
        for (peer, answer) in self.report.peers().zip(answers) {
            if plan.source.member == self.report.member
                && answer.awaited_image.as_ref() == Some(&self.image.id)
                && let Err(error) = upload(peer, self.settings.dial_certificates.as_ref(), &self.image)
            {
                return Ok(Round::WaitsFor(format!("{peer} to take the database: {error}")));
            }
        }
        if let Some(late) = answers.iter().find(|answer| answer.staged != planned) {
            return Ok(Round::WaitsFor(format!("{} to stage its files", late.report.name())));
        }
        if !self.port.state().status.is_fenced {
            self.directory.fence()?;
            self.port.state().status.is_fenced = true;
            log::info!("takeover: etcd can no longer start on this directory");
        }
        Ok(match answers.iter().find(|answer| !answer.is_fenced) {
            Some(late) => Round::WaitsFor(format!("{} to fence its directory", late.report.name())),
            None => Round::AllFenced,
        })
    }

    /// The node needs its first snapshot, room for the next one, and two segments. A received image takes that room meanwhile.
    fn check_room(&self, database: &DatabaseSummary) -> Result<(), TakeoverError> {
        check_requirements(self.settings, &self.report, database)?;
        let needed = database.image.bytes.saturating_add(self.settings.segment_bytes).saturating_mul(2);
        let usable = self.directory.usable_bytes()?.saturating_add(self.image.id.bytes);
        if usable < needed {
            return Err(TakeoverError::Refused(format!(
                "raftkv's files need {} beside etcd's, and {} has room for {}; free some space",
                mebibytes(needed),
                self.directory.path().display(),
                mebibytes(usable)
            )));
        }
        Ok(())
    }

    fn take_or_await_image(&self, plan: &ClusterPlan<'_>) -> Option<ImageFile> {
        let wanted = &plan.source.database.image;
        let mut state = self.port.state();
        let image = state.received_image.take().filter(|image| image.id == *wanted);
        state.status.awaited_image = image.is_none().then(|| wanted.clone());
        image
    }

    fn stage(&self, plan: &ClusterPlan<'_>, image: &ImageFile) -> Result<(), TakeoverError> {
        self.port.state().status.staged = None;
        self.port.state().status.awaited_image = None;
        let node = plan.node_ids[&self.report.member];
        let wanted = Wanted { node, cluster_name: self.settings.cluster_name.to_string() };
        let data_dir = self.directory.stage(&wanted, InstanceId(self.report.instance.get()))?;
        // The log stays empty here. The start gives it a segment of the size in its own settings.
        let wal = WalSettings { segment_bytes: SEGMENT_BYTES_MIN, ..WalSettings::default() };
        let mut restoring = Restoring::begin_as_successor(image.reader()?, data_dir, wal, plan.members.clone())?;
        while restoring.step()?.is_none() {}
        self.port.state().status.staged = Some(WideId::new(plan.members.cluster.0));
        log::info!(
            "takeover: staged revision {} from the database of {}; member {:x} becomes {:x}",
            plan.source.database.revision,
            plan.source.name(),
            self.report.member,
            node.get()
        );
        Ok(())
    }
}
