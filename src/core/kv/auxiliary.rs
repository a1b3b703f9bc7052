//! The *auxiliary state*: all of the state except the current records. A snapshot stores it as a list of items. Pure.
//!
//! ```text
//! counters      | 1 | revisions between the first readable one and the history's oldest | greatest session id |
//! past version  | 2 | replaced at revision | at cluster time u32, in s | is indexed u8 |
//!                   | key | value | create revision | mod revision | version |
//! session       | 3 | id | order of its last use | numbers up to this one are forgotten |
//! result        | 4 | session id | number | fingerprint of the write | result, see `result` |
//! lease         | 5 | id | time to live, in ms | deadline in cluster time, in ms |
//! expiring key  | 6 | deadline in cluster time, in ms | key |      or      | 7 | id of the lease | key |
//!
//! from `ETCD_LEVEL` on:
//! past version with a lease   | 8 | as 2, with the id of the lease after `is indexed` |
//! extended lease              | 9 | as 5 |
//! compaction                  | 10 | revision |
//! URL of a member             | 11 | node | URL |
//! keys of the oldest revision | 12 | list of keys |                   not in the digest
//!
//! from `ACCESS_LEVEL` on:
//! a session or a lease with an owner ends with the id of that user
//! users, roles and quotas     | 13 to 17 |                            see `raftkv_auth`
//!
//! from `CHANGE_METADATA_LEVEL` on:
//! past version with a deadline             | 19 | as 2, with the deadline after `is indexed` |
//! change metadata, after the past versions | 20 | revision | date, in ms since 1970 | id of the author |
//!
//! from `KEY_LISTS_LEVEL` on:
//! staged part of a list   | 21 | caller | id of the list | cluster time, in ms | key | key | ... |
//!
//! from `LEAN_STORAGE_LEVEL` on, in place of the past versions:
//! extent of the history   | 22 | oldest revision | revision of the last replacement | total before u64 | total u64 |
//!                                                                                    adds the total to the digest; left out while that is 0
//! entry of its index      | 23 | revision | key |                                    not in the digest
//! block, after all other items, or in a file of its own   | 24 |                     see `history/block`
//!
//! from `MARKED_LEASES_LEVEL` on:
//! marked lease            | 26 | as 5 |
//!
//! from `WRITE_ORDER_LEVEL` on:
//! span of an order of writes, after the change metadata | 27 | revision | rank | start |      see `history/write_order`
//!
//! from `REDIS_ONLY_LEVEL` on:
//! only Redis's clients have written the keys | 28 |
//! ```
//!
//! `packing` describes numbers and bytes. The items come in this order, and each session is followed by its results. Each
//! item adds one hash to the digest. The counters are left out while both are 0. So an empty auxiliary state adds nothing, and
//! states of older versions keep their digest. A backup has only the leases, the expiring keys, the users, the roles
//! and the quotas. A backup from the commit of format 20 may also have the item about Redis's clients.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::RecordParts;
use raftkv_api::access::UserId;
use raftkv_api::packing::{Pack, Unpacker};
use raftkv_auth::Access;
use raftkv_base::{LeaseId, NodeId, Revision};

use super::digest::{self, Digest};
use super::expiry::tables::{ExpiryTrees, KeyExpiry, LeaseHead, LeaseState};
use super::history::block::{FrozenHistory, HistoryBlock};
use super::history::index_page::{IndexEntry, IndexPage, PageWriter};
use super::history::loader::HistoryExtent;
use super::history::lost_index::LostIndex;
use super::history::metadata::{AuthorId, ChangeMetadata, MetadataQueue};
use super::history::write_order::{Span, WriteOrders};
use super::history::{PastVersions, Replacement};
use super::key_lists::PackedPart;
use super::records::builder::BadRecord;
use super::result::CommandResult;
use super::sessions::{SessionHead, StoredSession};
use super::tree::Tree;

const COUNTERS: u8 = 1;
const VERSION: u8 = 2;
const SESSION: u8 = 3;
const RESULT: u8 = 4;
pub const LEASE: u8 = 5;
const KEY_WITH_DEADLINE: u8 = 6;
pub const KEY_WITH_LEASE: u8 = 7;
const VERSION_WITH_LEASE: u8 = 8;
const EXTENDED_LEASE: u8 = 9;
const COMPACTION: u8 = 10;
const URL: u8 = 11;
const OLDEST_KEYS: u8 = 12;
const VERSION_WITH_DEADLINE: u8 = 19;
const CHANGE_METADATA: u8 = 20;
pub(super) const STAGED_PART: u8 = 21;
const HISTORY_EXTENT: u8 = 22;
const INDEX_ENTRY: u8 = 23;
pub(super) const HISTORY_BLOCK: u8 = 24;
/// Occurs only within a block.
pub(super) const COMPRESSED_VERSION: u8 = 25;
const MARKED_LEASE: u8 = 26;
const WRITE_ORDER_SPAN: u8 = 27;
const REDIS_ONLY: u8 = 28;

pub(super) const REDIS_ONLY_ITEM: &[u8] = &[REDIS_ONLY];

/// A frozen auxiliary state.
#[derive(Debug, Default)]
pub(super) struct AuxiliaryState {
    pub counters: Counters,
    pub versions: PastVersions,
    /// `None`: each past version is an item.
    pub extent: Option<HistoryExtent>,
    /// These two fields hold the index of the versions before `versions`.
    pub lost_index: LostIndex,
    pub extracted_index: Vec<Arc<IndexPage>>,
    pub blocks: Option<FrozenHistory>,
    pub metadata: MetadataQueue,
    pub write_orders: WriteOrders,
    pub sessions: Tree<Arc<StoredSession>>,
    pub expiries: ExpiryTrees,
    pub lease_form: LeaseForm,
    /// The last items, packed.
    pub others: Vec<Bytes>,
    /// The digest without [`AuxiliaryState::renewals_digest`].
    pub digest: Digest,
}

/// How the items show the leases.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum LeaseForm {
    #[default]
    WithStates,
    /// See [`LeaseHead::for_backup`]. `time_ms` is the cluster time of the state.
    ForBackup { time_ms: u64 },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counters {
    pub trimmed: u64,
    pub last_session: u64,
}

/// The next item of an auxiliary state. The default is the first item.
#[derive(Clone, Debug, Default)]
pub struct AuxiliaryCursor {
    has_counters: bool,
    has_extent: bool,
    /// The pages of the index that are done, and how many entries of the next page are done.
    index_pages: usize,
    page_entries: usize,
    versions: usize,
    metadata_items: usize,
    spans: usize,
    /// The lowest id of the sessions that are left, and how many items of the first of them are done.
    session: u64,
    session_items: usize,
    /// The last lease and the last expiring key that are done.
    lease: u64,
    key: Vec<u8>,
    others: usize,
    versions_in_blocks: usize,
}

impl AuxiliaryState {
    /// See [`Frozen::extract_index`](crate::Frozen::extract_index).
    pub fn extract_index(&mut self, count: usize) -> bool {
        if self.extent.is_none() {
            return true;
        }
        let mut writer = PageWriter::default();
        self.versions
            .iter_from(0)
            .take(count)
            .filter_map(IndexEntry::from_version)
            .for_each(|entry| writer.push(entry));
        self.extracted_index.extend(writer.finish());
        self.versions.drop_front(count);
        self.versions.is_empty()
    }

    /// The change of the digest by the new deadlines that a backup gives to marked leases. For a backup, it visits all leases.
    pub fn renewals_digest(&self) -> Digest {
        let LeaseForm::ForBackup { time_ms } = self.lease_form else { return Digest::default() };
        let marked = self.expiries.leases.iter_from(Bound::Unbounded).filter(|lease| lease.head.is_marked());
        let changes = marked.map(|lease| lease_digest(lease.head.for_backup(time_ms)).minus(lease_digest(lease.head)));
        changes.fold(Digest::default(), Digest::plus)
    }

    /// Offers the items from `cursor` on to `take`. Returns `None` when `take` declines an item.
    pub fn offer(&self, cursor: &mut AuxiliaryCursor, mut take: impl FnMut(&[u8]) -> bool) -> Option<()> {
        let mut offer = |item: &[u8]| take(item).then_some(());
        if let Some(item) = self.counters.item().filter(|_| !cursor.has_counters) {
            offer(item.bytes())?;
            cursor.has_counters = true;
        }
        match self.extent {
            Some(extent) => self.offer_index(extent, cursor, &mut offer)?,
            None => self.offer_versions(cursor, &mut offer)?,
        }
        for metadata in self.metadata.iter_from(cursor.metadata_items) {
            offer(metadata_item(metadata).bytes())?;
            cursor.metadata_items += 1;
        }
        for (revision, span) in self.write_orders.iter_from(cursor.spans) {
            offer(&span_item(revision, span))?;
            cursor.spans += 1;
        }
        for session in self.sessions.iter_from(Bound::Included(&cursor.session.to_be_bytes())) {
            let head = session_item(session.head);
            let items = [head.bytes()].into_iter().chain(session.results.iter().map(|result| &*result.item));
            for item in items.skip(cursor.session_items) {
                offer(item)?;
                cursor.session_items += 1;
            }
            (cursor.session, cursor.session_items) = (session.head.id + 1, 0);
        }
        for lease in self.expiries.leases.iter_from(Bound::Excluded(&cursor.lease.to_be_bytes())) {
            let head = match self.lease_form {
                LeaseForm::WithStates => lease.head,
                LeaseForm::ForBackup { time_ms } => lease.head.for_backup(time_ms),
            };
            offer(lease_item(lease_tag(head.state), head).bytes())?;
            cursor.lease = lease.head.id.0;
        }
        for expiring in self.expiries.keys.iter_from(Bound::Excluded(&cursor.key)) {
            with_expiring_item(expiring.expiry, &expiring.key, &mut offer)?;
            expiring.key[..].clone_into(&mut cursor.key);
        }
        for item in &self.others[cursor.others..] {
            offer(item)?;
            cursor.others += 1;
        }
        while let Some((block, span)) = self.blocks.as_ref().and_then(|all| all.block_at(cursor.versions_in_blocks)) {
            offer(&block)?;
            cursor.versions_in_blocks += span.versions;
        }
        Some(())
    }

    fn offer_versions(&self, cursor: &mut AuxiliaryCursor, offer: &mut dyn FnMut(&[u8]) -> Option<()>) -> Option<()> {
        let mut item = Vec::new();
        for version in self.versions.iter_from(cursor.versions) {
            // No version is compressed at these levels.
            pack_version(version.replacement(), version.record().stored_parts(), &mut item);
            offer(&item)?;
            cursor.versions += 1;
        }
        Some(())
    }

    fn index_page(&self, position: usize) -> Option<&Arc<IndexPage>> {
        match position.checked_sub(self.lost_index.page_count()) {
            Some(extracted) => self.extracted_index.get(extracted),
            None => self.lost_index.page(position),
        }
    }

    /// `apply` asks the index when a key was deleted, so the index must survive the loss of blocks.
    fn offer_index(
        &self,
        extent: HistoryExtent,
        cursor: &mut AuxiliaryCursor,
        offer: &mut dyn FnMut(&[u8]) -> Option<()>,
    ) -> Option<()> {
        if !cursor.has_extent && extent.total != Digest::default() {
            let mut item = ShortItem::new(HISTORY_EXTENT, &[extent.oldest.0, extent.last_replacement.0]);
            offer(item.raw(&extent.total_before.to_bytes()).raw(&extent.total.to_bytes()).bytes())?;
            cursor.has_extent = true;
        }
        let mut item = Vec::new();
        let mut offer_entry = |revision: Revision, key: &[u8]| {
            item.clear();
            offer(item.tag(INDEX_ENTRY).number(revision.0).sized(key))
        };
        while let Some(page) = self.index_page(cursor.index_pages) {
            let mut reader = page.reader();
            for _ in 0..cursor.page_entries {
                reader.next_entry();
            }
            while let Some(entry) = reader.next_entry() {
                offer_entry(entry.revision, entry.key)?;
                cursor.page_entries += 1;
            }
            cursor.index_pages += 1;
            cursor.page_entries = 0;
        }
        for version in self.versions.iter_from(cursor.versions) {
            if version.replacement().is_indexed {
                offer_entry(version.replacement().revision, version.record().key())?;
            }
            cursor.versions += 1;
        }
        Some(())
    }
}

/// An item of at most `BYTES`, which needs no allocation.
struct ShortItem<const BYTES: usize = 40>([u8; BYTES], usize);

impl ShortItem {
    fn new(tag: u8, numbers: &[u64]) -> ShortItem {
        let mut item = ShortItem::empty();
        numbers.iter().copied().fold(item.tag(tag), Pack::number);
        item
    }

    fn owned_by(mut self, owner: UserId) -> ShortItem {
        if owner != UserId::NOBODY {
            self.number(owner.0);
        }
        self
    }
}

fn unpack_owner(from: &mut Unpacker<'_>) -> Option<UserId> {
    if from.0.is_empty() { Some(UserId::NOBODY) } else { from.number().filter(|id| *id != 0).map(UserId) }
}

impl<const BYTES: usize> ShortItem<BYTES> {
    fn empty() -> Self {
        ShortItem([0; BYTES], 0)
    }

    fn bytes(&self) -> &[u8] {
        &self.0[..self.1]
    }
}

impl<const BYTES: usize> Pack for ShortItem<BYTES> {
    #[inline(always)]
    fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0[self.1..][..bytes.len()].copy_from_slice(bytes);
        self.1 += bytes.len();
        self
    }
}

impl Counters {
    fn item(self) -> Option<ShortItem> {
        (self != Counters::default()).then(|| ShortItem::new(COUNTERS, &[self.trimmed, self.last_session]))
    }

    pub fn digest(self) -> Digest {
        self.item().map(|item| item_digest(item.bytes())).unwrap_or_default()
    }
}

#[inline]
fn version_head(replacement: Replacement) -> ShortItem {
    let (tag, expiry) = match replacement.expiry() {
        None => (VERSION, None),
        Some(KeyExpiry::Lease(id)) => (VERSION_WITH_LEASE, Some(id.0)),
        Some(KeyExpiry::DeadlineMs(deadline_ms)) => (VERSION_WITH_DEADLINE, Some(deadline_ms)),
    };
    let mut head = ShortItem::new(tag, &[replacement.revision.0]);
    head.raw(&replacement.time_s.to_be_bytes()).tag(replacement.is_indexed.into());
    if let Some(expiry) = expiry {
        head.number(expiry);
    }
    head
}

/// Replaces the content of `item`.
#[inline]
pub(super) fn pack_version(replacement: Replacement, parts: RecordParts<'_>, item: &mut Vec<u8>) {
    item.clear();
    item.raw(version_head(replacement).bytes()).sized(parts.key).sized(parts.value);
    item.number(parts.create_revision.0).number(parts.mod_revision.0).number(parts.version);
}

#[inline]
pub(super) fn unpack_version(item: &[u8]) -> Option<(Replacement, RecordParts<'_>)> {
    let mut from = Unpacker(item);
    let tag = from.tag()?;
    let (revision, time_s) = (Revision(from.number()?), u32::from_be_bytes(from.array()?));
    let is_indexed = from.flag()?;
    let expiry = match tag {
        VERSION => None,
        VERSION_WITH_LEASE => Some(KeyExpiry::Lease(LeaseId(from.number().filter(|id| *id != 0)?))),
        VERSION_WITH_DEADLINE => Some(KeyExpiry::DeadlineMs(from.number()?)),
        _ => return None,
    };
    let replacement = Replacement::new(revision, time_s, is_indexed, expiry);
    let (key, value) = (from.sized()?, from.sized()?);
    let (create_revision, mod_revision) = (Revision(from.number()?), Revision(from.number()?));
    let version = from.number()?;
    from.end((replacement, RecordParts { key, value, create_revision, mod_revision, version }))
}

#[inline]
fn metadata_item(ChangeMetadata { from, date_ms, author }: ChangeMetadata) -> ShortItem {
    ShortItem::new(CHANGE_METADATA, &[from.0, date_ms, author.0])
}

#[inline]
pub(super) fn metadata_digest(metadata: ChangeMetadata) -> Digest {
    item_digest(metadata_item(metadata).bytes())
}

pub(super) fn span_item(revision: Revision, span: &Span) -> Vec<u8> {
    let mut item = Vec::new();
    item.tag(WRITE_ORDER_SPAN).number(revision.0).number(span.rank).sized(&span.start);
    item
}

pub(super) fn compaction_item(revision: Revision) -> Vec<u8> {
    ShortItem::new(COMPACTION, &[revision.0]).bytes().to_vec()
}

pub(super) fn url_item(node: NodeId, url: &[u8]) -> Vec<u8> {
    let mut item = Vec::new();
    item.tag(URL).number(node.get().into()).sized(url);
    item
}

pub(super) fn oldest_keys_item(keys: &[Box<[u8]>]) -> Vec<u8> {
    let mut item = Vec::new();
    item.tag(OLDEST_KEYS).list(keys, |item, key| item.sized(key));
    item
}

fn session_item(head: SessionHead) -> ShortItem {
    ShortItem::new(SESSION, &[head.id, head.used, head.forgotten]).owned_by(head.owner)
}

fn lease_tag(state: LeaseState) -> u8 {
    match state {
        LeaseState::Plain => LEASE,
        LeaseState::Extended => EXTENDED_LEASE,
        LeaseState::Marked => MARKED_LEASE,
    }
}

fn unpack_lease(state: LeaseState, from: &mut Unpacker<'_>) -> Option<LeaseHead> {
    Some(LeaseHead {
        id: LeaseId(from.number()?),
        ttl_ms: from.number()?,
        deadline_ms: from.number()?,
        state,
        owner: unpack_owner(from)?,
    })
}

fn lease_item(tag: u8, head: LeaseHead) -> ShortItem {
    ShortItem::new(tag, &[head.id.0, head.ttl_ms, head.deadline_ms]).owned_by(head.owner)
}

/// Calls `take` with the item. Most keys need no allocation.
pub(super) fn with_expiring_item<T>(expiry: KeyExpiry, key: &[u8], take: impl FnOnce(&[u8]) -> T) -> T {
    const KEY_BYTES_ON_STACK: usize = 96;
    fn pack<P: Pack>(mut item: P, expiry: KeyExpiry, key: &[u8]) -> P {
        match expiry {
            KeyExpiry::DeadlineMs(deadline_ms) => item.tag(KEY_WITH_DEADLINE).number(deadline_ms).sized(key),
            KeyExpiry::Lease(id) => item.tag(KEY_WITH_LEASE).number(id.0).sized(key),
        };
        item
    }
    if key.len() <= KEY_BYTES_ON_STACK {
        take(pack(ShortItem::<{ 16 + KEY_BYTES_ON_STACK }>::empty(), expiry, key).bytes())
    } else {
        take(&pack(Vec::with_capacity(16 + key.len()), expiry, key))
    }
}

pub(super) fn pack_result_item(session: u64, number: u64, write: u64, result: &CommandResult, item: &mut Vec<u8>) {
    item.reserve(64 + result.read_bytes());
    result.pack(item.tag(RESULT).number(session).number(number).number(write));
}

/// Uses the `hash` of the record, which the store has computed anyway.
pub(super) fn version_digest(replacement: Replacement, hash: u64) -> Digest {
    Digest::from_content(version_head(replacement).bytes(), hash)
}

pub(super) fn session_digest(head: SessionHead) -> Digest {
    item_digest(session_item(head).bytes())
}

pub(super) fn lease_digest(head: LeaseHead) -> Digest {
    item_digest(lease_item(LEASE, head).bytes())
}

/// The digest that an extended or marked lease adds to [`lease_digest`].
pub(super) fn lease_state_digest(head: LeaseHead) -> Digest {
    if head.state == LeaseState::Plain {
        Digest::default()
    } else {
        item_digest(lease_item(lease_tag(head.state), head).bytes())
    }
}

pub(super) fn expiring_digest(expiry: KeyExpiry, key: &[u8]) -> Digest {
    with_expiring_item(expiry, key, item_digest)
}

/// For all items except past versions.
pub(super) fn item_digest(item: &[u8]) -> Digest {
    Digest::from_content(item, 0)
}

pub(super) enum AuxiliaryItem<'a> {
    Counters(Counters),
    Version(Replacement, RecordParts<'a>),
    Extent(HistoryExtent),
    IndexEntry(Revision, &'a [u8]),
    Block(HistoryBlock<'a>),
    ChangeMetadata(ChangeMetadata),
    Span(Revision, Span),
    Session(SessionHead),
    /// `write` is the fingerprint of the write.
    Result {
        session: u64,
        number: u64,
        write: u64,
        result: CommandResult,
    },
    Lease(LeaseHead),
    Expiring(KeyExpiry, &'a [u8]),
    Compaction(Revision),
    Url(NodeId, &'a [u8]),
    OldestKeys(Vec<Box<[u8]>>),
    Staged(PackedPart),
    RedisOnly,
    /// [`Access::restore`] reads it.
    Access,
}

impl AuxiliaryItem<'_> {
    pub fn unpack(item: &[u8]) -> Option<AuxiliaryItem<'_>> {
        let mut from = Unpacker(item);
        let item = match from.tag()? {
            COUNTERS => AuxiliaryItem::Counters(Counters { trimmed: from.number()?, last_session: from.number()? }),
            VERSION | VERSION_WITH_LEASE | VERSION_WITH_DEADLINE => {
                return unpack_version(item).map(|(replacement, parts)| AuxiliaryItem::Version(replacement, parts));
            }
            HISTORY_EXTENT => AuxiliaryItem::Extent(HistoryExtent {
                oldest: from.revision()?,
                last_replacement: from.revision()?,
                total_before: Digest::from_bytes(from.array()?),
                total: Digest::from_bytes(from.array()?),
            }),
            INDEX_ENTRY => AuxiliaryItem::IndexEntry(from.revision()?, from.sized()?),
            HISTORY_BLOCK => return HistoryBlock::unpack(item).map(AuxiliaryItem::Block),
            CHANGE_METADATA => AuxiliaryItem::ChangeMetadata(ChangeMetadata {
                from: from.revision()?,
                date_ms: from.number()?,
                author: AuthorId(from.number()?),
            }),
            WRITE_ORDER_SPAN => {
                AuxiliaryItem::Span(from.revision()?, Span { rank: from.number()?, start: from.sized()?.into() })
            }
            SESSION => AuxiliaryItem::Session(SessionHead {
                id: from.number()?,
                used: from.number()?,
                forgotten: from.number()?,
                owner: unpack_owner(&mut from)?,
            }),
            RESULT => {
                let (session, number, write) = (from.number()?, from.number()?, from.number()?);
                return Some(AuxiliaryItem::Result { session, number, write, result: CommandResult::unpack(from.0)? });
            }
            LEASE => AuxiliaryItem::Lease(unpack_lease(LeaseState::Plain, &mut from)?),
            EXTENDED_LEASE => AuxiliaryItem::Lease(unpack_lease(LeaseState::Extended, &mut from)?),
            MARKED_LEASE => AuxiliaryItem::Lease(unpack_lease(LeaseState::Marked, &mut from)?),
            KEY_WITH_DEADLINE => AuxiliaryItem::Expiring(KeyExpiry::DeadlineMs(from.number()?), from.sized()?),
            KEY_WITH_LEASE => AuxiliaryItem::Expiring(KeyExpiry::Lease(LeaseId(from.number()?)), from.sized()?),
            COMPACTION => AuxiliaryItem::Compaction(from.revision()?),
            URL => AuxiliaryItem::Url(NodeId::new(from.number()?.try_into().ok()?)?, from.sized()?),
            OLDEST_KEYS => AuxiliaryItem::OldestKeys(from.list(item.len(), |from| from.sized().map(Box::from))?),
            REDIS_ONLY => AuxiliaryItem::RedisOnly,
            STAGED_PART => return PackedPart::unpack(item).map(AuxiliaryItem::Staged),
            _ => return Access::has_tag_of(item).then_some(AuxiliaryItem::Access),
        };
        from.end(item)
    }
}

impl Digest {
    /// Adds an item of a backup's auxiliary state.
    pub fn add_backup_item(&mut self, item: &[u8]) -> Result<(), BadRecord> {
        match item.first() {
            Some(&(LEASE | KEY_WITH_DEADLINE | KEY_WITH_LEASE | REDIS_ONLY)) => self.add_item(item),
            _ if Access::has_backup_tag_of(item) => self.add_item(item),
            _ => Err(BadRecord::Auxiliary),
        }
    }

    /// Adds an item of a snapshot's auxiliary state.
    pub fn add_item(&mut self, item: &[u8]) -> Result<(), BadRecord> {
        *self = self.plus(match AuxiliaryItem::unpack(item).ok_or(BadRecord::Auxiliary)? {
            AuxiliaryItem::Version(replacement, record) => version_digest(replacement, digest::hash(record)),
            AuxiliaryItem::Lease(head) => lease_digest(head).plus(lease_state_digest(head)),
            AuxiliaryItem::Extent(extent) => extent.total,
            AuxiliaryItem::OldestKeys(_) | AuxiliaryItem::IndexEntry(..) | AuxiliaryItem::Block(_) => Digest::default(),
            _ => item_digest(item),
        });
        Ok(())
    }
}
