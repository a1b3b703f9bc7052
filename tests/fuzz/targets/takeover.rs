//! The targets for the files of a stopped etcd, and for the messages between the members of a takeover.

use raftkv_takeover::decoders;

use super::etcd::with_whole_pages;
use super::within_memory;

/// Each record that the reader passes on was written.
pub fn etcd_log_file(bytes: &[u8]) -> bool {
    let Some(records) = within_memory(bytes, || decoders::log_file(bytes)) else { return false };
    for data in records.iter().filter(|data| !data.is_empty()) {
        assert!(bytes.windows(data.len()).any(|written| written == data), "a record is not in the file");
    }
    true
}

pub fn etcd_log_records(bytes: &[u8]) -> bool {
    within_memory(bytes, || decoders::log_records(bytes))
}

pub fn etcd_snap_file(bytes: &[u8]) -> bool {
    within_memory(bytes, || decoders::snap_file(bytes))
}

pub fn etcd_database_facts(bytes: &[u8]) -> bool {
    let file = with_whole_pages(bytes);
    within_memory(&file, || decoders::database_facts(&file))
}

/// The target adds the magic and the length if the input lacks them, so that most inputs reach the plan.
pub fn takeover_answer(bytes: &[u8]) -> bool {
    let framed = [b"TAKEOVER", &(bytes.len() as u32).to_be_bytes()[..], bytes].concat();
    within_memory(bytes, || decoders::answer(bytes) || decoders::answer(&framed))
}

/// Only the request for the status gets an answer.
pub fn takeover_request(bytes: &[u8]) -> bool {
    let Some(answer) = within_memory(bytes, || decoders::request(bytes)) else { return false };
    assert_eq!(answer.starts_with(b"TAKEOVER"), bytes.starts_with(b"TAKEOVER/1 status\r\n"));
    true
}
