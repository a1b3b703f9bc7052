//! Verifies a continuous backup: replays every backup chain, and reports the restore windows, the gaps, and the damage.

use std::collections::VecDeque;
use std::path::Path;

use raftkv_api::past::KeyVersion;
use raftkv_base::ClusterId;

use super::base::OpenBase;
use super::catalog::{BackupPart, Catalog, without_base};
use super::gaps::{Continuity, check_gaps};
use super::key_history::{VersionCollector, remove_repeated_versions};
use super::replay::{ChainReplay, RecoveryTarget, ReplayOutcome, RestorePoint};
use crate::encryption::Keyring;
use crate::error::ReadError;
use crate::host::ReadObserver;

/// Every moment from `from` to `to` can be restored.
pub struct RestoreWindow {
    pub cluster_name: String,
    pub cluster: ClusterId,
    pub from: RestorePoint,
    pub to: RestorePoint,
    pub bases: u64,
    /// The versions that [`key_history()`] has found, the newest first.
    pub versions: VecDeque<KeyVersion>,
    chain: u64,
    /// Whether the backup chain continues the one before it. `None`: that one belongs to another cluster, or does not exist.
    continuity: Option<Continuity>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapCause {
    /// A restore or a recovery has replaced the cluster.
    Successor,
    /// Only older versions go on with an unrelated cluster.
    AnotherCluster,
    /// The service has missed changes, and has begun a new backup chain.
    Missed(Continuity),
    /// Stored changes are damaged or missing.
    Lost,
}

impl RestoreWindow {
    pub fn gap_before(&self, later: &RestoreWindow) -> GapCause {
        if self.cluster != later.cluster {
            if self.cluster.shares_lineage_with(later.cluster) { GapCause::Successor } else { GapCause::AnotherCluster }
        } else if self.chain != later.chain {
            GapCause::Missed(later.continuity.unwrap_or(Continuity::Unproven))
        } else {
            GapCause::Lost
        }
    }
}

#[derive(Default)]
pub struct Verification {
    pub restore_windows: Vec<RestoreWindow>,
    pub damage: Vec<ReadError>,
    /// The backup chains that end with a torn write or lack a base. A kill leaves such chains, so they don't count as damage.
    pub unfinished: Vec<ReadError>,
}

pub fn verify(directory: &Path, keyring: Keyring, observer: &dyn ReadObserver) -> Result<Verification, ReadError> {
    replay_all(directory, keyring, None, observer)
}

/// Like [`verify`]. Each restore window also gets its `limit` newest versions of `key`.
pub fn key_history(
    directory: &Path,
    keyring: Keyring,
    key: &[u8],
    limit: usize,
    observer: &dyn ReadObserver,
) -> Result<Verification, ReadError> {
    let mut verification = replay_all(directory, keyring, Some(VersionCollector { key, limit }), observer)?;
    remove_repeated_versions(&mut verification.restore_windows);
    Ok(verification)
}

fn replay_all(
    directory: &Path,
    mut keyring: Keyring,
    collector: Option<VersionCollector<'_>>,
    observer: &dyn ReadObserver,
) -> Result<Verification, ReadError> {
    loop {
        let catalog = Catalog::read_backup(directory)?;
        let mut verification = Verification::default();
        for chain in catalog.chains() {
            verification.verify_chain(chain, &mut keyring, collector, observer)?;
        }
        let gaps = check_gaps(&catalog, &mut keyring, observer)?;
        for window in &mut verification.restore_windows {
            window.continuity = gaps.iter().find(|gap| gap.later_chain == window.chain).map(|gap| gap.continuity);
        }
        let has_findings =
            !verification.damage.is_empty() || gaps.iter().any(|gap| gap.continuity != Continuity::Proven);
        // The service has removed outdated files meanwhile. They are no damage.
        if has_findings && catalog.parts.iter().any(|part| part.path.symlink_metadata().is_err()) {
            continue;
        }
        // No base can be read. All files then have the same fault, such as a wrong key.
        return if verification.restore_windows.is_empty() {
            Err(verification.damage.swap_remove(0))
        } else {
            Ok(verification)
        };
    }
}

impl Verification {
    fn verify_chain(
        &mut self,
        chain: &[BackupPart],
        keyring: &mut Keyring,
        collector: Option<VersionCollector<'_>>,
        observer: &dyn ReadObserver,
    ) -> Result<(), ReadError> {
        if !chain.iter().any(BackupPart::is_base) {
            self.unfinished.push(without_base(chain));
        }
        let mut running: Option<ChainReplay> = None;
        for part in chain.iter().filter(|part| part.is_base()) {
            if let Some(replay) = running.take() {
                running = self.extend(replay, RecoveryTarget::Base(part.index), keyring, collector)?;
            }
            let verified =
                OpenBase::open(part, keyring).and_then(|base| self.verify_base(base, chain, &mut running, observer));
            self.damage.extend(verified.err());
        }
        if let Some(replay) = running {
            self.extend(replay, RecoveryTarget::End, keyring, collector)?;
        }
        Ok(())
    }

    /// Compares a base with the replay that has reached it, or else begins a restore window with it.
    fn verify_base<'a>(
        &mut self,
        mut base: OpenBase,
        chain: &[BackupPart],
        running: &mut Option<ChainReplay<'a>>,
        observer: &'a dyn ReadObserver,
    ) -> Result<(), ReadError> {
        let point = RestorePoint::from_base(&base);
        if let (Some(replay), Some(window)) = (&running, self.restore_windows.last_mut()) {
            if replay.store.view().digest() == base.image.about().digest {
                base.check()?;
                window.bases += 1;
                window.to.date_ms = window.to.date_ms.max(point.date_ms);
                return Ok(());
            }
            self.damage.push(ReadError::DivergedBase { name: base.part.name() });
            *running = None;
        }
        let number = base.part.chain;
        let position = &running.insert(ChainReplay::begin(base, chain, observer)?).position;
        let (cluster_name, cluster) = (position.cluster_name.clone(), position.cluster());
        self.restore_windows.push(RestoreWindow {
            cluster_name,
            cluster,
            chain: number,
            continuity: None,
            from: point,
            to: point,
            bases: 1,
            versions: VecDeque::new(),
        });
        Ok(())
    }

    /// Extends the last restore window. Returns the replay if it has reached `target`.
    fn extend<'a>(
        &mut self,
        mut replay: ChainReplay<'a>,
        target: RecoveryTarget,
        keyring: &mut Keyring,
        collector: Option<VersionCollector<'_>>,
    ) -> Result<Option<ChainReplay<'a>>, ReadError> {
        let window = self.restore_windows.last_mut().expect("each replay has begun a span");
        let mut collect = |store: &_| {
            if let Some(collector) = collector {
                collector.collect(store, &mut window.versions);
            }
        };
        collect(&replay.store);
        let stop = replay.run_showing_states(target, keyring, &mut collect)?;
        self.damage.extend(replay.damage.drain(..).map(ReadError::Changes));
        self.unfinished.extend(replay.unfinished.take().map(ReadError::Changes));
        let end = if let ReplayOutcome::Diverged(checked) = stop { checked } else { replay.position.point };
        // A replay that has diverged may have made wrong versions after its last checkpoint.
        window.versions.retain(|version| version.revision <= end.revision);
        window.to = RestorePoint { revision: end.revision, date_ms: end.date_ms.max(window.to.date_ms) };
        Ok((stop == ReplayOutcome::Reached).then_some(replay))
    }
}
