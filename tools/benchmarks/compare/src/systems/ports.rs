//! Chooses ports on loopback. The servers must know their ports before they start.

use std::collections::VecDeque;
use std::io;
use std::net::TcpListener;
use std::sync::Mutex;

const RECENT_PORTS_MAX: usize = 1000;
/// The kernel may offer these ports again, because their servers need not listen yet.
static RECENT_PORTS: Mutex<VecDeque<u16>> = Mutex::new(VecDeque::new());

/// Ports that were free a moment ago, and that no recent call has returned.
pub fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    let mut recent = RECENT_PORTS.lock().expect("no holder panics");
    let mut ports = Vec::new();
    // Each offered port stays bound until the end, so that the loop ends even if few ports are free.
    let mut listeners = Vec::new();
    while ports.len() < count {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let port = listener.local_addr()?.port();
        listeners.push(listener);
        if !recent.contains(&port) {
            recent.push_front(port);
            ports.push(port);
        }
    }
    recent.truncate(RECENT_PORTS_MAX);
    Ok(ports)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn separate_calls_return_distinct_ports() {
        let ports: BTreeSet<u16> = (0..200).flat_map(|_| free_ports(3).unwrap()).collect();
        assert_eq!(ports.len(), 600);
    }
}
