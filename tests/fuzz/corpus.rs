//! Valid inputs for every target. The real encoders generate them from a seed.

use bytes::BytesMut;
use raftkv::base::{ClusterId, InstanceId, Joining, LogIndex, Member, Members, Moved, Random};
use raftkv::disk::{DataDir, MemoryDisk, Wanted};
use raftkv::wire::*;

use super::etcd_writer::Etcd;
pub use super::grpc_corpus::{grpc_session, http2_connection};
use super::mutator::{self, Shape};
use super::protobuf::{self, Field, Value};
pub use super::takeover_corpus::{
    etcd_database_facts, etcd_log_file, etcd_log_records, etcd_snap_file, takeover_answer, takeover_request,
};
use super::targets::{self, EDIT_BYTES, MAGIC};
use crate::templates;

// The targets decode frames of a certain link, so the generator must use the same link.
const _: () = assert!(testing::FROM.get() == targets::FROM.get() && testing::TO.get() == targets::TO.get());
const _: () = assert!(testing::INSTANCE.0 == targets::INSTANCE.0);

fn frame(encode: impl FnOnce(&mut BytesMut)) -> Vec<u8> {
    let mut out = BytesMut::new();
    encode(&mut out);
    testing::only_frame(out).to_vec()
}

/// A typed request, or a command of the original program, for which there is no encoder.
pub fn client_frame(random: &mut Random) -> Vec<u8> {
    let id = random.next();
    if random.below(4) > 0 {
        let request = testing::request(random);
        let if_not_leading = testing::if_not_leading(random, &request);
        return frame(|out| encode_request(id, &request, if_not_leading, out));
    }
    let key = String::from_utf8_lossy(&testing::bytes(random, 1)).replace(char::is_whitespace, "_");
    let command = match random.below(4) {
        0 => format!("PUT {key} value {key}"),
        1 => format!("GET \t{key}"),
        2 => format!("DELETE {key} more"),
        _ => "LIST".to_string(),
    };
    let field = |number, value| Field { number, value };
    let request = vec![field(1, Value::Bytes(command.into())), field(2, Value::Number(id))];
    protobuf::encode(&[field(1, Value::Number(4)), field(14, Value::Message(request))])
}

pub fn first_frame(random: &mut Random) -> Vec<u8> {
    match random.below(2) {
        0 => client_frame(random),
        _ => frame(|out| encode_hello(&testing::hello(random), out)),
    }
}

pub fn client_reply(random: &mut Random) -> Vec<u8> {
    frame(|out| encode_reply(random.next(), Style::Typed, &testing::reply(random), testing::FROM, out))
}

pub fn hello(random: &mut Random) -> Vec<u8> {
    frame(|out| encode_hello(&testing::hello(random), out)).split_off(MAGIC.len())
}

pub fn hello_reply(random: &mut Random) -> Vec<u8> {
    frame(|out| encode_hello_reply(&testing::hello_reply(random), out)).split_off(MAGIC.len())
}

pub fn peer_frame(random: &mut Random) -> Vec<u8> {
    frame(|out| encode_peer(&testing::peer_frame(random), out))
}

pub fn envelope(random: &mut Random) -> Vec<u8> {
    encode_envelope(&testing::envelope(random)).to_vec()
}

pub fn members(random: &mut Random) -> Vec<u8> {
    let set = |random: &mut Random| {
        let member = |id| Member {
            id: testing::node(id),
            instance: testing::flag(random).then(|| InstanceId(u128::from(random.next()))),
            address: String::from_utf8_lossy(&testing::bytes(random, 0)).into(),
        };
        (1..=2).map(member).collect::<Vec<_>>()
    };
    let (voters, outgoing, learners) = (set(random), set(random), set(random));
    let joining = match testing::flag(random) {
        true => vec![Joining { id: testing::node(1), replaces: testing::flag(random).then(|| testing::node(2)) }],
        false => Vec::new(),
    };
    let cluster = ClusterId(u128::from(random.next()));
    let moved = match testing::flag(random) {
        true => vec![Moved { id: testing::node(2), from: "a:1".into(), after: LogIndex(random.next()) }],
        false => Vec::new(),
    };
    Members { outgoing, learners, joining, moved, ..Members::new(cluster, voters) }.encode().to_vec()
}

pub fn line(random: &mut Random) -> Vec<u8> {
    let mut key = || {
        let mut out = BytesMut::new();
        write_key(&testing::bytes(random, 1), &mut out);
        out
    };
    let (a, b) = (key(), key());
    let words: &[&[u8]] = match random.below(22) {
        0..3 => &[b"PUT", &a, &b],
        3 | 4 => &[b"get", &a],
        5 | 6 => &[b"Delete", &a],
        7 => &[b"LIST", b"LIMIT", b"3"],
        8 => &[b"list", b"\"\"", b"after", &b],
        9 => &[b"LIST", b"\"a\"", b"LIMIT", b"1", b"AFTER", &b],
        10 => &[b"STATUS"],
        11 => &[b"IF", b"VALUE", &b, b"PUT", &a, &b],
        12 => &[b"if", b"revision", b"12", b"DELETE", &a],
        13 => &[b"AT", b"12", b"GET", &a],
        14 => &[b"SCAN", &a, b"LIMIT", b"2", b"AFTER", &b],
        15 => &[b"ADD", &a, b"-5"],
        16 => &[b"@9:7", b"IF", b"ABSENT", b"PUT", &a, &b],
        17 => &[b"TTL", b"30s", b"PUT", &a, &b],
        18 => &[b"LEASE", b"7", b"PUT", &a, &b],
        19 => &[b"lease", b"grant", b"500ms"],
        20 => &[b"PREVIOUS", b"WATCH", &a, b"FROM", b"12"],
        _ => &[b"PING"],
    };
    words.join(&b' ')
}

fn with_length(frame: Vec<u8>) -> Vec<u8> {
    [&(frame.len() as u32).to_be_bytes()[..], &frame].concat()
}

pub fn frames(random: &mut Random) -> Vec<u8> {
    let mut input = vec![random.below(40) as u8];
    for _ in 0..=random.below(5) {
        input.extend(with_length(testing::bytes(random, 1).to_vec()));
    }
    input
}

/// The bytes of a whole connection: lines, a client's frames, or a peer's frames.
pub fn session(random: &mut Random) -> Vec<u8> {
    let mut input = vec![random.next() as u8];
    let units = 1 + random.below(12);
    match random.below(5) {
        0 | 1 => {
            for _ in 0..units {
                input.extend(line(random));
                input.extend_from_slice(if testing::flag(random) { b"\n" } else { b"\r\n" });
            }
        }
        2 | 3 => {
            input.extend(with_length(client_frame(random)));
            for _ in 1..units {
                input.extend(with_length(maybe_damaged(client_frame(random), random)));
            }
        }
        _ => {
            input.extend(with_length([MAGIC, &hello(random)].concat()));
            input.extend(with_length(peer_frame(random)));
        }
    }
    input
}

/// Damages a few frames inside, so that the connection survives until then.
fn maybe_damaged(mut frame: Vec<u8>, random: &mut Random) -> Vec<u8> {
    if random.below(8) == 0 {
        mutator::mutate(random, Shape::Protobuf, &mut frame, b"");
    }
    frame
}

pub fn identity(random: &mut Random) -> Vec<u8> {
    let disk = MemoryDisk::new();
    let wanted = Wanted { node: testing::node(7), cluster_name: "demo".into() };
    let fresh = InstanceId(u128::from(random.next()) << 64 | u128::from(random.next()));
    let mut dir = DataDir::on(disk.attach(), &wanted, fresh).unwrap();
    if testing::flag(random) {
        dir.record_cluster_id(ClusterId(u128::from(random.next()))).unwrap();
    }
    [vec![random.next() as u8], disk.contents("identity").unwrap()].concat()
}

/// The kind and the payload of a chunk, as `src/storage/disk/snapshot/format.rs` describes them.
pub fn image_chunk(random: &mut Random) -> Vec<u8> {
    let numbers = |random: &mut Random, bytes: usize| (0..bytes).map(|_| random.next() as u8).collect::<Vec<u8>>();
    match random.below(3) {
        0 => [vec![1], numbers(random, 68), members(random)].concat(),
        1 => [vec![3], numbers(random, 8)].concat(),
        _ => {
            let record = |random: &mut Random| {
                let (key, value) = (testing::bytes(random, 1), testing::bytes(random, 0));
                let lengths = [&(key.len() as u16).to_be_bytes()[..], &(value.len() as u32).to_be_bytes()].concat();
                [lengths, numbers(random, 24), key.to_vec(), value.to_vec()].concat()
            };
            let records: Vec<Vec<u8>> = (0..random.below(4)).map(|_| record(random)).collect();
            [vec![2], records.concat()].concat()
        }
    }
}

/// Inline buckets, branches, overflow pages, deletes, and keys whose lease is missing.
pub fn etcd_snapshot(random: &mut Random) -> Vec<u8> {
    let mut etcd = Etcd::new();
    for id in 1..=random.below(3) {
        etcd.grant(id, random.below(100), random.below(10));
    }
    for _ in 0..random.below(12) {
        let key = [b'a' + random.below(6) as u8];
        match random.below(4) {
            0 => etcd.delete(&key),
            _ => etcd.put(&key, &vec![7; random.below(150) as usize], random.below(3)),
        }
    }
    // In protobuf: the user root with the role root, and a role that reads the key `a`.
    etcd.set("authUsers", b"root", b"\x0a\x04root\x1a\x04root");
    etcd.set("authRoles", b"r", b"\x0a\x01r\x12\x03\x12\x01a");
    etcd.set("auth", b"authEnabled", &[random.below(2) as u8]);
    etcd.file()
}

/// A mark in its text format, without a checksum. The target adds the checksum.
pub fn suspect_mark(random: &mut Random) -> Vec<u8> {
    let range = |random: &mut Random| {
        let (segment, block, blocks) = (1 + random.below(4), random.below(5), random.below(4));
        format!("damage: wal/{segment:016x}.seg {} {}\n", block * 4096, blocks * 4096)
    };
    let ranges: String = (0..random.below(4)).map(|_| range(random)).collect();
    let more = if testing::flag(random) { "yes" } else { "no" };
    let text = format!("\x01raftkv suspect\nsince: {}\nend: certain\n{ranges}more: {more}\n", random.below(9));
    text.into()
}

/// Two intact slots. Both have the same content, or one of them is older by one write.
pub fn term_slots(random: &mut Random) -> Vec<u8> {
    let (counter, term) = (4 + random.below(9), 4 + random.below(9));
    let says = |counter: u64, term: u64, vote: u32| {
        let version = raftkv::base::limits::LOG_FORMAT_VERSION.to_be_bytes();
        [&version[..], &counter.to_be_bytes(), &term.to_be_bytes(), &vote.to_be_bytes()].concat()
    };
    let (newer, older) = (says(counter, term, 1), says(counter - 1, term - random.below(2), 0));
    let slots = match random.below(3) {
        0 => [newer.clone(), newer],
        1 => [newer, older],
        _ => [older, newer],
    };
    [&[random.next() as u8 | 3][..], &slots.concat()].concat()
}

/// A position with an important field: of a header, a sector's trailer or a log record in one of the first sectors.
fn important_offset(random: &mut Random) -> u16 {
    const IN_SECTOR: [u64; 16] = [0, 4, 8, 12, 16, 20, 24, 28, 32, 48, 52, 56, 60, 64, 492, 494];
    const IN_TRAILER: [u64; 4] = [496, 500, 504, 511];
    let sector = random.below(4) * 4096 + [0, 0, 512, 1024, 3584][random.below(5) as usize];
    let within = match random.below(4) {
        0 => IN_TRAILER[random.below(4) as usize],
        1 => random.below(512),
        _ => IN_SECTOR[random.below(16) as usize],
    };
    (sector + within) as u16
}

/// One to four edits. Any bytes are valid edits, but these hit important positions.
pub fn edits(random: &mut Random) -> Vec<u8> {
    let mut program = Vec::new();
    for _ in 0..=random.below(4) {
        let mut edit = random.next().to_be_bytes();
        // Edits that change a file's length or name usually make recovery refuse the log. So they are rare.
        let kinds = if random.below(4) == 0 { 8 } else { 7 };
        edit[0] = random.below(kinds) as u8;
        edit[2..4].copy_from_slice(&important_offset(random).to_be_bytes());
        if edit[0] < 5 {
            edit[6..8].copy_from_slice(&important_offset(random).to_be_bytes());
        }
        program.extend_from_slice(&edit);
    }
    assert!(program.len().is_multiple_of(EDIT_BYTES));
    program
}

pub fn http_request(random: &mut Random) -> Vec<u8> {
    let key: String = testing::bytes(random, 1).iter().map(|byte| format!("%{byte:02x}")).collect();
    let (start, rest) = match random.below(5) {
        0 => (format!("GET /v1/kv/{key}?revision=7"), "If-None-Match: \"7\"\r\n\r\n"),
        1 => (format!("PUT /v1/kv/{key}?ttl=30s"), "If-Match: *\r\nContent-Length: 5\r\n\r\nvalue"),
        2 => (
            format!("PUT /v1/kv/?key={key}&lease=7"),
            "Transfer-Encoding: chunked\r\n\r\n2;a\r\nva\r\n3\r\nlue\r\n0\r\n\r\n",
        ),
        3 => {
            (format!("GET /v1/keys?prefix=a+b&after={key}&limit=5&values&reverse=1"), "Origin: http://[::1]:80\r\n\r\n")
        }
        _ => (format!("GET /v1/watch?start={key}&before=z&from=3"), "Last-Event-ID: 7\r\n\r\n"),
    };
    format!("{start} HTTP/1.1\r\nHost: [::1]:80\r\nX-Raftkv: 1\r\n{rest}").into()
}

pub fn http_transaction(random: &mut Random) -> Vec<u8> {
    let condition =
        [r#""exists":true"#, r#""is":"<","value":{"hex":"00ff"}"#, r#""revision":1234"#][random.below(3) as usize];
    let action = [r#""value":"\"é","ttl":"30s","put""#, r#""amount":-123,"add""#, r#""limit":123,"scan""#]
        [random.below(3) as usize];
    let key = "key ".repeat(10);
    format!(r#"{{"if":[{{"key":"{key}",{condition}}}],"then":[{{{action}:"{key}"}}],"else":[]}}"#).into()
}

pub fn config_file(random: &mut Random) -> Vec<u8> {
    format!("id = {}\r\n# A comment.\npeer = ['2=two:5001']\ndata_dir = \"é\"\nlease-reads = false\n", random.below(99))
        .into()
}

pub fn resp_session(random: &mut Random) -> Vec<u8> {
    let command = |_| {
        let template = if random.below(4) == 0 { "EVAL source 0 <scripted>" } else { "<command>" };
        templates::resp_bytes(&templates::expand(template, templates::REDIS, random))
    };
    (0..12).map(command).collect::<String>().into()
}

pub fn gateway_request(random: &mut Random) -> Vec<u8> {
    let template =
        ["<request>", "<request>", r#"watch {"create_request":{<keys>,"start_revision":<rev>,"filters":[1]}}"#]
            [random.below(3) as usize];
    templates::expand(template, templates::ETCD, random).replace('#', "").into()
}
