//! Conversions of databases from `writer`. `tests/interfaces` has those of a real etcd.

mod round_trip;
mod users;
mod writer;

use raftkv_base::Random;
use raftkv_base::limits::{KEY_BYTES_MAX, LEASES_MAX, VALUE_BYTES_MAX};
use raftkv_bbolt::DEPTH_MAX;
use raftkv_kv::Store;
use writer::{BoltFile, Etcd, PAGE_BYTES, branch, bucket, leaf, revision_key, seal_meta};

use super::*;
use crate::image::ImageReader;

#[derive(Default)]
struct InMemory {
    files: usize,
    is_interrupted: bool,
}

impl Workspace for InMemory {
    type File = Cursor<Vec<u8>>;

    fn temporary_file(&mut self) -> io::Result<Self::File> {
        self.files += 1;
        Ok(Cursor::default())
    }

    fn on_progress(&mut self, _: u64) -> io::Result<()> {
        if self.is_interrupted { Err(io::Error::other("interrupted")) } else { Ok(()) }
    }
}

type Converted = EtcdImage<Cursor<Vec<u8>>>;

fn head() -> ImageHead {
    ImageHead { taken_ms: 7, cluster_name: "test".to_string() }
}

fn converted(file: &[u8]) -> Result<Converted, ImageError> {
    convert_etcd(Cursor::new(file), file.len() as u64, &head(), &mut InMemory::default())
}

/// Checks the image as a restore does, and loads it as a node does. Also returns the warnings.
fn load(mut converted: Converted) -> (Store, String) {
    let mut image = Vec::new();
    converted.source.read_to_end(&mut image).unwrap();
    assert_eq!(image.len() as u64, converted.bytes);
    let store = ImageReader::open(&image[..]).unwrap().load(|_| Ok(())).unwrap();
    let ImageContent { revision, keys, data_bytes, has_authentication, .. } = converted.content;
    let view = store.view();
    assert_eq!((revision, keys, data_bytes), (view.revision(), view.len() as u64, view.bytes()));
    assert_eq!(has_authentication, view.access().mode() == AccessMode::On);
    (store, converted.warnings.join("\n"))
}

fn restored(etcd: &Etcd) -> (Store, String) {
    load(converted(&etcd.file()).unwrap())
}

#[track_caller]
fn assert_refused(file: &[u8], cause: &str) {
    let said = converted(file).err().expect("the file was accepted").to_string();
    assert!(said.contains(cause), "{cause:?} is missing: {said}");
}

/// The value, the create revision, the mod revision and the version.
fn found(store: &Store, key: &[u8]) -> Option<(Vec<u8>, u64, u64, u64)> {
    let record = store.view().get(key)?;
    Some((record.value().to_vec(), record.create_revision().0, record.mod_revision().0, record.version()))
}

#[test]
fn a_new_etcd_has_no_keys_and_revision_1() {
    let (store, warnings) = restored(&Etcd::new());
    assert_eq!((store.view().len(), store.view().revision(), &warnings[..]), (0, Revision(1), ""));
}

#[test]
fn any_bucket_can_be_read_and_a_missing_bucket_is_empty() {
    let mut etcd = Etcd::new();
    (1..=20).for_each(|id| etcd.set("members", &[id], &[id; 50]));
    let file = etcd.file();
    let mut database = EtcdDatabase::open(Cursor::new(&file), file.len() as u64).unwrap();
    assert_eq!(database.read_bucket("members").unwrap(), etcd.buckets["members"]);
    assert!(database.read_bucket("alarm").unwrap().is_empty());
}

#[test]
fn an_inline_bucket_is_read() {
    let mut etcd = Etcd::new();
    etcd.put(b"a", b"1", 0);
    assert_eq!(etcd.file().len(), 4 * PAGE_BYTES, "the bucket has a page of its own");
    assert_eq!(found(&restored(&etcd).0, b"a"), Some((b"1".to_vec(), 2, 2, 1)));
}

#[test]
fn the_newest_change_of_each_key_counts_with_any_number_of_runs() {
    let (mut etcd, mut random) = (Etcd::new(), Random::new(1));
    let mut expected = BTreeMap::new();
    for _ in 0..3000 {
        let key = format!("key {}", random.below(500)).into_bytes();
        if random.below(4) == 0 {
            etcd.delete(&key);
            expected.remove(&key);
            continue;
        }
        let value = vec![random.next() as u8; random.below(4 * PAGE_BYTES as u64) as usize];
        etcd.put(&key, &value, 0);
        let (created, version) = expected.get(&key).map_or((etcd.revision, 0), |(_, at, _, version)| (*at, *version));
        expected.insert(key, (value, created, etcd.revision, version + 1));
    }
    let file = etcd.file();
    for (sort_bytes, files) in [(SORT_BYTES_MAX, 3..4), (20_000, 17..40), (500, 300..3000)] {
        let mut database = EtcdDatabase::open(Cursor::new(&file), file.len() as u64).unwrap();
        let mut workspace = InMemory::default();
        let (store, _) = load(convert(&mut database, &head(), Sorter::new(sort_bytes), &mut workspace).unwrap());
        assert!(files.contains(&workspace.files), "{} files", workspace.files);
        assert_eq!((store.view().len(), store.view().revision()), (expected.len(), Revision(3001)));
        for (key, record) in &expected {
            assert_eq!(found(&store, key).as_ref(), Some(record), "{sort_bytes} bytes, {}", shown(key));
        }
    }
}

#[test]
fn a_compaction_or_a_bump_raises_the_revision() {
    let (mark, bump) = (revision_key(90), Vec::new());
    let entries: [(&str, &[u8], &[u8]); 3] =
        [("meta", b"scheduledCompactRev", &mark), ("meta", b"finishedCompactRev", &mark), ("key", &mark, &bump)];
    for (bucket, key, value) in entries {
        let mut etcd = Etcd::new();
        etcd.put(b"a", b"1", 0);
        etcd.set(bucket, key, value);
        let (store, _) = restored(&etcd);
        assert_eq!((store.view().len(), store.view().revision()), (1, Revision(90)));
    }
}

#[test]
fn the_changes_of_the_last_revision_are_known_unless_it_is_compacted_or_too_large() {
    let last_changes = |etcd: &Etcd| converted(&etcd.file()).unwrap().content.last_changes;
    let mut etcd = Etcd::new();
    etcd.put(b"a", b"1", 0);
    etcd.put(b"b", b"1", 0);
    etcd.set("meta", b"finishedCompactRev", &revision_key(2));
    // The same revision also deletes `a`.
    let second_change = [&revision_key(3)[..16], b"\x01t"].concat();
    etcd.set("key", &second_change, b"\x0a\x01a");
    assert_eq!(last_changes(&etcd), Some([b"a", b"b"].map(|key| key[..].into()).into()));
    etcd.set("meta", b"scheduledCompactRev", &revision_key(3));
    assert_eq!(last_changes(&etcd), None);
    etcd.delete(&vec![b'k'; LAST_CHANGES_BYTES_MAX]);
    assert_eq!(last_changes(&etcd), None);
}

#[test]
fn leases_keep_their_ids_their_keys_and_their_time() {
    let (mut etcd, negative) = (Etcd::new(), (-5_i64).cast_unsigned());
    etcd.grant(7, 60, 0);
    etcd.grant(negative, 600, 20);
    etcd.grant(8, 9_000_000_000, 0);
    for (key, lease) in [("a", 7), ("b", 7), ("b", 0), ("c", 7), ("c", negative), ("d", 7), ("orphan", 9)] {
        etcd.put(key.as_bytes(), b"", lease);
    }
    etcd.delete(b"d");
    let (store, warnings) = restored(&etcd);
    let left = |key: &str| {
        let left = store.view().key_time_left(key.as_bytes(), 0)?;
        Some((left.lease?.0, left.time.as_secs_f64().round() as u64, left.keys))
    };
    assert_eq!(["a", "b", "c", "orphan"].map(left), [Some((7, 60, 1)), None, Some((negative, 20, 1)), None]);
    assert!(found(&store, b"orphan").is_some());
    assert!(store.view().lease_time_left(LeaseId(8), 0).unwrap().time <= TTL_MAX);
    assert!(warnings.contains("1 lease gets a TTL of 315360000 s"), "{warnings}");
    assert!(
        warnings.contains("1 key names a lease that etcd no longer had") && warnings.contains("is 0000000000000009")
    );
}

#[test]
fn many_leases_need_their_feature_level() {
    let mut etcd = Etcd::new();
    (1..=LEASES_MAX as u64 + 1).for_each(|id| etcd.grant(id, 60, 0));
    let image = converted(&etcd.file()).unwrap();
    assert_eq!(image.leases, LEASES_MAX as u64 + 1);
    assert_eq!(ImageReader::open(image.source).unwrap().about().level, MANY_LEASES_LEVEL);
}

#[test]
fn only_current_keys_must_keep_the_limits() {
    let mut etcd = Etcd::new();
    etcd.put(&[b'k'; KEY_BYTES_MAX], &vec![1; VALUE_BYTES_MAX], 0);
    etcd.put(b"large", &vec![2; VALUE_BYTES_MAX + 1], 0);
    assert_refused(&etcd.file(), &format!("\"large\" does not fit into raftkv: a value has {}", VALUE_BYTES_MAX + 1));
    etcd.put(b"large", b"small", 0);
    etcd.put(&[b'k'; KEY_BYTES_MAX + 1], b"", 0);
    etcd.put(&vec![b'k'; 100_000], b"", 0);
    etcd.delete(&vec![b'k'; 100_000]);
    assert_refused(&etcd.file(), &format!("kkk...\" does not fit into raftkv: a key has {}", KEY_BYTES_MAX + 1));
    etcd.delete(&[b'k'; KEY_BYTES_MAX + 1]);
    assert_eq!(restored(&etcd).0.view().len(), 2);
}

/// Pages 2 and 3 are the leaves of the history, and page 4 is their branch.
fn small_file() -> Vec<u8> {
    let mut etcd = Etcd::new();
    etcd.grant(7, 60, 0);
    (0..8).for_each(|key| etcd.put(&[b'a' + key], b"value", 7));
    etcd.file()
}

#[test]
fn a_cut_file_is_refused() {
    let file = small_file();
    (0..file.len()).for_each(|length| assert_refused(&file[..length], "it ends early"));
    assert_refused(&[&file[..], &[0; 31]].concat(), "neither a whole page nor a whole SHA-256");
    assert!(converted(&[&file[..], &[0; PAGE_BYTES]].concat()).is_ok(), "bbolt grows its file in advance");
}

#[test]
fn damage_is_refused_with_its_cause() {
    let (first_leaf, parent) = (2 * PAGE_BYTES, 4 * PAGE_BYTES);
    let cases: [(usize, &[u8], &str); 15] = [
        (64, &[9], "at byte 0: a meta page fails its checksum"),
        (PAGE_BYTES + 64, &[9], "at byte 512: a meta page fails its checksum"),
        (first_leaf, &[3], "page 2 has the id 3"),
        (first_leaf + 8, &[16], "neither a branch nor a leaf"),
        (first_leaf + 10, &[255, 255], "can't have 65535 elements"),
        (first_leaf + 12, &[255; 4], "beyond the last page"),
        (first_leaf + 28, &[255; 4], "a value of 4294967295 bytes don't fit"),
        (first_leaf + 36, &[48], "don't fit their page"),
        (first_leaf + 80, &[255], "is impossible"),
        (first_leaf + 87, &[1], "lacks its key or its revision"),
        (first_leaf + 88, b"-", "a revision is malformed"),
        (first_leaf + 98, &[127], "a version of a key is malformed"),
        (parent + 24, &[4], "a cycle through page 4"),
        (parent + 24, &[255; 8], "but the database has 7 pages"),
        (parent + 40, &[2], "out of order"),
    ];
    for (at, bytes, cause) in cases {
        let mut file = small_file();
        file[at..][..bytes.len()].copy_from_slice(bytes);
        assert_refused(&file, cause);
    }
}

#[test]
fn impossible_numbers_of_a_sealed_meta_page_are_refused() {
    let cases: [(usize, &[u8], &str); 3] =
        [(20, &[3], "version 3"), (24, &[0; 4], "page size of 0 bytes"), (56, &[255; 8], "it ends early")];
    for (at, bytes, cause) in cases {
        let mut file = small_file();
        file[PAGE_BYTES + at..][..bytes.len()].copy_from_slice(bytes);
        seal_meta(&mut file[PAGE_BYTES..]);
        assert_refused(&file, cause);
    }
}

#[test]
fn any_flipped_bit_is_refused_or_gives_an_intact_image() {
    let mut file = small_file();
    for at in (0..file.len()).filter(|at| at % PAGE_BYTES < 256) {
        file[at] ^= 1 << (at % 8);
        drop(converted(&file).map(load));
        file[at] ^= 1 << (at % 8);
    }
}

/// With 20 children in each branch, a full walk would take longer than the test may run.
#[test]
fn a_tree_that_is_too_deep_or_shares_pages_is_refused() {
    for (levels, children, cause) in [(DEPTH_MAX, 1, "more than 16 levels"), (12, 20, "some pages several times")] {
        let mut file = BoltFile::new();
        let mut root = file.add_page(leaf(&[], 0));
        for _ in 0..levels {
            root = file.add_page(branch(&vec![(&b"k"[..], root); children]));
        }
        let buckets = [(b"key".to_vec(), bucket(root)), (b"meta".to_vec(), file.add_bucket(&BTreeMap::new()))];
        assert_refused(&file.finish(&buckets.into()), cause);
    }
}

#[test]
fn the_database_of_another_program_is_named() {
    let mut etcd = Etcd::new();
    etcd.buckets.remove("key");
    assert_refused(&etcd.file(), "no snapshot of etcd");
}

#[test]
fn a_file_that_changes_is_refused() {
    let (mut bytes, file) = (small_file(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, &bytes).unwrap();
    let mut database = EtcdDatabase::open(file.as_file(), bytes.len() as u64).unwrap();
    database.check_unchanged().unwrap();
    bytes[64] += 2;
    seal_meta(&mut bytes);
    std::fs::write(&file, &bytes).unwrap();
    assert!(database.check_unchanged().unwrap_err().to_string().contains("stop etcd"));
}

#[test]
fn the_caller_can_end_a_conversion() {
    let (file, mut workspace) = (small_file(), InMemory { is_interrupted: true, ..InMemory::default() });
    let ended = convert_etcd(Cursor::new(&file), file.len() as u64, &head(), &mut workspace);
    assert_eq!(ended.err().expect("it went on").to_string(), "interrupted");
}
