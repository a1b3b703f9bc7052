//! The thread `readiness`, which tells the log and systemd when the node can serve, and then ends.
//!
//! Tools send their first request as soon as they see either sign, and don't repeat it.

use std::time::Duration;

use raftkv_base::limits::ETCD_LEVEL;
use raftkv_net::LocalAccess;
use sd_notify::NotifyState;

use super::cluster;
use super::flags::Flags;
use crate::node::notify;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub fn announce_later(flags: Flags, access: LocalAccess) -> Result<(), String> {
    let run = move || {
        while !(can_serve(&access) && cluster::is_published(&flags, &access)) {
            std::thread::sleep(POLL_INTERVAL);
        }
        log::info!("ready to serve client requests");
        notify(NotifyState::Ready);
    };
    let thread = std::thread::Builder::new().name("readiness".to_string()).spawn(run);
    thread.map(drop).map_err(|error| format!("the thread that reports readiness can't be started: {error}"))
}

fn can_serve(access: &LocalAccess) -> bool {
    let shared = &access.shared;
    shared.served.has_caught_up()
        && shared.served.level() >= ETCD_LEVEL
        && shared.status.leaderless_since().is_none()
        && !shared.status.is_stopping()
}
