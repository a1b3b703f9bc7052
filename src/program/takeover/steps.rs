//! Takes the steps of one member, on the thread that starts the node. The crate's opening comment lists them.

use std::io;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use raftkv_backup::Restoring;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{SEGMENT_BYTES_MIN, WARNING_PAUSE};
use raftkv_base::{ClusterId, InstanceId, mebibytes};
use raftkv_disk::{TakeoverDirectory, WalSettings, Wanted, random_u128};

use crate::decision::check_agreement;
use crate::error::{JOIN_AGAIN, TakeoverError};
use crate::etcd::EtcdFiles;
use crate::image::{ConvertedDatabase, ImageFile};
use crate::outdated::RunningCluster;
use crate::plan::{ClusterPlan, check_members};
use crate::port::TakeoverPort;
use crate::protocol::{RUNS_AS_NODE, ask_node, ask_status, report_fences, report_listing, upload};
use crate::report::{DatabaseSummary, EtcdMember, MemberReport, TakeoverStatus, WideId};
use crate::{Requirements, TakeoverSettings};

/// The pause between two rounds is this part of the time since the last change, so it adds little to any wait.
const PAUSE_DIVISOR: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// A node that has formed alone serves after 300 ms, and should hear from this member before that.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// A member that refuses the reports still answers for this time, so that the others reach the same conclusion.
const REFUSAL_DELAY: Duration = Duration::from_secs(2);
/// Time limit for telling the others about the fences. A member that misses this message hears from the node.
const REPORT_TIMEOUT: Duration = Duration::from_millis(100);
const BY_REMOVAL: &str = "remove it in etcd, if etcd still has a quorum. Otherwise";
const BY_RESTORE: &str = "run etcdutl snapshot restore for each other member, into a new directory and with an --initial-cluster \
                          that lacks the lost one. The restored log must also replace the one in any --wal-dir";
const NOT_RESTORED: &str = "it still has the data from before this member's restore; restore each member from the same snapshot, \
                            with the same --initial-cluster and token";

pub(crate) fn run(
    settings: &TakeoverSettings<'_>,
    directory: &TakeoverDirectory,
    files: &EtcdFiles,
) -> Result<(), TakeoverError> {
    let listeners = (settings.bind)().map_err(TakeoverError::Refused)?;
    log::info!("takeover: reading etcd's data in {}", directory.path().display());
    let staged = directory.staged()?;
    let instance = staged
        .as_ref()
        .map_or_else(|| random_u128().map(InstanceId::for_takeover), |identity| Ok(identity.instance))?;
    let (report, database) = files.report(WideId::new(instance.0), directory.member(), |report| {
        check_members(report)?;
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
    let takeover = Takeover { settings, directory, report, database, port };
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
    (settings.check)(&requirements(database, &own.members, Some(own.member))).map_err(TakeoverError::Refused)
}

/// `own` is etcd's id of this member, if it is known.
pub(crate) fn requirements(database: &DatabaseSummary, members: &[EtcdMember], own: Option<u64>) -> Requirements {
    let peers = || members.iter().filter(|member| member.has_started() && Some(member.id) != own);
    Requirements {
        data_bytes: database.data_bytes,
        has_authentication: database.has_authentication,
        peer_urls: peers().flat_map(EtcdMember::urls).collect(),
        own_urls: members.iter().filter(|member| Some(member.id) == own).flat_map(EtcdMember::urls).collect(),
        dialed_urls: peers().filter_map(|peer| peer.urls().into_iter().next()).collect(),
    }
}

/// The node needs its first snapshot, space for the next one, and two segments. A received image takes that space meanwhile.
pub(crate) fn needed_disk_bytes(database: &DatabaseSummary, segment_bytes: u64) -> u64 {
    database.image.bytes.saturating_add(segment_bytes).saturating_mul(2)
}

/// `temporary_bytes` are in use now, and will be free again.
pub(crate) fn check_disk_space(
    directory: &TakeoverDirectory,
    needed_bytes: u64,
    temporary_bytes: u64,
) -> Result<(), TakeoverError> {
    let usable_bytes = directory.usable_bytes()?.saturating_add(temporary_bytes);
    if usable_bytes < needed_bytes {
        return Err(TakeoverError::Refused(format!(
            "raftkv's files need {} beside etcd's, and {} has room for {}; free some space",
            mebibytes(needed_bytes),
            directory.path().display(),
            mebibytes(usable_bytes)
        )));
    }
    Ok(())
}

/// Continues a sentence about a founder without client URLs.
pub(crate) fn absent_founder_advice(founder: &EtcdMember) -> String {
    format!(
        "has no client URLs, so it may never have started, but the takeover waits for it; remove it in etcd first, with \
         etcdctl member remove {:x}",
        founder.id
    )
}

fn refuse_after_delay(own: &MemberReport, why: impl Into<TakeoverError>) -> TakeoverError {
    if own.peers().next().is_some() {
        thread::sleep(REFUSAL_DELAY);
    }
    why.into()
}

struct Takeover<'a> {
    settings: &'a TakeoverSettings<'a>,
    directory: &'a TakeoverDirectory,
    report: MemberReport,
    /// This member's own database.
    database: ConvertedDatabase,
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
        let mut changed_at = Instant::now();
        while !self.is_cluster_running() {
            let Round::WaitsFor(reason) = self.round()? else {
                self.report_fences();
                break;
            };
            if reason != logged {
                changed_at = Instant::now();
            }
            if reason != logged || logged_at.elapsed() >= WARNING_PAUSE {
                log::warn!("takeover: waiting for {reason}");
                logged = reason;
                logged_at = Instant::now();
            }
            thread::sleep((changed_at.elapsed() / PAUSE_DIVISOR).clamp(PAUSE_MIN, PAUSE_MAX));
        }
        Ok(())
    }

    /// Without this message, the others would load their data only after this member's node has loaded its own.
    fn report_fences(&self) {
        let Some(cluster) = self.fenced_cluster() else { return };
        let (running, all_ended) = mpsc::channel::<()>();
        for peer in self.report.peers() {
            let peer = peer.clone();
            let (own, certificates, running) =
                (self.report.clone(), self.settings.dial_certificates.clone(), running.clone());
            let _ = thread::Builder::new().name("takeover report".into()).spawn(move || {
                let _ = report_fences(&own, &peer, certificates.as_ref(), cluster);
                drop(running);
            });
        }
        drop(running);
        let _ = all_ended.recv_timeout(REPORT_TIMEOUT);
    }

    /// The staged cluster, once this member has a fence. No member can have finished before that.
    fn fenced_cluster(&self) -> Option<ClusterId> {
        let status = &self.port.state().status;
        status.staged.filter(|_| status.is_fenced).map(|cluster| ClusterId(cluster.get()))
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
        let mut has_silent_peer = false;
        for peer in self.report.peers() {
            // The node of a member that has finished answers only after it has loaded its data.
            if self.is_cluster_running() {
                return Ok(Round::AllFenced);
            }
            match ask_status(peer, self.settings.dial_certificates.as_ref()) {
                Ok(answer) => match check_agreement(&self.report, peer, &answer.report) {
                    Ok(()) => answers.push(answer),
                    Err(_) if self.report.log.is_newly_restored() && !answer.report.log.is_newly_restored() => {
                        missing.push(format!("{peer}: {NOT_RESTORED}"));
                    }
                    Err(why) => return Err(refuse(why)),
                },
                Err(error) if error.kind() == RUNS_AS_NODE => match self.meet_node(peer)? {
                    Round::AllFenced => return Ok(Round::AllFenced),
                    Round::WaitsFor(reason) => missing.push(reason),
                },
                Err(error) => {
                    has_silent_peer = true;
                    missing.push(self.describe_silent(peer, &error));
                }
            }
        }
        if !missing.is_empty() {
            let mut reason = missing.join("; and for ");
            if has_silent_peer && !self.directory.is_fenced() {
                reason = format!("{reason}. {}", self.advice_for_lost_member());
            }
            return Ok(Round::WaitsFor(reason));
        }
        let reports = answers.iter().map(|answer| &answer.report).chain([&self.report]).collect();
        self.follow(&ClusterPlan::from_reports(reports).map_err(refuse)?, &answers)
    }

    fn describe_silent(&self, peer: &EtcdMember, error: &io::Error) -> String {
        // After a restore, no member has client URLs.
        if peer.is_founder_without_client_urls() && !self.report.log.is_newly_restored() && !self.directory.is_fenced()
        {
            return format!("{peer}: {error}; it {}", absent_founder_advice(peer));
        }
        format!("{peer}: {error}")
    }

    /// A restored member is never sent to etcd, because another member may still have its old log in `--wal-dir`.
    fn advice_for_lost_member(&self) -> String {
        if self.report.log.is_newly_restored() {
            return format!("To start without a lost member, {BY_RESTORE}");
        }
        format!("To start without a lost member, {BY_REMOVAL} {BY_RESTORE}")
    }

    /// A node answers at the URL of `peer`.
    fn meet_node(&self, peer: &EtcdMember) -> Result<Round, TakeoverError> {
        let certificates = self.settings.dial_certificates.as_ref();
        let why = match RunningCluster::from_report(
            ask_node(&self.report, peer, certificates).as_ref(),
            self.fenced_cluster(),
        ) {
            RunningCluster::Planned => return Ok(Round::AllFenced),
            // The members are restored one after the other, so the old cluster may still run.
            RunningCluster::Successor if self.report.log.is_newly_restored() => {
                return Ok(Round::WaitsFor(format!(
                    "{peer}: {NOT_RESTORED}. To join the running cluster with this member instead, {JOIN_AGAIN}"
                )));
            }
            RunningCluster::Successor => {
                return Err(TakeoverError::Refused(format!(
                    "this member's data are outdated: the cluster of {peer} has taken over etcd's data without this directory; \
                     to use this member again, {JOIN_AGAIN}"
                )));
            }
            RunningCluster::New if self.directory.is_fenced() => {
                "it has finished, or has found no data of etcd".to_string()
            }
            RunningCluster::New | RunningCluster::Unknown if self.report.log.is_newly_restored() => format!(
                "it runs without the restored data; restore it too, or check that its volume is mounted. To join its cluster \
                 with this member instead, {JOIN_AGAIN}"
            ),
            RunningCluster::New => "it runs without etcd's data; check that its volume is mounted".to_string(),
            RunningCluster::Unknown => format!(
                "its cluster runs without this directory. If that cluster has etcd's data, this member's data are outdated: \
                 {JOIN_AGAIN}. Otherwise check that its volume is mounted"
            ),
        };
        if !self.directory.is_fenced() {
            // The next round repeats a failed report.
            let _ = report_listing(&self.report, peer, certificates);
        }
        Ok(Round::WaitsFor(format!("{peer}: {why}")))
    }

    /// `answers` have the order of the peers.
    fn follow(&self, plan: &ClusterPlan<'_>, answers: &[TakeoverStatus]) -> Result<Round, TakeoverError> {
        let planned = Some(WideId::new(plan.members.cluster.0));
        if self.port.state().status.staged != planned {
            self.check_space(&plan.source.database)?;
            if plan.source.database.image == self.database.image.id {
                self.stage(plan, &self.database.image)?;
            } else if let Some(image) = self.take_or_await_image(plan) {
                self.stage(plan, &image)?;
            } else {
                return Ok(Round::WaitsFor(format!("the database of {}", plan.source.name())));
            }
        }
        for (peer, answer) in self.report.peers().zip(answers) {
            if plan.source.member == self.report.member
                && answer.awaited_image.as_ref() == Some(&self.database.image.id)
                && let Err(error) = upload(peer, self.settings.dial_certificates.as_ref(), &self.database.image)
            {
                return Ok(Round::WaitsFor(format!("{peer} to take the database: {error}")));
            }
        }
        if let Some(late) = answers.iter().find(|answer| answer.staged != planned)
            && !mutant(Guard::FenceAfterAllStaged)
        {
            return Ok(Round::WaitsFor(format!("{} to stage its files", late.report.name())));
        }
        if !self.port.state().status.is_fenced {
            self.directory.fence()?;
            self.port.state().status.is_fenced = true;
            log::info!("takeover: etcd can no longer start on this directory");
        }
        Ok(match answers.iter().find(|answer| !answer.is_fenced && !mutant(Guard::PublishAfterAllFenced)) {
            Some(late) => Round::WaitsFor(format!("{} to fence its directory", late.report.name())),
            None => Round::AllFenced,
        })
    }

    fn check_space(&self, database: &DatabaseSummary) -> Result<(), TakeoverError> {
        check_requirements(self.settings, &self.report, database)?;
        let needed = needed_disk_bytes(database, self.settings.segment_bytes);
        check_disk_space(self.directory, needed, self.database.image.id.bytes)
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
        // No image names the changes of its last revision, so a member that lags does not know them.
        let is_current = self.report.database.revision == plan.source.database.revision;
        let last_changes = self.database.content.last_changes.as_ref().filter(|_| is_current);
        let mut restoring =
            Restoring::begin_as_successor(image.reader()?, data_dir, wal, plan.members.clone(), last_changes)?;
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
