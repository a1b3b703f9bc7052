//! Valid inputs for the targets of the takeover. These encoders share no code with its decoders.

use bytes::BytesMut;
use raftkv::base::Random;
use raftkv::wire::{encode_hello, testing};

use super::etcd_writer::Etcd;
use super::protobuf::{self, Field, Value};

const METADATA: u64 = 1;
const ENTRY: u64 = 2;
const HARD_STATE: u64 = 3;
const CHECKSUM: u64 = 4;
const SNAPSHOT: u64 = 5;

fn number(field: u32, value: u64) -> Vec<u8> {
    protobuf::encode(&[Field { number: field, value: Value::Number(value) }])
}

fn sized(field: u32, bytes: impl AsRef<[u8]>) -> Vec<u8> {
    protobuf::encode(&[Field { number: field, value: Value::Bytes(bytes.as_ref().to_vec()) }])
}

fn message(field: u32, parts: &[Vec<u8>]) -> Vec<u8> {
    sized(field, parts.concat())
}

fn crc32c(previous: u32, bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    !bytes.iter().fold(!previous, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}

fn member_json(random: &mut Random, id: u64) -> String {
    let flag = ["isLearner", "isPromote", "other"][random.below(3) as usize];
    format!(r#"{{"id":{id},"peerURLs":["http://127.0.0.1:{id}"],"name":"m{id}","{flag}":true}}"#)
}

fn key_range(random: &mut Random, key_field: u32, end_field: u32) -> Vec<u8> {
    let mut key = || ["", "\0", "a", "b"][random.below(4) as usize];
    [sized(key_field, key()), sized(end_field, key())].concat()
}

fn transaction(random: &mut Random, depth: u32) -> Vec<u8> {
    let comparison = [number(1, random.below(4)), number(2, random.below(5)), key_range(random, 3, 64)];
    let mut operation = |field| match random.below(4) {
        0 if depth > 0 => message(field, &[sized(4, transaction(random, depth - 1))]),
        1 => message(field, &[sized(2, number(3, 7 + random.below(2)))]),
        2 => message(field, &[sized(3, key_range(random, 1, 2))]),
        _ => message(field, &[sized(1, "")]),
    };
    [message(1, &comparison), operation(2), operation(3)].concat()
}

/// The type of an entry, and its data.
fn request(random: &mut Random) -> (u64, Vec<u8>) {
    let id = 1 + random.below(3);
    let data = match random.below(9) {
        0 | 1 => return (1, [number(2, random.below(4)), number(3, id), sized(4, member_json(random, id))].concat()),
        2 => sized(4, number(3, 7 + random.below(2))),
        3 => sized(5, key_range(random, 1, 2)),
        4 => sized(6, transaction(random, 2)),
        5 => sized(8, number(2, 6 + id)),
        6 => sized(9, number(1, 6 + id)),
        7 => message(1301, &[number(1, id), sized(2, sized(1, "name"))]),
        _ => {
            let path = format!("/0/members/{id}/attributes");
            message(2, &[sized(2, "PUT"), sized(3, path), sized(4, member_json(random, id))])
        }
    };
    (0, data)
}

/// The kind and the data of each record.
fn log(random: &mut Random) -> Vec<(u64, Vec<u8>)> {
    let mut records = vec![(METADATA, [number(1, 1), number(2, 9)].concat()), (SNAPSHOT, Vec::new())];
    let (mut index, mut term) = (0, 1);
    for _ in 0..random.below(8) {
        // A new leader replaces the last entry.
        if index > 1 && random.below(4) == 0 {
            term += 1;
        } else {
            index += 1;
        }
        let (kind, data) = request(random);
        records.push((ENTRY, [number(1, kind), number(2, term), number(3, index), sized(4, data)].concat()));
    }
    records.push((HARD_STATE, number(3, random.below(index + 1))));
    records
}

pub fn etcd_log_file(random: &mut Random) -> Vec<u8> {
    let (mut file, mut crc) = (Vec::new(), 0);
    for (kind, data) in [(CHECKSUM, Vec::new())].into_iter().chain(log(random)) {
        crc = crc32c(crc, &data);
        let record = [number(1, kind), number(2, crc.into()), sized(3, data)].concat();
        let padding = record.len().next_multiple_of(8) - record.len();
        file.extend((record.len() as u64 | (0x80 + padding as u64) << 56).to_le_bytes());
        file.extend(record);
        file.resize(file.len() + padding, 0);
    }
    file.resize(file.len() + random.below(100) as usize, 0);
    file
}

pub fn etcd_log_records(random: &mut Random) -> Vec<u8> {
    let records = log(random).into_iter().flat_map(|(kind, data)| message(1, &[number(1, kind), sized(3, data)]));
    records.chain(number(2, 0)).collect()
}

pub fn etcd_snap_file(random: &mut Random) -> Vec<u8> {
    let folder = |children: serde_json::Value| serde_json::json!({ "Children": children });
    let value = serde_json::json!({ "Value": member_json(random, 2), "Path": "/1/key" });
    let member = folder(serde_json::json!({ "raftAttributes": value, "attributes": value }));
    let members = folder(serde_json::json!({ "2": member }));
    let removed = folder(serde_json::json!({ "3": {} }));
    let cluster = folder(serde_json::json!({ "members": members, "removed_members": removed }));
    let keys = folder(serde_json::json!({ "key": value }));
    let store = serde_json::json!({ "Root": folder(serde_json::json!({ "0": cluster, "1": keys })) });
    let configuration = sized(1, number(1 + random.below(2) as u32, 2));
    let content = [sized(1, store.to_string()), sized(2, configuration)].concat();
    if random.below(4) > 0 {
        return content;
    }
    [number(1, crc32c(0, &content).into()), sized(2, content)].concat()
}

pub fn etcd_database_facts(random: &mut Random) -> Vec<u8> {
    let mut etcd = Etcd::new();
    for id in 1..=random.below(4) {
        etcd.set("members", id.to_string().as_bytes(), member_json(random, id).as_bytes());
        etcd.grant(id, 60, 0);
    }
    etcd.set("members_removed", b"a", b"removed");
    etcd.set("alarm", &[number(1, 1), number(2, random.below(3))].concat(), b"");
    etcd.set("meta", b"consistent_index", &random.below(100).to_be_bytes());
    etcd.set("meta", b"confState", br#"{"voters":[1],"learners":[2]}"#);
    etcd.file()
}

pub fn takeover_answer(random: &mut Random) -> Vec<u8> {
    let mut report = vec![number(1, 9), number(2, 1 << 32), sized(3, "")];
    for id in 1..=1 + random.below(4) {
        let urls = [sized(3, format!("http://127.0.0.1:{id}")), sized(4, "http://127.0.0.1:9")].concat();
        report.push(message(4, &[number(1, id << 32), sized(2, format!("m{id}")), urls, number(5, id / 4)]));
    }
    let end = |index, term| message(2, &[number(1, index), number(2, term)]);
    report.push(message(5, &[number(1, 10), end(10, 2), end(11 + random.below(3), 3), number(4, random.below(2))]));
    report.push(message(6, &[sized(1, number(1, 4096)), number(2, random.below(9)), number(3, random.next())]));
    [message(1, &report), number(4, random.below(2))].concat()
}

pub fn takeover_request(random: &mut Random) -> Vec<u8> {
    if random.below(3) == 0 {
        return b"TAKEOVER/1 status\r\n".to_vec();
    }
    let mut hello = BytesMut::new();
    encode_hello(&testing::hello(random), &mut hello);
    hello.to_vec()
}
