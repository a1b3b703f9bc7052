//! The log as a continuous backup reads it, from a real node.

use raftkv::api::{LogPage, LogPoll, Outcome, Request};
use raftkv::base::access::AccessChange;
use raftkv::base::{EntryId, Instruction, LogIndex, Term};
use raftkv::client::Client;
use raftkv::kv::Store;
use raftkv::kv::apply::{Results, apply};

use crate::common::{Processes, disk_commands};
use crate::logins::protect;

fn poll(client: &mut Client, after: EntryId) -> LogPage {
    let poll = Box::new(LogPoll { after, ..LogPoll::default() });
    let Outcome::Log(page) = client.call(&Request::Log(poll)).unwrap() else { panic!("no page") };
    *page
}

/// Applies the whole log, and compares the digests. Returns all bytes of the log.
fn replay(client: &mut Client) -> Vec<u8> {
    let (mut store, mut after, mut bytes) = (Store::new(), EntryId::default(), Vec::new());
    loop {
        let page = poll(client, after);
        assert!(!page.is_gone, "after {after:?}");
        for entry in &page.entries {
            apply(&mut store, entry, Results::Unwanted).unwrap();
            // The large values hide no key.
            bytes.extend_from_slice(&entry.data[..entry.data.len().min(1000)]);
            after = entry.id();
        }
        if after.index == page.applied {
            assert_eq!((store.view().revision(), store.view().digest()), (page.revision, page.digest));
            return bytes;
        }
    }
}

fn whole_image(client: &mut Client) -> Vec<u8> {
    let (mut request, mut bytes) = (Request::WholeImage, Vec::new());
    loop {
        let Outcome::ImageChunk(chunk) = client.call(&request).unwrap() else { panic!("no chunk") };
        bytes.extend_from_slice(&chunk.data);
        if chunk.is_last {
            return bytes;
        }
        request = Request::ImageChunk { image: chunk.image, chunk: chunk.chunk + 1 };
    }
}

#[test]
fn the_log_and_the_whole_image_give_the_state_without_the_signing_key() {
    let mut cluster = Processes::start(1);
    let mut root = protect(&cluster);
    root.put("small", "value").unwrap();
    let (from_memory, image) = (replay(&mut root), whole_image(&mut root));
    // The first entries leave the memory.
    for _ in 0..18 {
        root.put("large", vec![7; 1 << 20]).unwrap();
    }
    let from_disk = replay(&mut root);
    for (index, term) in [(1, 99), (1 << 40, 1)] {
        assert!(poll(&mut root, EntryId { index: LogIndex(index), term: Term(term) }).is_gone);
    }

    cluster.stop(1);
    let key = disk_commands(&cluster.data_dir(1)).into_iter().find_map(|command| match command.routine()?.root() {
        Instruction::ChangeAccess(change) => match &**change {
            AccessChange::SetSigningKey(key) => Some(key.expose().to_vec()),
            _ => None,
        },
        _ => None,
    });
    let key = key.expect("the leader has made a signing key");
    for (name, bytes) in [("memory", from_memory), ("disk", from_disk), ("image", image)] {
        let has = |part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
        assert!(has(b"small") && !has(&key), "{name}");
    }
}
