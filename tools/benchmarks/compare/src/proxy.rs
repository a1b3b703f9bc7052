//! A TCP proxy on loopback that delays all bytes. Each direction of a connection has a thread that reads, and a thread that
//! writes. TCP's own acknowledgements are not delayed, so the distance does not slow the growth of TCP's windows.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

const CHUNK_BYTES_MAX: usize = 128 * 1024;
/// With this many chunks under way in one direction, the proxy stops reading.
const CHUNKS_MAX: usize = 512;

/// Accepts connections until it is dropped. A connection lasts until one of its ends closes it.
pub struct DelayingProxy {
    pub port: u16,
    is_open: Arc<AtomicBool>,
}

impl DelayingProxy {
    pub fn start(server_port: u16, round_trip: Duration) -> io::Result<DelayingProxy> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let is_open = Arc::new(AtomicBool::new(true));
        let proxy = DelayingProxy { port: listener.local_addr()?.port(), is_open: Arc::clone(&is_open) };
        thread::spawn(move || {
            for client in listener.incoming().take_while(|_| is_open.load(Ordering::SeqCst)).flatten() {
                // The server may not listen yet. The client then sees a closed connection, and dials again.
                let _ = connect(client, server_port, round_trip / 2);
            }
        });
        Ok(proxy)
    }
}

impl Drop for DelayingProxy {
    fn drop(&mut self) {
        self.is_open.store(false, Ordering::SeqCst);
        // Wakes the thread that accepts.
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
    }
}

fn connect(client: TcpStream, server_port: u16, delay: Duration) -> io::Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port))?;
    forward(client.try_clone()?, server.try_clone()?, delay)?;
    forward(server, client, delay)
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = mpsc::sync_channel(CHUNKS_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES_MAX];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, chunk) in chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_pass_in_both_directions_before_the_end_of_the_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = DelayingProxy::start(listener.local_addr().unwrap().port(), Duration::from_millis(1)).unwrap();
        let mut client = TcpStream::connect((Ipv4Addr::LOCALHOST, proxy.port)).unwrap();
        client.write_all(b"echo").unwrap();
        let (server, _) = listener.accept().unwrap();
        io::copy(&mut (&server).take(4), &mut &server).unwrap();
        drop(server);
        assert_eq!(io::read_to_string(client).unwrap(), "echo");
    }
}
