//! Hostile and broken input. At worst, the node closes and counts the connection that sent it. The node's memory stays
//! limited, and it continues to answer other clients.

use std::sync::atomic::Ordering;

use bytes::BytesMut;
use raftkv_api::{CloseReason, IfNotLeading};
use raftkv_base::Random;
use raftkv_base::limits::FRAME_BYTES_MAX;

use super::*;

#[test]
fn the_first_byte_decides_and_every_byte_has_one_decision() {
    let node = Node::with_store(NetLimits::default());
    let mut open = 0;
    for first in 0..=255u8 {
        let mut client = node.connect();
        client.write([first]);
        match first {
            0 | 1 | b'\r' | b'\n' | b' '..=b')' | b'+'..=b'~' => {
                client.end();
                let reply = client.rest_text();
                let is_line = first > b' ';
                assert_eq!(reply.starts_with("ERR "), is_line, "{first:#x}: {reply:?}");
                open += 1;
            }
            b'*' => {
                client.write("1\r\n$4\r\nQUIT\r\n");
                assert_eq!(client.rest_text(), "+OK\r\n");
            }
            0xef | 0xfe | 0xff => {
                client.end(); // until the end, the byte may begin a byte-order mark
                assert_eq!(client.rest(), b"", "{first:#x}");
            }
            _ => assert_eq!(client.rest(), b"", "{first:#x}"),
        }
    }
    assert_eq!(open, 2 + 2 + 94);
    assert_eq!(node.counters.closed(CloseReason::ReservedProtocol), 1);
    let open_quotes = 1;
    assert_eq!(node.counters.closed(CloseReason::UnknownProtocol), 256 - open - 2 + open_quotes);
}

#[test]
fn text_is_known_by_its_byte_order_mark_in_whatever_pieces_it_comes() {
    let node = Node::with_store(NetLimits::default());
    let wide = "ERR bad_arguments the text has zero bytes";
    for (text, expected) in [
        (&b"\xef\xbb\xbfPUT a 1\n\xef\xbb\xbfGET a\n"[..], "OK\n1\n"),
        (b"\xef\xbb\xbf", ""),
        (b"\xff\xfeP\0U\0T\0 \0", wide),
        (b"\xfe\xff\0P\0U", wide),
        (b"\0P\0U\0T\0 \0a", wide),
        (b"\xff\xfe\0\0P\0\0\0", wide),
        (b"\0\0\xfe\xff\0\0\0P", wide),
        (b"PUT a 2\rPUT b 3\r", "ERR bad_arguments the lines end in CR alone"),
        (b"GET a\n", "1\n"),
        (b"\xef\xbb\xbe", ""),
        (b"\xef\xbb\xbf\xef", "ERR unknown_command"),
    ] {
        for pieces in [1, text.len()] {
            let mut client = node.connect();
            text.chunks(pieces).for_each(|piece| client.write(piece));
            client.end();
            let said = client.rest_text();
            assert!(said.starts_with(expected) && said.is_empty() == expected.is_empty(), "{text:?}: {said:?}");
        }
    }
    let mut client = node.connect();
    client.write(b"\xef\xbb\xbf\0\0\0\x01");
    let (_, reply) = client.reply();
    assert!(reply.result.unwrap_err().message.contains("there is a byte-order mark before the first frame"));
}

/// A client that keeps its side of the connection open waits for a reply to its one incomplete line.
#[test]
fn lines_that_end_in_cr_alone_are_explained_when_their_time_is_over() {
    let node = Node::with_store(NetLimits { frame_deadline: Duration::from_millis(50), ..NetLimits::default() });
    let mut client = node.connect();
    client.write("PUT a 2\rPUT b 3\r");
    let reply = client.line();
    assert!(reply.starts_with("ERR bad_arguments the lines end in CR alone"), "{reply}");
    assert_eq!(client.rest(), b"");
    assert_eq!(node.connect().ask("GET a"), "(nil)");
}

#[test]
fn an_invalid_frame_gets_the_reason_and_closes_the_connection() {
    let node = Node::with_store(NetLimits::default());
    let frame_max = u32::try_from(FRAME_BYTES_MAX).unwrap();
    let mut asked = BytesMut::new();
    raftkv_wire::encode_request(
        7,
        &Request::Get { key: "a".into(), revision: None },
        IfNotLeading::Forward,
        &mut asked,
    );
    for (bad, why) in [
        (&[0; 4][..], "announces 0 bytes"),
        (&(frame_max + 1).to_be_bytes(), "the limit is 16777216"),
        (&0x01ff_ffff_u32.to_be_bytes(), "announces 33554431 bytes"),
        (b"\0\0\0\x03\xff\xff\xff", "failed to decode"),
    ] {
        for before in [&b""[..], &asked] {
            let mut client = node.connect();
            client.write([before, bad, &asked].concat());
            if !before.is_empty() {
                assert_eq!(client.reply().0, 7, "the earlier request was not answered");
            }
            let (id, reply) = client.reply();
            let error = reply.result.unwrap_err();
            assert_eq!((id, error.code), (0, ErrorCode::BadFrame));
            assert!(error.message.contains(why), "{error}");
            assert_eq!(client.rest(), b"", "a request after the bad frame was answered");
        }
    }
    let mut observer = node.connect();
    node.await_count(&mut observer, "the ends of all", |counters| counters.closed(CloseReason::BadFrame) == 8);
}

#[test]
fn a_length_that_is_no_protocol_is_closed_without_a_reply() {
    let node = Node::with_store(NetLimits::default());
    for length in [1 << 31, u32::MAX] {
        let mut client = node.connect();
        client.write(length.to_be_bytes());
        assert_eq!(client.rest(), b"", "length {length}");
    }
    assert_eq!(node.counters.closed(CloseReason::UnknownProtocol), 2);
    node.assert_alive();
}

#[test]
fn noise_behind_any_first_byte_is_closed_or_answered() {
    let node = Node::with_store(NetLimits::default());
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let length = 1 + random.below(3000) as usize;
        let mut noise: Vec<u8> = (0..length).map(|_| random.next() as u8).collect();
        noise[0] = [0, 0, b'P', b' '][random.below(4) as usize];
        if noise[0] == 0 && noise.len() > 8 {
            // The announced length fits the noise, so that the node decodes the content.
            let length = random.below(noise.len() as u64 - 4) as u8;
            noise[1..4].copy_from_slice(&[0, 0, length]);
        }
        let mut client = node.connect();
        // The node may close the connection before it has read all the noise.
        let _ = client.0.write_all(&noise);
        let _ = client.0.shutdown(Shutdown::Write);
        client.rest();
    }
    node.assert_alive();
}

#[test]
fn a_frame_that_never_ends_has_a_deadline() {
    let short = Duration::from_millis(50);
    let limits = NetLimits { frame_deadline: short, hello_deadline: short, ..NetLimits::default() };
    let node = Node::with_store(limits);
    for begun in [&b"\0"[..], b"\0\0\0\x10abc", b"\x01\0\0\0abc", b"PUT a"] {
        let mut client = node.connect();
        client.write(begun);
        assert_eq!(client.rest(), b"", "{begun:?}");
    }
    assert_eq!(node.counters.closed(CloseReason::TooSlow), 4);
}

#[test]
fn a_slow_sender_has_no_longer_than_the_deadline_however_often_it_sends() {
    let node = Node::with_store(NetLimits { frame_deadline: Duration::from_millis(100), ..NetLimits::default() });
    let mut client = node.connect();
    wait::repeat_until("the node closes the connection", DEADLINE, || {
        node.assert_alive();
        client.0.write_all(b"x").is_err()
    });
    assert_eq!(node.counters.closed(CloseReason::TooSlow), 1);
}

#[test]
fn announcing_large_frames_costs_nothing() {
    let node = Node::with_store(NetLimits::default());
    let mut crowd: Vec<Client> = (0..500).map(|_| node.connect()).collect();
    for client in &mut crowd {
        client.write([&0x0100_0000u32.to_be_bytes()[..], &[7; 100]].concat());
    }
    let mut observer = node.connect();
    node.await_count(&mut observer, "500 beginnings", |counters| {
        counters.buffered_bytes.load(Ordering::Relaxed) >= 500 * 104
    });
    let peak = node.counters.buffered_bytes_peak.load(Ordering::Relaxed);
    assert!(peak <= 500 * 4096, "{peak} bytes are held for 500 announcements");
}

/// Each of `count` clients sends up to `bytes` of a frame that never ends. `bound`: the budget for all buffers. Returns
/// the peak size of all buffers.
fn peak_of_half_frames(bound: usize, count: usize, bytes: usize) -> usize {
    let limits = NetLimits {
        buffered_bytes_max: bound,
        frame_deadline: Duration::from_millis(200),
        jam_deadline: Duration::from_secs(3600),
        ..NetLimits::default()
    };
    let node = Node::with_store(limits);
    let senders: Vec<_> = (0..count)
        .map(|_| {
            let mut client = node.connect();
            thread::spawn(move || {
                // The frame announces 16 MiB. A write blocks while the node does not read from this client.
                client.write([0x01, 0, 0, 0]);
                let mut sent = 0;
                while sent < bytes && client.0.write_all(&[7; 8 * 1024]).is_ok() {
                    sent += 8 * 1024;
                }
                client.rest();
            })
        })
        .collect();
    senders.into_iter().for_each(|sender| sender.join().unwrap());
    let mut observer = node.connect();
    node.await_count(&mut observer, "all ends", |counters| counters.closed(CloseReason::TooSlow) == count as u64);
    node.counters.buffered_bytes_peak.load(Ordering::Relaxed)
}

#[test]
fn near_the_buffer_budget_a_client_with_large_buffers_is_not_read_and_the_deadline_frees_the_memory() {
    let bound = 8 * 1024 * 1024;
    let peak = peak_of_half_frames(bound, 16, 3 * 1024 * 1024);
    // The first upload in line may go beyond the budget, and so may 1 MiB of each of four slow ones.
    assert!((bound / 2..=2 * bound + 4 * 1024 * 1024).contains(&peak), "{peak} bytes");
}

#[test]
fn many_incomplete_requests_of_moderate_size_take_bounded_memory() {
    let bound = 1024 * 1024;
    let peak = peak_of_half_frames(bound, 32, 128 * 1024);
    assert!((bound / 2..=2 * bound).contains(&peak), "{peak} bytes");
}

#[test]
fn a_client_that_does_not_read_is_paused_and_then_dropped() {
    let limits = NetLimits {
        connection_buffered_bytes_max: 2 * 1024 * 1024,
        write_deadline: Duration::from_millis(300),
        ..NetLimits::default()
    };
    let node = Node::with_store(limits);
    let mut client = node.connect();
    socket2::SockRef::from(&client.0).set_recv_buffer_size(1).unwrap();
    assert_eq!(client.ask(&format!("PUT a {}", "x".repeat(500_000))), "OK");
    client.0.set_nonblocking(true).unwrap();
    let mut observer = node.connect();
    node.await_count(&mut observer, "dropping it", |counters| {
        while client.0.write(b"GET a\nGET a\nGET a\nGET a\n").is_ok() {}
        counters.closed(CloseReason::Unread) == 1
    });
    let peak = node.counters.buffered_bytes_peak.load(Ordering::Relaxed);
    assert!(peak <= 4 * 2 * 1024 * 1024, "{peak} bytes are held for one slow reader");
}

/// A client that sends a part of a large frame, until the node stops reading.
fn hoarder(node: &Node) -> Client {
    let mut client = node.connect();
    client.0.set_nonblocking(true).unwrap();
    let _ = client.0.write(&[1, 0, 0, 0]);
    while client.0.write(&[7; 64 * 1024]).is_ok() {}
    client
}

#[test]
fn the_clients_that_hold_the_memory_are_closed_in_favour_of_the_others() {
    let limits = NetLimits {
        buffered_bytes_max: 4 * 1024 * 1024,
        write_deadline: Duration::from_secs(3600),
        ..NetLimits::default()
    };
    let node = Node::with_store(limits);
    let mut honest = node.connect();
    let hoarders: Vec<_> = (0..8).map(|_| hoarder(&node)).collect();
    node.await_count(&mut honest, "a close for memory", |counters| counters.closed(CloseReason::BufferBudgetFull) > 0);
    assert_eq!(honest.ask("GET absent"), "(nil)");
    drop(hoarders);
}

/// In this test, the node never closes the connections with large buffers. It must answer the other clients
/// nevertheless.
#[test]
fn a_client_with_small_buffers_is_read_while_others_hold_the_memory() {
    let limits = NetLimits {
        buffered_bytes_max: 16 * 1024 * 1024,
        connection_buffered_bytes_max: 1024 * 1024,
        jam_deadline: Duration::from_secs(3600),
        write_deadline: Duration::from_secs(3600),
        ..NetLimits::default()
    };
    let node = Node::with_store(limits);
    let mut honest = node.connect();
    let mut random = raftkv_base::Random::new(1);
    let mut hoarders = Vec::new();
    for key in 0..100 {
        // Equal values would share their memory.
        let part = String::from_iter((0..1001).map(|_| char::from(b'a' + random.below(26) as u8)));
        assert_eq!(honest.ask(&format!("PUT {key} {}", part.repeat(500))), "OK");
        let mut client = node.connect();
        socket2::SockRef::from(&client.0).set_recv_buffer_size(1).unwrap();
        client.write(format!("GET {key}\n").repeat(64));
        hoarders.push(client);
        assert_eq!(honest.ask("GET absent"), "(nil)");
        assert_eq!(node.connect().ask("GET absent"), "(nil)");
    }
    let peak = node.counters.buffered_bytes_peak.load(Ordering::Relaxed);
    assert!((6 * 1024 * 1024..=16 * 1024 * 1024).contains(&peak), "{peak} bytes");
    drop(hoarders);
    assert_eq!(honest.ask("GET 0").len(), 500_500);
}

#[test]
fn a_web_page_runs_nothing() {
    let node = Node::alone(NetLimits::default());
    let mut page = node.connect();
    page.write("POST / HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 20\r\n\r\nPUT a 1\r\nPUT b 1\r\n");
    assert!(page.rest().starts_with(b"HTTP/1.1 400 Bad Request\r\n"));
    drop(page);
    node.await_count(&mut node.connect(), "the page's end", |counters| counters.closed(CloseReason::Http) == 1);
    node.assert_alive();
    assert!(node.from_net.is_empty(), "a line of the HTTP request ran");
}

#[test]
fn a_line_that_is_too_long_is_told_so_even_while_it_is_still_being_sent() {
    let node = Node::with_store(NetLimits::default());
    let mut client = node.connect();
    let mut writer = Client(client.0.try_clone().unwrap());
    let sender = thread::spawn(move || while writer.0.write_all(&[b'x'; 64 * 1024]).is_ok() {});
    assert!(client.line().starts_with("ERR line_too_long "));
    client.rest();
    sender.join().unwrap();
    node.assert_alive();
}

#[test]
fn further_input_of_the_client_causes_no_reset_that_loses_the_last_reply() {
    let node = Node::with_store(NetLimits::default());
    let mut client = node.connect();
    client.write([&b"PUT a 1\nQUIT\n"[..], &[b'x'; 1_000_000]].concat());
    client.end();
    let mut replies = Vec::new();
    client.0.read_to_end(&mut replies).expect("an end, not a reset");
    assert_eq!(replies, b"OK\n");
}

/// The limit on file descriptors applies to the whole process. So this test starts itself again in a process of its
/// own.
#[test]
fn without_descriptors_accepting_pauses_and_does_not_spin() {
    const CHILD: &str = "RAFTKV_TEST_OUT_OF_DESCRIPTORS";
    if std::env::var_os(CHILD).is_none() {
        let name = "tests::hostile::without_descriptors_accepting_pauses_and_does_not_spin";
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--exact", name]).env(CHILD, "1").output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && text.contains("1 passed"), "{text}");
        return;
    }
    let node = Node::with_store(NetLimits { accept_retry: Duration::from_secs(3600), ..NetLimits::default() });
    let mut first = node.connect();
    let mut waiting = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    assert_eq!(first.ask("PING"), "PONG");
    let mut fillers = Vec::new();
    let limit = rustix::process::Rlimit { current: Some(64), maximum: Some(64) };
    rustix::process::setrlimit(rustix::process::Resource::Nofile, limit).unwrap();
    while let Ok(file) = std::fs::File::open("/dev/null") {
        fillers.push(file);
    }
    waiting.connect(&node.address.into()).unwrap();
    waiting.set_read_timeout(Some(DEADLINE)).unwrap();
    waiting.write_all(b"PING\n").unwrap();
    node.await_count(&mut first, "a pause", |counters| counters.accept_pauses.load(Ordering::Relaxed) >= 1);
    for _ in 0..50 {
        assert_eq!(first.ask("PING"), "PONG");
    }
    let tries = node.counters.accept_pauses.load(Ordering::Relaxed);
    assert_eq!(tries, 1, "the node tried again although no connection had closed");
    // This frees two descriptors, one of the test and one of the node.
    drop(first);
    let mut reply = [0; 5];
    waiting.read_exact(&mut reply).unwrap();
    assert_eq!(&reply, b"PONG\n");
}
