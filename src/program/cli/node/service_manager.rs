//! Tells systemd about the node: by notifications to the socket in `NOTIFY_SOCKET`, and by the exit status.
//!
//! The crate sd-notify takes each name of a socket for a path, so it only words the notifications.

use std::ffi::OsStr;
use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::ExitCode;

use raftkv_disk::as_root;
use sd_notify::NotifyState;

/// `EX_TEMPFAIL` of sysexits.h. systemd shows it by that name.
const TEMPORARY_FAILURE: u8 = 75;

/// The exit status for a temporary failure of a start, if the unit has asked for one.
///
/// The released status 10 also stands for a wrong configuration, which no restart repairs. So a unit that stops at status 10 sets
/// this variable, and all other callers keep the released status.
pub(crate) fn retry_status() -> Option<ExitCode> {
    let value = std::env::var("RAFTKV_EXIT_TEMPFAIL").ok()?;
    value.trim().eq_ignore_ascii_case("on").then_some(ExitCode::from(TEMPORARY_FAILURE))
}

/// Tells systemd, if it has started the node.
pub(crate) fn notify(state: NotifyState<'_>) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else { return };
    if let Err(error) = as_root(|| send(&name, &format!("{state}\n"))) {
        log::warn!("the service manager at NOTIFY_SOCKET can't be reached: {error}");
    }
}

fn send(name: &OsStr, notification: &str) -> io::Result<()> {
    UnixDatagram::unbound()?.send_to_addr(notification.as_bytes(), &address_of(name)?).map(drop)
}

/// A name that begins with `@` is in Linux's abstract namespace.
fn address_of(name: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = name.as_encoded_bytes().strip_prefix(b"@") {
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(name)
}
