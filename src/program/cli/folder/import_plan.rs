//! Compares files with the keys below a prefix, and makes the routine that removes their differences.
//!
//! Two conditions guard the routine. No key below the prefix may be newer than the plan, which excludes puts. The number of keys
//! must be the same, which then excludes deletes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_api::past::{Difference, KeyState, PastExpiry};
use raftkv_api::{Attribute, Comparison, ErrorCode, Expiry, Instruction, KeyRange, Request, RoutineCondition};
use raftkv_base::Revision;
use raftkv_base::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX, TRANSACTION_REPLACED_BYTES_MAX};
use raftkv_client::Client;

use super::exported_ttls::ExportedTtls;
use super::shown;
use super::source_files::SourceFile;
use super::target_folder::parents;
use crate::failure::Failure;
use crate::past::{present_keys, run};

/// The treatment of the keys that have no file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OtherKeys {
    Keep,
    /// Spares the keys of leases. The holder of a lock would not notice the loss of its key, so a second holder could start.
    Delete,
}

pub struct ImportPlan {
    range: KeyRange,
    /// The comparison has begun at this revision.
    pub revision: Revision,
    /// In the order of their keys. The old state is in the cluster, and the new state is in the folder.
    pub differences: Vec<Difference>,
    /// The keys without a file that stay.
    pub kept_keys: BTreeSet<Bytes>,
    /// The cluster time from which the TTLs of the files count.
    now_ms: u64,
    ttls: ExportedTtls,
    stored_keys: usize,
    written_bytes: usize,
    replaced_bytes: usize,
}

impl ImportPlan {
    /// Refuses a plan that does not fit into one transaction.
    pub fn make(
        client: &mut Client,
        prefix: &[u8],
        mut files: BTreeMap<Bytes, SourceFile>,
        other_keys: OtherKeys,
    ) -> Result<ImportPlan, Failure> {
        let mut plan = ImportPlan {
            range: KeyRange::prefix(prefix),
            revision: run(client, Instruction::nothing())?.revision,
            differences: Vec::new(),
            kept_keys: BTreeSet::new(),
            now_ms: 0,
            ttls: ExportedTtls::default(),
            stored_keys: 0,
            written_bytes: 0,
            replaced_bytes: 0,
        };
        let mut unread = Some(plan.range.clone());
        while let Some(range) = unread {
            let page = present_keys(client, range.clone())?;
            plan.now_ms = page.cluster_time_ms;
            plan.stored_keys += page.differences.len();
            check_key_count(plan.stored_keys)?;
            for Difference { key, new: stored, .. } in page.differences {
                let has_lease = matches!(stored, Some(KeyState { expiry: PastExpiry::Lease(_), .. }));
                match files.remove(&key) {
                    None if other_keys == OtherKeys::Keep || has_lease => {
                        plan.kept_keys.insert(key);
                    }
                    file => plan.compare(key, stored, file)?,
                }
            }
            unread = page.next.map(|start| KeyRange { start, ..range });
        }
        check_key_count(plan.stored_keys + files.len())?;
        for (key, file) in files {
            plan.check_new_key(&key)?;
            plan.compare(key, None, Some(file))?;
        }
        plan.differences.sort_by(|one, other| one.key.cmp(&other.key));
        Request::from(plan.routine()).check().map_err(|error| too_large(error.code, &error.message))?;
        Ok(plan)
    }

    /// If a file has become a folder, or the reverse, the old keys must go. Otherwise each export of the prefix would fail.
    fn check_new_key(&self, key: &[u8]) -> Result<(), Failure> {
        let below = Bytes::from([key, b"/"].concat());
        let kept_below = self.kept_keys.range(below.clone()..).next().filter(|kept| kept.starts_with(&below));
        let Some(kept) = kept_below.or_else(|| parents(key).find_map(|parent| self.kept_keys.get(parent))) else {
            return Ok(());
        };
        let [key, kept] = [key, kept].map(shown);
        Err(Failure::new(
            "input",
            format!("no folder can hold both {key} and the stored key {kept}; delete that key, or add --delete"),
        ))
    }

    fn compare(&mut self, key: Bytes, old: Option<KeyState>, file: Option<SourceFile>) -> Result<(), Failure> {
        let new = file.map(|file| self.state_from(&file, old.as_ref())).transpose()?;
        if old == new {
            return Ok(());
        }
        self.written_bytes += new.as_ref().map_or(0, |state| state.value.len());
        self.replaced_bytes += old.as_ref().map_or(0, |state| state.value.len());
        self.differences.push(Difference { key, old, new });
        for (what, bytes, limit) in [
            ("changed files", self.written_bytes, TRANSACTION_BYTES_MAX),
            ("replaced values", self.replaced_bytes, TRANSACTION_REPLACED_BYTES_MAX),
        ] {
            if bytes > limit {
                return Err(too_large(
                    ErrorCode::TransactionTooLarge,
                    &format!("the {what} have more than {limit} bytes"),
                ));
            }
        }
        Ok(())
    }

    /// A stored key keeps its TTL or lease. Any other key gets the TTL that an export has noted for its file.
    fn state_from(&mut self, file: &SourceFile, old: Option<&KeyState>) -> Result<KeyState, Failure> {
        let expiry = match old.map_or(PastExpiry::Never, |old| old.expiry) {
            PastExpiry::Never => match self.ttls.of_file(&file.resolved)? {
                Some(ttl) => PastExpiry::DeadlineMs(self.now_ms.saturating_add(ttl.as_millis() as u64)),
                None => PastExpiry::Never,
            },
            kept => kept,
        };
        Ok(KeyState { value: Bytes::from(file.read()?).into(), expiry })
    }

    /// The TTL that a key gets from its file, in ms.
    pub fn new_ttl_ms(&self, Difference { old, new, .. }: &Difference) -> Option<u64> {
        let PastExpiry::DeadlineMs(deadline_ms) = new.as_ref()?.expiry else { return None };
        old.as_ref().is_none_or(|old| old.expiry == PastExpiry::Never).then(|| deadline_ms - self.now_ms)
    }

    pub fn routine(&self) -> Instruction {
        let no_newer_key = RoutineCondition::Each {
            range: self.range.clone(),
            how: Comparison::Less,
            attribute: Attribute::Modified(self.revision.next().0.cast_signed()),
        };
        let same_count = RoutineCondition::Counts { range: self.range.clone(), keys: self.stored_keys as u64 };
        let write = |difference @ Difference { key, new, .. }: &Difference| match new {
            Some(new) => {
                let expiry = self.new_ttl_ms(difference).map_or(Expiry::Kept, Expiry::AfterMs);
                Instruction::Put { key: key.clone(), value: new.value.clone().into(), expiry }
            }
            None => Instruction::Delete(key.clone()),
        };
        Instruction::when(vec![same_count, no_newer_key], self.differences.iter().map(write).collect())
    }
}

/// The guard visits each key below the prefix. New keys count too, because the next import must visit them.
fn check_key_count(keys: usize) -> Result<(), Failure> {
    if keys <= TRANSACTION_KEYS_MAX {
        return Ok(());
    }
    let why = format!("the prefix and the folder have more than {TRANSACTION_KEYS_MAX} keys together");
    Err(too_large(ErrorCode::TooManyKeys, &why))
}

fn too_large(code: ErrorCode, why: &str) -> Failure {
    let message = format!(
        "{why}; an import of a folder is one transaction, so nothing has changed; import its subfolders one by one, each with \
         its own --prefix"
    );
    Failure::new(code.as_str(), message)
}
