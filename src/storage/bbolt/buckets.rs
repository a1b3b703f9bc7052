//! Fills the buckets of a snapshot, one pair at a time.
//!
//! The file has no members, no applied index, no term and no version of the storage or the cluster. `snapshot restore` and etcd
//! add these fields in their own formats. An older etcd would refuse those of a newer one.

use std::collections::BTreeMap;
use std::{io, mem};

use bytes::Bytes;
use prost::Message;
use raftkv_api::RecordParts;
use raftkv_api::packing::Pack;
use raftkv_base::{LeaseId, Revision};

use crate::extension::{self, HEAD_KEY, ITEMS_PREFIX, SEAL_KEY, Seal, VERSION_KEY};
use crate::leases::EtcdLeases;
use crate::order::{RunMerge, SortedRuns};
use crate::schema::mvccpb::KeyValue;
use crate::schema::{
    AUTH_ENABLED_KEY, AUTH_REVISION_KEY, FINISHED_COMPACTION_KEY, FIRST_REVISION, SCHEDULED_COMPACTION_KEY, bucket,
    encode_revision,
};
use crate::source::SnapshotSource;
use crate::tree::{BucketTree, FileLayout, PageSink};
use crate::users::EtcdUsers;

/// Some tools of etcd fail without these buckets.
const EMPTY_BUCKETS: [&str; 4] = [bucket::ALARM, bucket::CLUSTER, bucket::MEMBERS, bucket::REMOVED_MEMBERS];
/// A value of the bucket `raftkv` takes no further item at this size.
const ITEMS_BYTES: usize = 32 * 1024;
/// The work for a pair, apart from its bytes, in the unit of one encoded byte.
const PAIR_COST: usize = 128;
/// The first byte of [`KeyValue::value`] in protobuf: field 5, with a length.
const VALUE_TAG: u8 = 5 << 3 | 2;

/// The state and its translation.
pub struct BucketInput<S> {
    pub source: S,
    pub revision: Revision,
    /// The head and the first chunk of the state's image.
    pub head: Vec<u8>,
    pub runs: SortedRuns,
    pub leases: EtcdLeases,
    pub users: EtcdUsers,
}

/// The keys come before the leases, because they add substitutes. The seal fixes the order of the later buckets.
#[derive(Clone, Copy)]
enum OpenBucket {
    Keys,
    Leases { after: LeaseId },
    Roles,
    Users,
    Extension { values: u64 },
}

/// One pass over all buckets.
pub struct BucketPass<S: SnapshotSource> {
    pub sink: PageSink,
    bucket: OpenBucket,
    tree: BucketTree,
    /// The root page of each finished bucket.
    roots: BTreeMap<&'static str, u64>,
    seal: Seal,
    merge: RunMerge,
    /// The revision of the last record, and the record's number in that revision.
    last_change: (Revision, u64),
    /// The last role or user.
    last_name: String,
    items: S::ItemCursor,
    /// The work of the current step: see [`PAIR_COST`].
    cost: usize,
    /// `None`: some pages are still missing.
    layout: Option<FileLayout>,
}

impl<S: SnapshotSource> BucketPass<S> {
    pub fn begin(input: &BucketInput<S>, sink: PageSink) -> BucketPass<S> {
        let mut pass = BucketPass {
            sink,
            bucket: OpenBucket::Keys,
            tree: BucketTree::default(),
            roots: BTreeMap::new(),
            seal: Seal::default(),
            merge: input.runs.merge(),
            last_change: (Revision::ZERO, 0),
            last_name: String::new(),
            items: S::ItemCursor::default(),
            cost: 0,
            layout: None,
        };
        EMPTY_BUCKETS.into_iter().for_each(|name| pass.finish_bucket(name));
        if input.revision > FIRST_REVISION {
            pass.add(FINISHED_COMPACTION_KEY.as_bytes(), &encode_revision(input.revision, 0));
            pass.add(SCHEDULED_COMPACTION_KEY.as_bytes(), &encode_revision(input.revision, 0));
        }
        pass.finish_bucket(bucket::META);
        pass.add_sealed(bucket::AUTH, AUTH_ENABLED_KEY.as_bytes(), &[input.users.is_enabled().into()]);
        pass.add_sealed(bucket::AUTH, AUTH_REVISION_KEY.as_bytes(), &input.users.revision().to_be_bytes());
        pass.finish_bucket(bucket::AUTH);
        pass
    }

    /// Adds pairs until their cost or the pending output reaches `budget`. Returns the layout after the last page.
    pub fn step(&mut self, input: &mut BucketInput<S>, budget: usize) -> io::Result<Option<FileLayout>> {
        self.cost = 0;
        while self.layout.is_none() && self.cost < budget && self.sink.pending_bytes() < budget {
            self.cost += PAIR_COST;
            match self.bucket {
                OpenBucket::Keys => self.next_key(input)?,
                OpenBucket::Leases { after } => self.next_lease(input, after),
                OpenBucket::Roles => self.next_role(input),
                OpenBucket::Users => self.next_user(input),
                OpenBucket::Extension { values } => self.next_items(input, values)?,
            }
        }
        Ok(self.layout)
    }

    fn next_key(&mut self, input: &mut BucketInput<S>) -> io::Result<()> {
        if let Some(rank) = self.merge.next_rank(&input.runs, &mut input.source)? {
            let (record, expiry) = input.source.record(rank)?;
            self.add_record(record, expiry.map(|expiry| input.leases.assign(expiry)));
            return Ok(());
        }
        // `snapshot status` and `--bump-revision` take the revision from the last change, and ignore the marks of compaction.
        // This change deletes the empty key, which no client can read or watch.
        if input.revision > self.last_change.0.max(FIRST_REVISION) {
            self.add(&[&encode_revision(input.revision, 0)[..], b"t"].concat(), b"");
        }
        self.finish_bucket(bucket::KEY);
        self.bucket = OpenBucket::Leases { after: LeaseId(0) };
        Ok(())
    }

    /// Encodes the fields around the value, so that a pass that only counts never copies a value.
    fn add_record(&mut self, record: RecordParts<'_>, lease: Option<LeaseId>) {
        let first_fields = KeyValue {
            key: Bytes::copy_from_slice(record.key),
            create_revision: record.create_revision.0.cast_signed(),
            mod_revision: record.mod_revision.0.cast_signed(),
            version: record.version.cast_signed(),
            ..KeyValue::default()
        };
        let mut before = first_fields.encode_to_vec();
        if !record.value.is_empty() {
            before.push(VALUE_TAG);
            prost::encode_length_delimiter(record.value.len(), &mut before).expect("a vector grows");
        }
        let after = KeyValue { lease: lease.map_or(0, |id| id.0.cast_signed()), ..KeyValue::default() }.encode_to_vec();
        let number = if self.last_change.0 == record.mod_revision { self.last_change.1 + 1 } else { 0 };
        self.last_change = (record.mod_revision, number);
        self.tree.add(&encode_revision(record.mod_revision, number), &[&before, record.value, &after], &mut self.sink);
    }

    fn next_lease(&mut self, input: &BucketInput<S>, after: LeaseId) {
        if let Some(lease) = input.leases.after(after) {
            self.add_sealed(bucket::LEASE, &lease.id.to_be_bytes(), &lease.encode_to_vec());
            self.bucket = OpenBucket::Leases { after: LeaseId(lease.id) };
        } else {
            self.finish_bucket(bucket::LEASE);
            self.bucket = OpenBucket::Roles;
        }
    }

    fn next_role(&mut self, input: &BucketInput<S>) {
        if let Some((name, role)) = input.users.role_after(&self.last_name) {
            self.cost += PAIR_COST * input.users.examined_rules(name);
            self.add_sealed(bucket::ROLES, name.as_bytes(), &role.encode_to_vec());
            name.clone_into(&mut self.last_name);
        } else {
            self.finish_bucket(bucket::ROLES);
            self.last_name.clear();
            self.bucket = OpenBucket::Users;
        }
    }

    fn next_user(&mut self, input: &BucketInput<S>) {
        if let Some((name, user)) = input.users.user_after(&self.last_name) {
            self.add_sealed(bucket::USERS, name.as_bytes(), &user.encode_to_vec());
            name.clone_into(&mut self.last_name);
        } else {
            self.finish_bucket(bucket::USERS);
            self.add(HEAD_KEY.as_bytes(), &input.head);
            self.bucket = OpenBucket::Extension { values: 0 };
        }
    }

    fn next_items(&mut self, input: &mut BucketInput<S>, values: u64) -> io::Result<()> {
        let mut value = Vec::new();
        input.source.items(&mut self.items, |item| {
            let has_capacity = value.len() < ITEMS_BYTES;
            if has_capacity {
                value.sized(item);
            }
            has_capacity
        })?;
        if value.is_empty() {
            self.add(SEAL_KEY.as_bytes(), &self.seal.hash());
            self.add(VERSION_KEY.as_bytes(), &extension::VERSION.to_be_bytes());
            self.finish_bucket(extension::BUCKET);
            self.layout = Some(self.sink.add_root(mem::take(&mut self.roots)));
        } else {
            self.add(&[ITEMS_PREFIX.as_bytes(), &values.to_be_bytes()].concat(), &value);
            self.bucket = OpenBucket::Extension { values: values + 1 };
        }
        Ok(())
    }

    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.cost += value.len();
        self.tree.add(key, &[value], &mut self.sink);
    }

    fn add_sealed(&mut self, bucket: &str, key: &[u8], value: &[u8]) {
        self.seal.add(bucket, key, value);
        self.add(key, value);
    }

    fn finish_bucket(&mut self, name: &'static str) {
        self.roots.insert(name, mem::take(&mut self.tree).finish(&mut self.sink));
    }
}
