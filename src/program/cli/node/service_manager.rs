//! Sends notifications to the socket in `NOTIFY_SOCKET`. The crate sd-notify takes each name for a path, so it only words them.

use std::ffi::OsStr;
use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use raftkv_disk::as_root;
use sd_notify::NotifyState;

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
