//! The tests of the first half run on the model and on the real kernel. Those of the second half need a faulty network.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

use raftkv_base::Random;
use raftkv_net::listening::ListeningSocket;
use raftkv_net::network::{
    Acceptor, Interest, Network, Poller, Socket, SocketEvent, SystemNetwork, Token, Wake, Waker,
};

use crate::{Host, Kernel, ProcessId, Settings, SharedKernel, Time};

const WAKER: Token = Token(0);
const SOCKET: Token = Token(1);
const BOTH: Interest = Interest::READABLE.add(Interest::WRITABLE);
const DELAY: Time = 1_000_000;
const SILENCE: Duration = Duration::from_secs(30);
const SERVER: ProcessId = ProcessId { at: 1, epoch: 0 };

/// A listener, and the network of a client.
struct Rig {
    /// `None`: the real kernel.
    model: Option<SharedKernel>,
    now: Time,
    network: Box<dyn Network>,
    listener: Option<Box<dyn Acceptor>>,
    address: SocketAddr,
}

/// A socket with a poll of its own.
struct End {
    socket: Socket,
    poller: Box<dyn Poller>,
    waker: Waker,
}

impl Rig {
    fn model() -> Rig {
        let settings = Settings {
            delay: Box::new(|_, _, _| DELAY),
            bytes_per_second: 1 << 30,
            buffer_bytes: 64 * 1024,
            segments_per_split: u64::MAX,
        };
        let kernel = Kernel::new(2, settings, Random::new(1));
        let server = Host { kernel: kernel.clone(), process: SERVER, ip: Ipv4Addr::LOCALHOST.into(), on_call: drop };
        let (listener, address) = (Some(server.listen(1)), (server.ip, 1).into());
        let network = Box::new(Host { process: ProcessId { at: 0, epoch: 0 }, ..server });
        Rig { model: Some(kernel), now: 0, network, listener, address }
    }

    fn real() -> Rig {
        let listener = ListeningSocket::tcp(TcpListener::bind("127.0.0.1:0").unwrap()).unwrap();
        let address = listener.address().unwrap();
        Rig { model: None, now: 0, network: Box::new(SystemNetwork), listener: Some(Box::new(listener)), address }
    }

    fn kernel(&self) -> parking_lot::MutexGuard<'_, Kernel> {
        self.model.as_ref().unwrap().lock()
    }

    /// Waits for the next event of `poller` for which `is_wanted` holds.
    fn event(&mut self, poller: &mut Box<dyn Poller>, is_wanted: fn(&SocketEvent) -> bool) -> SocketEvent {
        let mut events = Vec::new();
        loop {
            poller.wait(&mut events, Some(wait::WAIT_MAX)).unwrap();
            if let Some(event) = events.iter().find(|event| is_wanted(event)) {
                return *event;
            }
            match &self.model {
                Some(kernel) => {
                    self.now = kernel.lock().next_due().expect("the event comes");
                    kernel.lock().advance(self.now);
                }
                None => assert!(!events.is_empty(), "the event comes"),
            }
        }
    }

    fn watch(&self, socket: Socket) -> End {
        let (poller, waker) = self.network.poller(WAKER).unwrap();
        poller.register(socket.descriptor(), SOCKET, BOTH).unwrap();
        End { socket, poller, waker }
    }

    /// Returns when the attempt has ended.
    fn dial(&mut self) -> End {
        let mut client = self.watch(self.network.connect(self.address).unwrap());
        self.event(&mut client.poller, |event| event.is_writable);
        client
    }

    /// Returns a poll that has reported a waiting connection.
    fn await_backlog(&mut self) -> Box<dyn Poller> {
        let (mut poller, _) = self.network.poller(WAKER).unwrap();
        poller.register(self.listener.as_ref().unwrap().descriptor(), SOCKET, Interest::READABLE).unwrap();
        self.event(&mut poller, |event| event.is_readable);
        poller
    }

    /// The client and the server. Their polls have no events.
    fn pair(&mut self) -> (End, End) {
        let mut client = self.dial();
        assert!(client.socket.connected(SILENCE).unwrap());
        // On Linux, the new limit on unsent bytes causes a further event.
        has_event(&mut client.poller);
        self.await_backlog();
        let mut server = self.watch(self.listener.as_ref().unwrap().accept().unwrap().0);
        assert!(!self.event(&mut server.poller, |event| event.is_writable).is_readable);
        (client, server)
    }

    fn send(&mut self, from: &mut End, to: &mut End, bytes: &[u8]) {
        from.socket.write_all(bytes).unwrap();
        self.event(&mut to.poller, |event| event.is_readable);
    }

    fn receive(&mut self, end: &mut End, bytes: usize) -> Vec<u8> {
        let mut received = Vec::new();
        while received.len() < bytes {
            match end.read(64 * 1024) {
                Err(ErrorKind::WouldBlock) => _ = self.event(&mut end.poller, |event| event.is_readable),
                part => received.extend(part.unwrap()),
            }
        }
        received
    }
}

impl End {
    fn read(&mut self, bytes_max: usize) -> Result<Vec<u8>, ErrorKind> {
        let mut buffer = vec![0; bytes_max];
        let length = self.socket.read(&mut buffer).map_err(|error| error.kind())?;
        Ok(buffer[..length].to_vec())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<usize, ErrorKind> {
        self.socket.write(bytes).map_err(|error| error.kind())
    }
}

fn has_event(poller: &mut Box<dyn Poller>) -> bool {
    let mut events = Vec::new();
    poller.wait(&mut events, Some(Duration::ZERO)).unwrap();
    !events.is_empty()
}

fn on_both(test: impl Fn(&mut Rig)) {
    if cfg!(target_os = "linux") {
        println!("on the real kernel");
        test(&mut Rig::real());
    }
    println!("on the model");
    test(&mut Rig::model());
}

#[test]
fn only_new_input_causes_another_event() {
    on_both(|rig| {
        let (mut client, mut server) = rig.pair();
        rig.send(&mut client, &mut server, b"abc");
        assert_eq!(server.socket.peek().unwrap(), b'a');
        assert_eq!(server.read(1), Ok(b"a".into()));
        assert!(!has_event(&mut server.poller));
        rig.send(&mut client, &mut server, b"d");
        assert_eq!(server.read(9), Ok(b"bcd".into()));
        assert_eq!(server.read(9), Err(ErrorKind::WouldBlock));
        assert!(!has_event(&mut client.poller), "no write has lacked space");
    });
}

#[test]
fn a_socket_that_moves_to_another_poll_reports_its_old_input_there() {
    on_both(|rig| {
        let (mut client, mut server) = rig.pair();
        rig.send(&mut client, &mut server, b"a");
        server.poller.deregister(server.socket.descriptor()).unwrap();
        let mut moved = rig.watch(server.socket);
        rig.event(&mut moved.poller, |event| event.is_readable);
        rig.send(&mut client, &mut moved, b"b");
        assert!(!has_event(&mut server.poller));
    });
}

#[test]
fn a_full_socket_takes_a_part_and_reports_new_space() {
    on_both(|rig| {
        let (mut client, mut server) = rig.pair();
        let bytes = Vec::from_iter(0..251).repeat(100_000);
        let mut written = client.write(&bytes).unwrap();
        assert!(written < bytes.len());
        while let Ok(more @ 1..) = client.write(&bytes[written..]) {
            written += more;
        }
        assert!(client.socket.kernel_memory().output_bytes > 0);
        assert!(rig.receive(&mut server, written) == bytes[..written]);
        rig.event(&mut client.poller, |event| event.is_writable);
    });
}

#[test]
fn the_end_follows_the_data_and_leaves_the_other_direction_open() {
    on_both(|rig| {
        let (mut client, mut server) = rig.pair();
        client.write(b"last").unwrap();
        client.socket.end_output().unwrap();
        assert_eq!(client.write(b"more"), Err(ErrorKind::BrokenPipe));
        assert!(!rig.event(&mut server.poller, |event| event.has_ended).has_error);
        assert_eq!([server.read(9), server.read(9)], [Ok(b"last".into()), Ok(Vec::new())]);
        rig.send(&mut server, &mut client, b"reply");
        assert_eq!(client.read(9), Ok(b"reply".into()));
    });
}

#[test]
fn a_close_with_unread_input_resets_the_connection() {
    on_both(|rig| {
        let (mut client, mut server) = rig.pair();
        rig.send(&mut client, &mut server, b"unread");
        rig.send(&mut server, &mut client, b"early");
        drop(server);
        let event = rig.event(&mut client.poller, |event| event.has_error);
        assert!(event.is_readable && event.is_writable && event.has_ended);
        assert_eq!(
            [(); 3].map(|()| client.read(9)),
            [Ok(b"early".into()), Err(ErrorKind::ConnectionReset), Ok(Vec::new())]
        );
        assert_eq!(client.write(b"a"), Err(ErrorKind::BrokenPipe));
    });
}

#[test]
fn a_close_that_discards_the_output_resets_the_connection() {
    on_both(|rig| {
        let (mut client, server) = rig.pair();
        server.socket.discard_output_at_close();
        drop(server);
        rig.event(&mut client.poller, |event| event.has_error);
        assert_eq!(client.write(b"a"), Err(ErrorKind::ConnectionReset));
    });
}

#[test]
fn only_the_second_write_to_a_closed_socket_fails() {
    on_both(|rig| {
        let (mut client, _) = rig.pair();
        assert!(!rig.event(&mut client.poller, |event| event.has_ended).has_error);
        assert_eq!(client.write(b"a"), Ok(1));
        rig.event(&mut client.poller, |event| event.has_error);
        assert_eq!((client.read(9), client.write(b"b")), (Ok(Vec::new()), Err(ErrorKind::BrokenPipe)));
    });
}

#[test]
fn a_listener_reports_its_backlog_once_for_each_registration() {
    on_both(|rig| {
        let _client = rig.dial();
        let mut poller = rig.await_backlog();
        assert!(!has_event(&mut poller));
        let listener = rig.listener.as_ref().unwrap();
        poller.reregister(listener.descriptor(), SOCKET, Interest::READABLE).unwrap();
        assert!(has_event(&mut poller));
        listener.accept().unwrap();
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    });
}

#[test]
fn a_closed_listener_resets_its_backlog() {
    on_both(|rig| {
        let mut client = rig.dial();
        rig.await_backlog();
        rig.listener = None;
        rig.event(&mut client.poller, |event| event.has_error);
        assert_eq!(client.read(9), Err(ErrorKind::ConnectionReset));
    });
}

#[test]
fn a_port_without_a_listener_refuses() {
    on_both(|rig| {
        // The open connection keeps other tests from getting the port.
        let _connection = rig.pair();
        rig.listener = None;
        assert_eq!(rig.dial().socket.connected(SILENCE).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    });
}

#[test]
fn wakes_before_a_wait_cause_one_event() {
    on_both(|rig| {
        let (mut client, _server) = rig.pair();
        client.waker.wake();
        client.waker.wake();
        rig.event(&mut client.poller, |event| event.token == WAKER);
        assert!(!has_event(&mut client.poller));
    });
}

// ---- faults -------------------------------------------------------------------------------------------------

#[test]
fn a_transfer_takes_the_delay_and_the_time_of_its_bytes() {
    let rig = &mut Rig::model();
    let (mut client, mut server) = rig.pair();
    rig.kernel().set_bandwidth(0, 1, Some(100_000));
    let began = rig.now;
    client.write(&[0; 50_000]).unwrap();
    rig.receive(&mut server, 50_000);
    assert_eq!(rig.now - began, DELAY + 500_000_000);
}

#[test]
fn a_blocked_path_delivers_late_and_a_lost_connection_times_out() {
    let rig = &mut Rig::model();
    let (mut client, mut server) = rig.pair();
    rig.kernel().set_blocked(0, 1, true);
    client.write(b"late").unwrap();
    rig.kernel().advance(1000 * DELAY);
    assert_eq!(server.read(9), Err(ErrorKind::WouldBlock));
    rig.kernel().set_blocked(0, 1, false);
    assert_eq!(rig.receive(&mut server, 4), b"late");

    rig.kernel().lose(client.socket.descriptor());
    client.write(b"lost").unwrap();
    rig.event(&mut client.poller, |event| event.has_error);
    assert!(Duration::from_nanos(rig.now) > SILENCE);
    assert_eq!((client.read(9), server.read(9)), (Err(ErrorKind::TimedOut), Err(ErrorKind::WouldBlock)));
}

#[test]
fn a_hung_process_keeps_its_sockets_until_it_is_killed() {
    let rig = &mut Rig::model();
    let (mut client, server) = rig.pair();
    rig.kernel().hang(SERVER);
    drop((server, rig.listener.take()));
    assert!(rig.dial().socket.connected(SILENCE).unwrap());
    assert!(!has_event(&mut client.poller));
    rig.kernel().kill(SERVER);
    rig.event(&mut client.poller, |event| event.has_ended);
}

#[test]
fn only_a_write_reveals_a_power_cut() {
    let rig = &mut Rig::model();
    let (mut client, server) = rig.pair();
    rig.kernel().power_off(SERVER.at);
    drop(server);
    rig.kernel().power_on(SERVER.at);
    assert_eq!(rig.kernel().next_due(), None);
    client.write(b"a").unwrap();
    rig.event(&mut client.poller, |event| event.has_error);
}
