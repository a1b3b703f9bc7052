//! Host names with several addresses, and unreachable addresses.

use std::net::SocketAddr;

use socket2::{Domain, Socket, Type};

use super::*;
use crate::race::Race;

/// A socket whose queue of connections is full. The system drops every further attempt to connect, so this address
/// behaves like one without a route.
struct Deaf {
    address: SocketAddr,
    _listener: Socket,
    _queue: Vec<TcpStream>,
}

impl Deaf {
    fn start() -> Deaf {
        let listener = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        listener.listen(0).unwrap();
        let address = listener.local_addr().unwrap().as_socket().unwrap();
        let connect = || TcpStream::connect_timeout(&address, Duration::from_millis(300)).ok();
        let queue: Vec<TcpStream> = std::iter::from_fn(connect).take(1000).collect();
        assert!(queue.len() < 1000, "the queue of connections is never full");
        Deaf { address, _listener: listener, _queue: queue }
    }
}

/// Accepts connections, and answers nothing.
fn silent() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

fn parsed(address: &str) -> SocketAddr {
    address.parse().unwrap()
}

fn deadline(ms: u64) -> Deadline<'static> {
    Deadline::until(Instant::now() + Duration::from_millis(ms))
}

/// The id or the refusal of the address that wins, or the error if none does. Each address may take all of the time.
fn greet(addresses: &[SocketAddr], ms: u64) -> Result<Result<NodeId, ErrorCode>, String> {
    let addresses = addresses.iter().copied();
    let race = Race::new(addresses, Some(&Request::Status), Duration::from_millis(ms), deadline(ms));
    let opened = race.run().map_err(|error| error.to_string())?;
    match opened.answer.unwrap().result {
        Ok(Outcome::Status(status)) => Ok(Ok(status.id)),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Ok(Err(error.code)),
    }
}

#[test]
fn unreachable_addresses_leave_time_for_the_address_that_works() {
    let (deaf, (_listener, silent)) = (Deaf::start(), silent());
    let server = Server::start(1, |_, _| put_done());
    let addresses = [deaf.address, silent, parsed(&unused_address()), deaf.address, parsed(&server.address)];
    assert_eq!(greet(&addresses, 10_000), Ok(Ok(id(1))));
    let connection = Race::new([deaf.address, silent], None, Duration::from_secs(10), deadline(10_000)).run();
    assert_eq!(connection.unwrap().connection.stream().peer_addr().unwrap(), silent);
}

#[test]
fn a_node_that_turns_the_client_away_wins_only_if_no_other_address_serves() {
    let full = Server::start(1, |_, _| Act::Close).refuse_greetings(ErrorCode::Busy);
    let free = Server::start(2, |_, _| put_done());
    let [full, free, unused] = [&full.address, &free.address, &unused_address()].map(|address| parsed(address));
    assert_eq!(greet(&[full, free], 10_000), Ok(Ok(id(2))));
    assert_eq!(greet(&[full, unused], 10_000), Ok(Err(ErrorCode::Busy)));
}

#[test]
fn an_error_names_the_addresses_only_where_their_reasons_differ() {
    let (_listener, silent) = silent();
    let (one, other) = (parsed(&unused_address()), parsed(&unused_address()));
    let refused = greet(&[one, other], 10_000).unwrap_err();
    assert!(refused.starts_with("Connection refused"), "{refused}");
    let both = greet(&[one, silent], 100).unwrap_err();
    assert_eq!(both, format!("{one}: connection refused, {silent}: no answer in time"));
    assert_eq!(greet(&[], 100).unwrap_err(), "the name has no address");
}

#[test]
fn a_raised_flag_ends_an_attempt_to_connect() {
    let (deaf, flag) = (Deaf::start(), AtomicBool::new(false));
    let deadline = Deadline { until: Instant::now() + Duration::from_secs(3600), interrupt: Some(&flag) };
    std::thread::scope(|scope| {
        let connecting = scope.spawn(|| Connection::dial(&deaf.address.to_string(), deadline));
        flag.store(true, Ordering::Relaxed);
        assert_eq!(connecting.join().unwrap().unwrap_err().kind(), std::io::ErrorKind::Interrupted);
    });
}

/// Connecting may take as long as the whole call, as with a short `--timeout-ms`.
#[test]
fn an_address_that_leads_nowhere_leaves_time_for_the_others() {
    let (deaf, (_listener, silent)) = (Deaf::start(), silent());
    let server = Server::start(1, |_, _| put_done());
    let [deaf, silent] = [deaf.address, silent].map(|address| address.to_string());
    client(&[&deaf, &silent, &server.address], 4000).put("k", "v").unwrap();
    // A leader at an unreachable address must leave time, too.
    server.set_leader(Leader { id: id(2), address: deaf.as_str().into() });
    let mut client = client(&[&server.address], 2000);
    client.put("k", "v").unwrap();
    client.put("k", "v").unwrap();
}

#[test]
fn a_node_that_demands_tls_gets_no_secret() {
    for credentials in [Credentials::password("app", "secret"), Credentials::token("secret")] {
        let server = Server::start(1, |_, _| refused(ErrorCode::TlsRequired)).refuse_greetings(ErrorCode::TlsRequired);
        let mut client = client(&[&server.address], 60_000).with_credentials(credentials);
        assert!(client.get("k").unwrap_err().is(ErrorCode::TlsRequired));
        assert!(client.status(&server.address).unwrap_err().is(ErrorCode::TlsRequired));
        assert_eq!(server.state.lock().unwrap().asked, []);
    }
}
