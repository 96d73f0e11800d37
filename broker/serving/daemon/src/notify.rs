//! Notifications to the service manager, as in sd_notify(3).

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tracing::warn;

/// The node serves.
pub const READY: &str = "READY=1\n";
/// The node has begun to stop.
pub const STOPPING: &str = "STOPPING=1\n";

/// How long a service manager whose queue is full may hold up the node.
const SEND_LIMIT: Duration = Duration::from_secs(5);

/// Whether the node runs under a service manager.
pub fn is_managed() -> bool {
    socket().is_some()
}

fn socket() -> Option<OsString> {
    std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty())
}

/// Sends `state` if the node runs under a service manager. A failure is no reason to stop serving.
pub fn notify(state: &str) {
    let Some(socket) = socket() else { return };
    if let Err(error) = send(&socket, state) {
        warn!(%error, "cannot send {} to the service manager at {} (NOTIFY_SOCKET)", state.trim_end(), socket.display());
    }
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_LIMIT))?;
    sender.send_to_addr(state.as_bytes(), &address).map(drop)
}
