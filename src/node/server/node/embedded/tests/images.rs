//! An image is the state of the cluster at one moment, whichever node gives it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use raftkv_api::ImageChunk;
use raftkv_disk::{ChunkContent, records_of_chunk};

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// The value of each key, and the revision at which it was written.
type State = BTreeMap<Vec<u8>, (Vec<u8>, Revision)>;

fn chunk(client: &mut EmbeddedClient, request: Request) -> Result<ImageChunk, api::Error> {
    match client.ask(request, false)? {
        Outcome::ImageChunk(chunk) => Ok(*chunk),
        other => panic!("{other:?}"),
    }
}

/// Asks until the node begins an image. It refuses while the cluster has no leader.
fn begin(client: &mut EmbeddedClient, prefix: &'static str) -> ImageChunk {
    eventually("the node begins an image", || {
        chunk(client, Request::Image { prefix: prefix.into() })
            .inspect_err(|error| assert!(error.code.worth_a_retry(), "{error}"))
    })
}

/// Reads the chunks after the first one. Returns the records in them, and the number of all chunks.
fn read(client: &mut EmbeddedClient, first: &ImageChunk) -> (State, u32) {
    assert!(matches!(records_of_chunk(&first.data, 0, |_| ()), Ok(ChunkContent::About(_))));
    let mut state = State::new();
    for number in 1.. {
        let next = chunk(client, Request::ImageChunk { image: first.image, chunk: number }).unwrap();
        assert_eq!((next.chunk, next.index, next.revision), (number, first.index, first.revision));
        let content = records_of_chunk(&next.data, number, |record| {
            state.insert(record.key.to_vec(), (record.value.to_vec(), record.mod_revision));
        });
        assert_eq!(matches!(content.unwrap(), ChunkContent::End { .. }), next.is_last);
        if next.is_last {
            return (state, number + 1);
        }
    }
    unreachable!("an image ends")
}

/// Writes until `is_over`, but not for ever, so that a failed test ends. Returns all writes with their revisions.
/// `None`: a delete.
fn write(mut client: Client, seed: u64, is_over: &AtomicBool) -> Vec<(Revision, Vec<u8>, Option<Vec<u8>>)> {
    let (mut random, mut writes) = (Random::new(seed), Vec::new());
    while !is_over.load(Ordering::Relaxed) && writes.len() < 50_000 {
        let key = format!("key{}", random.below(1000)).into_bytes();
        if random.below(5) > 0 {
            let value = vec![random.next() as u8; 500 + random.below(1000) as usize];
            let revision = client.put(key.clone(), value.clone()).unwrap();
            writes.push((revision, key, Some(value)));
        } else {
            let delete = Request::Write(Operation::Delete { key: key.clone().into() });
            let Outcome::Deleted { revision, .. } = client.call(&delete).unwrap() else { panic!("it is a delete") };
            writes.push((revision, key, None));
        }
    }
    writes
}

/// Leaders and followers give images while three clients write. After that, the revisions of all writes show the state
/// at each moment.
#[test]
fn an_image_taken_while_clients_write_equals_one_moment_of_the_history() {
    let cluster = started(3, disks(3), Tuning::default());
    cluster.wait_for_leader(MINUTE).unwrap();
    let is_over = AtomicBool::new(false);
    let settings = || ClientSettings { timeout: MINUTE, ..ClientSettings::default() };
    let (mut client, mut images) = (cluster.connect(settings()), Vec::new());
    let mut history: Vec<_> = (0..500)
        .map(|key| {
            let (key, value) = (format!("key{key}").into_bytes(), vec![0; 1000]);
            (client.put(key.clone(), value.clone()).unwrap(), key, Some(value))
        })
        .collect();
    history.extend(thread::scope(|scope| {
        let writers: Vec<_> = (0..3)
            .map(|seed| {
                let (client, is_over) = (cluster.connect(settings()), &is_over);
                scope.spawn(move || write(client, seed, is_over))
            })
            .collect();
        for round in 0..3 {
            for id in cluster.ids() {
                let acknowledged = client.put("acknowledged", format!("{round} {id}")).unwrap();
                let mut node = cluster.client(id);
                let first = begin(&mut node, "");
                assert!(first.revision >= acknowledged, "node {id} gives an old state");
                images.push((first.revision, read(&mut node, &first)));
            }
        }
        is_over.store(true, Ordering::Relaxed);
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect::<Vec<_>>()
    }));
    history.sort();
    let (mut state, mut writes, mut chunks_most) = (State::new(), history.into_iter().peekable(), 0);
    images.sort_by_key(|(revision, _)| *revision);
    for (revision, (mut image, chunks)) in images {
        while let Some((at, key, value)) = writes.next_if(|(at, ..)| *at <= revision) {
            match value {
                Some(value) => drop(state.insert(key, (value, at))),
                None => drop(state.remove(&key)),
            }
        }
        assert!(image.remove(&b"acknowledged"[..]).is_some());
        assert!(image == state, "the image at revision {revision} has other records than the history");
        chunks_most = chunks_most.max(chunks);
    }
    assert!(chunks_most > 3, "writes should come between the chunks of an image");
}

#[test]
fn a_follower_that_lags_gives_no_image_without_the_acknowledged_writes() {
    let cluster = started(3, disks(3), Tuning::default());
    let leader = cluster.wait_for_leader(MINUTE).unwrap();
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let mut client = cluster.connect(ClientSettings { timeout: MINUTE, ..ClientSettings::default() });
    let mut behind = cluster.client(follower);
    client.put("k", "old").unwrap();
    begin(&mut behind, "");
    cluster.cut(leader, follower);
    client.put("k", "new").unwrap();
    behind.set_timeout(Duration::from_millis(200));
    let refused = chunk(&mut behind, Request::Image { prefix: "".into() });
    assert!(refused.is_err(), "it can't know what is acknowledged: {refused:?}");
    cluster.heal();
    behind.set_timeout(MINUTE);
    let first = begin(&mut behind, "");
    let (state, _) = read(&mut behind, &first);
    assert_eq!(state[&b"k"[..]].0, b"new");
}

#[test]
fn a_client_reads_a_part_of_the_data_and_a_whole_backup_is_noted() {
    let cluster = started(3, Storage::Volatile, Tuning::default());
    cluster.wait_for_leader(MINUTE).unwrap();
    let mut client = cluster.connect(ClientSettings { timeout: MINUTE, ..ClientSettings::default() });
    for key in ["a", "b/1", "b/2", "c"] {
        client.put(key, vec![7; 200_000]).unwrap();
    }
    for (prefix, expected) in [("b/", &["b/1", "b/2"][..]), ("", &["a", "b/1", "b/2", "c"]), ("x", &[])] {
        let mut image = client.image(prefix).unwrap();
        let (mut keys, mut number, mut bytes) = (Vec::new(), 0, 0);
        while let Some(chunk) = image.next_chunk().unwrap() {
            let key = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
            records_of_chunk(&chunk, number, |record| keys.push(key(record.key))).unwrap();
            (number, bytes) = (number + 1, bytes + chunk.len() as u64);
        }
        assert_eq!(keys, expected);
        assert_eq!((image.keys(), image.revision()), (4, Revision(4)));
        let (estimate, address, index) = (image.bytes(), image.address().to_string(), image.index());
        image.confirm().unwrap();
        let backup = client.storage(&address).unwrap().backup;
        if prefix.is_empty() {
            assert!((bytes * 8 / 10..bytes * 12 / 10).contains(&estimate), "{bytes} bytes, and not {estimate}");
            assert_eq!(backup.map(|backup| (backup.index, backup.revision)), Some((index, Revision(4))));
        } else {
            assert_eq!(estimate, 0, "the size is unknown");
        }
    }
}
