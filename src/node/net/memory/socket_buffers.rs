//! Measures and limits the kernel's buffers for one TCP socket. A control group of version 2 charges these buffers to the node.
//!
//! Linux grows the buffers of a busy socket to several MiB, which a distant client needs for its full rate. So the node limits
//! them only while its memory is short.
//!
//! | buffers | event | next state |
//! |---|---|---|
//! | initial | the client sends a full packet; in a crowd, a whole usual window | automatic: the kernel sizes them |
//! | any | the port is short of memory | limited |
//! | limited | the shortage is over | initial |
//!
//! TCP can't take back a window that it has offered: with a smaller buffer, the kernel would drop the surplus. But only the buffer
//! bounds an unread socket, because a clamped window opens again and again. So a limit clamps the future windows, and the buffer
//! shrinks as the client uses up the offered one. Beyond [`SocketLimit::promised_bytes_max`], the buffer shrinks anyway. On a small node,
//! the sockets also begin with a small window ([`prepare_listener`]). That window holds the first flight of TCP's slow start, so it costs no round trip.
//!
//! All errors are ignored: the socket may have closed, or be a Unix domain socket.

use std::ffi::c_int;
use std::os::fd::{AsRawFd, BorrowedFd};

use raftkv_interthread::memory_shares::MemoryShares;
use socket2::SockRef;

/// The options of Linux that neither socket2 nor rustix has. `SO_BUF_LOCK` needs Linux 5.15.
const SO_MEMINFO: c_int = 55;
const SO_BUF_LOCK: c_int = 72;
const SOCK_RCVBUF_LOCK: c_int = 2;
const TCP_WINDOW_CLAMP: c_int = 10;
const TCP_INFO: c_int = 11;

/// The position of `tcpi_rcv_wnd` in `TCP_INFO`, in words. It needs Linux 6.2.
const OFFERED_WINDOW_WORD: usize = 58;

/// The least limit for each direction.
const LIMIT_BYTES_MIN: usize = 16 * 1024;
/// No limit shortens a write of this size. So a short reply saves the call that asks its socket for the limit.
pub const UNLIMITED_WRITE_BYTES: usize = LIMIT_BYTES_MIN / 2;
/// The kernel's own limits are about this large.
const LIMIT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A receive buffer must hold this many segments. With a window below one segment, the sender waits for a timer each time.
const SEGMENTS_MIN: usize = 4;
/// The window with which the kernel begins by default.
const USUAL_WINDOW_BYTES: usize = 64 * 1024;
/// A read of this size may be a full packet, on any link that carries IPv6.
const FULL_PACKET_BYTES: usize = 1200;
/// Linux offers half of this receive buffer as the window, and a new connection sends ten packets at once.
const INITIAL_RECEIVE_BYTES: usize = 32 * 1024;
/// The share of a port is small unless it holds the usual windows of this many sockets.
const PLANNED_SOCKETS: usize = 1000;

/// Both sizes are powers of two, so that they seldom change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketLimit {
    /// The limit for each direction.
    pub bytes: usize,
    /// The largest receive buffer that an offered window may keep. The windows of thousands of sockets would exceed the node's
    /// memory, so their senders must repeat some packets instead.
    pub promised_bytes_max: usize,
}

impl SocketLimit {
    /// The limit for each of these `sockets`. `None`: they need none.
    pub fn fair(shares: MemoryShares, sockets: usize) -> Option<SocketLimit> {
        let [bytes, promised_bytes_max] = [shares.port_sockets_bytes(), shares.promised_sockets_bytes()]
            .map(|total_bytes| 1 << (total_bytes / sockets.max(1)).max(LIMIT_BYTES_MIN).ilog2());
        (bytes < LIMIT_BYTES_MAX).then_some(SocketLimit { bytes, promised_bytes_max })
    }
}

/// Gives the future sockets of a listener a small receive buffer, if the port's `share_bytes` are small.
pub fn prepare_listener(listener: BorrowedFd<'_>, share_bytes: usize) {
    if share_bytes >= PLANNED_SOCKETS * USUAL_WINDOW_BYTES {
        return;
    }
    let socket = SockRef::from(&listener);
    // Without the option to unlock its size, a buffer could never grow. Segments on loopback would have 64 KiB.
    if set_option(listener, libc::SOL_SOCKET, SO_BUF_LOCK, 0)
        && socket.set_tcp_mss((LIMIT_BYTES_MIN / SEGMENTS_MIN) as u32).is_ok()
    {
        // Linux doubles the value.
        let _ = socket.set_recv_buffer_size(INITIAL_RECEIVE_BYTES / 2);
        set_option(listener, libc::SOL_SOCKET, SO_BUF_LOCK, 0);
    }
}

/// The memory that the kernel holds for one socket.
#[derive(Clone, Copy, Debug, Default)]
pub struct KernelMemory {
    pub input_bytes: usize,
    pub output_bytes: usize,
}

impl KernelMemory {
    pub fn bytes(self) -> usize {
        self.input_bytes + self.output_bytes
    }

    pub fn from_socket(socket: BorrowedFd<'_>) -> KernelMemory {
        let counters = get_words::<9>(socket, libc::SOL_SOCKET, SO_MEMINFO, 0);
        // The order is that of <linux/sock_diag.h>. A Unix domain socket counts its output only as `sent`.
        let [received, _, sent, _, _, queued, ..] = counters.map(|bytes| bytes as usize);
        KernelMemory { input_bytes: received, output_bytes: queued.max(sent) }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Sizing {
    #[default]
    Initial,
    Automatic,
    Limited(SocketLimit),
}

/// The settings that the node has given to the buffers of one socket.
#[derive(Debug, Default)]
pub struct SocketBuffers {
    sizing: Sizing,
    /// The receive buffer of a limited socket is still above its limit.
    is_shrinking: bool,
    /// The initial window stays until the client has sent this much more.
    narrow_bytes: usize,
    /// The limit on unsent bytes that holds without a shortage. 0 stands for the system's default.
    unsent_bytes_max: u32,
}

impl SocketBuffers {
    /// The most bytes for one write, if the buffers are limited. The kernel checks its limit only before it begins a packet, and
    /// would fill that packet up to 64 KiB. So each write must also end its packet.
    #[inline]
    pub fn write_bytes_max(&self) -> Option<usize> {
        if let Sizing::Limited(limit) = self.sizing { Some(limit.bytes / 2) } else { None }
    }

    pub fn set_unsent_bytes_max(&mut self, socket: BorrowedFd<'_>, bytes: u32) {
        self.unsent_bytes_max = bytes;
        self.apply_unsent_limit(socket);
    }

    /// Limits only the bytes that TCP has not sent yet. The bytes in flight to a distant client stay unlimited.
    fn apply_unsent_limit(&self, socket: BorrowedFd<'_>) {
        let bytes = match self.write_bytes_max().map(|bytes| bytes as u32) {
            Some(limited) if self.unsent_bytes_max == 0 || limited < self.unsent_bytes_max => limited,
            _ => self.unsent_bytes_max,
        };
        #[cfg(target_os = "linux")]
        let _ = SockRef::from(&socket).set_tcp_notsent_lowat(bytes);
    }

    /// `None` lifts the limit. Call this regularly, so that the receive buffer can shrink.
    pub fn limit(&mut self, socket: BorrowedFd<'_>, limit: Option<SocketLimit>) {
        let sizing = limit.map_or(Sizing::Initial, Sizing::Limited);
        if (sizing == self.sizing && !self.is_shrinking) || (limit.is_none() && self.sizing == Sizing::Automatic) {
            return;
        }
        let options = SockRef::from(&socket);
        let (Ok(segment_bytes), Ok(present_bytes)) = (options.tcp_mss(), options.recv_buffer_size()) else { return };
        self.sizing = sizing;
        self.is_shrinking = false;
        // The kernel's own growth of the buffer would lift the clamp. The kernel needs twice the window for its packets.
        set_option(socket, libc::SOL_SOCKET, SO_BUF_LOCK, if limit.is_some() { SOCK_RCVBUF_LOCK } else { 0 });
        let least_bytes = limit.map_or(usize::MAX, |limit| limit.bytes).max(SEGMENTS_MIN * segment_bytes as usize);
        set_option(socket, libc::IPPROTO_TCP, TCP_WINDOW_CLAMP, (least_bytes.min(present_bytes) / 2) as c_int);
        self.apply_unsent_limit(socket);
        let Some(limit) = limit else { return };
        // The margin holds the overhead of small packets.
        let final_bytes = (2 * limit.bytes).min(limit.promised_bytes_max).max(least_bytes);
        let needed_bytes = promised_bytes(socket).min(limit.promised_bytes_max).max(final_bytes);
        if needed_bytes < present_bytes {
            // Linux doubles the value.
            let _ = options.set_recv_buffer_size(needed_bytes / 2);
        }
        self.is_shrinking = needed_bytes.min(present_bytes) > final_bytes;
    }

    #[inline]
    pub fn on_read(&mut self, socket: BorrowedFd<'_>, bytes: usize) {
        if bytes >= FULL_PACKET_BYTES && self.sizing == Sizing::Initial {
            self.narrow_bytes = self.narrow_bytes.saturating_sub(bytes);
            if self.narrow_bytes == 0 {
                self.make_automatic(socket);
            }
        }
    }

    /// A wave of slow uploads would otherwise get all its windows before the node notices a shortage.
    pub fn join_crowd(&mut self) {
        self.narrow_bytes = USUAL_WINDOW_BYTES;
    }

    /// The kernel grows a buffer only if the client beats its best rate so far, which a small window prevents. So this function
    /// first restores the window. `SO_RCVLOWAT` does that beyond the system's low limit for `SO_RCVBUF`.
    #[cold]
    fn make_automatic(&mut self, socket: BorrowedFd<'_>) {
        self.sizing = Sizing::Automatic;
        set_option(socket, libc::SOL_SOCKET, libc::SO_RCVLOWAT, USUAL_WINDOW_BYTES as c_int);
        set_option(socket, libc::SOL_SOCKET, libc::SO_RCVLOWAT, 1);
    }
}

/// The receive buffer that holds the socket's input and its offered window. It is huge if the kernel does not tell the window.
fn promised_bytes(socket: BorrowedFd<'_>) -> usize {
    let [.., offered_bytes] =
        get_words::<{ OFFERED_WINDOW_WORD + 1 }>(socket, libc::IPPROTO_TCP, TCP_INFO, u32::MAX / 4);
    KernelMemory::from_socket(socket).input_bytes + 2 * offered_bytes as usize
}

/// Reads an option. The words that the kernel does not know keep the value `default`.
#[allow(unsafe_code)]
fn get_words<const COUNT: usize>(socket: BorrowedFd<'_>, level: c_int, name: c_int, default: u32) -> [u32; COUNT] {
    let mut words = [default; COUNT];
    let mut length = size_of_val(&words) as libc::socklen_t;
    if cfg!(target_os = "linux") {
        // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes.
        unsafe { libc::getsockopt(socket.as_raw_fd(), level, name, words.as_mut_ptr().cast(), &raw mut length) };
    }
    words
}

/// Returns whether the kernel has accepted the option.
#[allow(unsafe_code)]
fn set_option(socket: BorrowedFd<'_>, level: c_int, name: c_int, value: c_int) -> bool {
    let length = size_of_val(&value) as libc::socklen_t;
    // SAFETY: the descriptor is open, and the kernel reads `length` bytes of `value`.
    cfg!(target_os = "linux")
        && unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, (&raw const value).cast(), length) } == 0
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    use rustix::net::RecvFlags;

    use super::*;

    #[test]
    fn a_new_socket_of_a_small_node_takes_the_first_flight_of_slow_start_without_a_read() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        prepare_listener(listener.as_fd(), 0);
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (socket, _) = listener.accept().unwrap();
        assert_eq!(SockRef::from(&socket).recv_buffer_size().unwrap(), INITIAL_RECEIVE_BYTES);
        let mut flight = [7; 10 * 1460];
        client.write_all(&flight).unwrap();
        socket.set_read_timeout(Some(wait::WAIT_MAX)).unwrap();
        let peeked = rustix::net::recv(&socket, &mut flight, RecvFlags::PEEK | RecvFlags::WAITALL);
        assert_eq!(peeked.map(|(bytes, _)| bytes), Ok(10 * 1460));
    }

    #[test]
    fn a_socket_in_a_crowd_gets_the_usual_window_only_after_its_client_has_sent_that_much() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        prepare_listener(listener.as_fd(), 0);
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (socket, _) = listener.accept().unwrap();
        let mut buffers = SocketBuffers::default();
        buffers.join_crowd();
        let is_wide = [(); 2].map(|()| {
            buffers.on_read(socket.as_fd(), USUAL_WINDOW_BYTES / 2);
            SockRef::from(&socket).recv_buffer_size().unwrap() >= USUAL_WINDOW_BYTES
        });
        assert_eq!(is_wide, [false, true]);
    }

    #[test]
    fn a_wide_buffer_shrinks_only_as_its_window_is_used_up_or_for_a_crowd() {
        for promised_bytes_max in [LIMIT_BYTES_MIN, 1 << 20] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            SockRef::from(&listener).set_tcp_mss(1400).unwrap();
            SockRef::from(&listener).set_recv_buffer_size(USUAL_WINDOW_BYTES).unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            client.set_nodelay(true).unwrap();
            let (mut socket, _) = listener.accept().unwrap();
            let mut buffers = SocketBuffers::default();
            let sizes = Vec::from_iter((0..100).map(|_| {
                buffers.limit(socket.as_fd(), Some(SocketLimit { bytes: LIMIT_BYTES_MIN, promised_bytes_max }));
                client.write_all(&[7; 2000]).unwrap();
                std::io::Read::read_exact(&mut socket, &mut [0; 2000]).unwrap();
                SockRef::from(&socket).recv_buffer_size().unwrap()
            }));
            let tells_window = promised_bytes(socket.as_fd()) < 1 << 20;
            if promised_bytes_max == LIMIT_BYTES_MIN {
                assert_eq!(sizes[0], LIMIT_BYTES_MIN);
            } else {
                assert!(sizes[0] >= USUAL_WINDOW_BYTES, "{sizes:?}");
                assert_eq!(sizes[99] == 2 * LIMIT_BYTES_MIN, tells_window, "{sizes:?}");
            }
        }
    }

    #[test]
    fn a_limited_socket_keeps_its_buffer_and_gets_a_wide_window_after_the_shortage() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        SockRef::from(&listener).set_tcp_mss(1400).unwrap();
        prepare_listener(listener.as_fd(), 0);
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (socket, _) = listener.accept().unwrap();
        let receive_bytes = || SockRef::from(&socket).recv_buffer_size().unwrap();
        let mut buffers = SocketBuffers::default();
        buffers.limit(socket.as_fd(), Some(SocketLimit { bytes: LIMIT_BYTES_MIN, promised_bytes_max: usize::MAX }));
        client.set_nonblocking(true).unwrap();
        while client.write(&[7; 8192]).is_ok() {}
        socket.peek(&mut [0]).unwrap();
        buffers.on_read(socket.as_fd(), FULL_PACKET_BYTES);
        let held_bytes = KernelMemory::from_socket(socket.as_fd()).input_bytes;
        assert!((1..=2 * INITIAL_RECEIVE_BYTES).contains(&held_bytes), "{held_bytes}");
        assert_eq!(receive_bytes(), INITIAL_RECEIVE_BYTES);
        buffers.limit(socket.as_fd(), None);
        buffers.on_read(socket.as_fd(), FULL_PACKET_BYTES);
        assert!(receive_bytes() >= USUAL_WINDOW_BYTES, "{}", receive_bytes());
    }
}
