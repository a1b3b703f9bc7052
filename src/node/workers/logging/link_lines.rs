//! Chooses the log lines about the connections to peers. Each change gets one line, and a connection that often breaks
//! gets few. Pure.

use std::collections::BTreeMap;

use raftkv_base::limits::WARNING_PAUSE;
use raftkv_base::{Moment, NodeId};

use crate::limits::LINK_LINES_MAX;

/// One [`PeerLines`] for each peer.
#[derive(Default)]
pub struct LinkLines(BTreeMap<NodeId, PeerLines>);

struct PeerLines {
    /// The latest line, and whether the log has it.
    newest: String,
    is_logged: bool,
    /// The number of lines since `since`.
    count: u32,
    since: Moment,
}

impl LinkLines {
    /// Takes the new state of the connection to `peer` as a line. Returns the line that the log needs now.
    pub fn on_change(&mut self, now: Moment, peer: NodeId, line: String) -> Option<String> {
        let new = || PeerLines { newest: String::new(), is_logged: true, count: 0, since: now };
        let lines = self.0.entry(peer).or_insert_with(new);
        if lines.newest == line {
            return None; // each failed dial reports its reason again
        }
        (lines.newest, lines.is_logged) = (line, false);
        lines.next(now)
    }

    /// Returns the last held-back line of each peer, as soon as the log may have another line about this peer.
    pub fn on_turn(&mut self, now: Moment) -> Vec<String> {
        let held_back = self.0.values_mut().filter(|lines| !lines.is_logged);
        held_back.filter_map(|lines| lines.next(now)).collect()
    }
}

impl PeerLines {
    fn next(&mut self, now: Moment) -> Option<String> {
        if now.since(self.since) >= WARNING_PAUSE {
            (self.count, self.since) = (0, now);
        }
        if self.count >= LINK_LINES_MAX {
            return None;
        }
        self.count += 1;
        self.is_logged = true;
        let rest = if self.count == LINK_LINES_MAX {
            format!(" (it comes and goes: the next line about it follows after {} s)", WARNING_PAUSE.as_secs())
        } else {
            String::new()
        };
        Some(format!("{}{rest}", self.newest))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::ZERO + Duration::from_millis(ms)
    }

    #[test]
    fn each_change_is_logged_once_and_the_same_reason_not_again() {
        let (mut lines, peer) = (LinkLines::default(), NodeId::new(2).unwrap());
        let mut change = |ms, line: &str| lines.on_change(at(ms), peer, line.to_string());
        assert_eq!(change(0, "refused").as_deref(), Some("refused"));
        assert_eq!(change(100, "refused"), None);
        assert_eq!(change(200, "connected").as_deref(), Some("connected"));
        assert_eq!(change(300, "refused").as_deref(), Some("refused"));
    }

    #[test]
    fn a_connection_that_comes_and_goes_gets_few_lines_and_its_last_state_is_logged_in_the_end() {
        let (mut lines, peer) = (LinkLines::default(), NodeId::new(2).unwrap());
        let mut logged = Vec::new();
        for ms in (0..120_000).step_by(50) {
            let line = if ms % 100 == 0 { "connected" } else { "no connection" };
            logged.extend(lines.on_change(at(ms), peer, line.to_string()));
            logged.extend(lines.on_turn(at(ms)));
        }
        assert_eq!(logged.len(), 4 * LINK_LINES_MAX as usize, "{logged:?}");
        assert_eq!(lines.on_change(at(119_990), peer, "for good".to_string()), None);
        assert_eq!(lines.on_turn(at(119_999)), Vec::<String>::new());
        assert_eq!(lines.on_turn(at(120_000)), ["for good"]);
        assert_eq!(lines.on_turn(at(999_999)), Vec::<String>::new());
    }
}
