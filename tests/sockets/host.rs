//! The system calls of one process, in the form of the traits that an event loop uses.

use std::fmt;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::RawFd;
use std::sync::Arc;
use std::time::Duration;

use raftkv_net::network::{
    Acceptor, Interest, KernelMemory, Network, OnResolved, Poller, Socket, SocketEvent, SocketLimit, Stream, Token,
    Wake, Waker,
};

use crate::endpoint::{Endpoint, State};
use crate::{PollId, ProcessId, SharedKernel, Time};

/// A call that the owner of the kernel takes part in.
pub enum SystemCall {
    /// Comes before a read, a write or an accept. The owner may let time pass, so that input arrives in the middle of a turn.
    Socket,
    /// The owner must return when this poll is woken, or after the timeout. The timeout is zero if the poll has events already.
    Wait(Option<Duration>),
    /// The owner is the name server.
    LookUp(Arc<str>, OnResolved),
}

#[derive(Clone)]
pub struct Host {
    pub kernel: SharedKernel,
    pub process: ProcessId,
    /// The source address of its connections.
    pub ip: IpAddr,
    /// The kernel is not locked during this call.
    pub on_call: fn(SystemCall),
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.process.fmt(f)
    }
}

impl Host {
    pub fn listen(&self, port: u16) -> Box<dyn Acceptor> {
        let descriptor = self.kernel.lock().listen(self.process, SocketAddr::new(self.ip, port));
        Box::new(SimListener { host: self.clone(), descriptor })
    }
}

impl Network for Host {
    fn poller(&self, waker_token: Token) -> io::Result<(Box<dyn Poller>, Waker)> {
        let mut kernel = self.kernel.lock();
        let (id, descriptor) = (kernel.polls.add(), kernel.new_descriptor());
        kernel.polls.register(id, descriptor, waker_token);
        let waker = SimWaker { kernel: Arc::clone(&self.kernel), descriptor };
        Ok((Box::new(SimPoller { host: self.clone(), id }), Waker(Box::new(waker))))
    }

    fn connect(&self, address: SocketAddr) -> io::Result<Socket> {
        let descriptor = self.kernel.lock().connect(self.process, self.ip, address);
        Ok(Box::new(SimSocket { host: self.clone(), descriptor }))
    }

    fn look_up(&self, address: &Arc<str>, on_resolved: OnResolved) {
        (self.on_call)(SystemCall::LookUp(Arc::clone(address), on_resolved));
    }

    fn draw_process_nonce(&self) -> u64 {
        self.kernel.lock().random.next()
    }
}

struct SimWaker {
    kernel: SharedKernel,
    descriptor: RawFd,
}

impl Wake for SimWaker {
    fn wake(&self) {
        self.kernel.lock().polls.notify(self.descriptor);
    }
}

impl Drop for SimWaker {
    fn drop(&mut self) {
        self.kernel.lock().polls.deregister(self.descriptor);
    }
}

/// It ignores the interest, because the loops ask for all events that a socket can have.
struct SimPoller {
    host: Host,
    id: PollId,
}

impl Poller for SimPoller {
    fn register(&self, socket: RawFd, token: Token, _: Interest) -> io::Result<()> {
        let mut kernel = self.host.kernel.lock();
        let was_registered = kernel.polls.register(self.id, socket, token);
        assert!(!was_registered, "a socket is registered twice");
        if kernel.event(socket, token).is_some() {
            kernel.polls.notify(socket);
        }
        Ok(())
    }

    fn reregister(&self, socket: RawFd, token: Token, interest: Interest) -> io::Result<()> {
        self.deregister(socket)?;
        self.register(socket, token, interest)
    }

    fn deregister(&self, socket: RawFd) -> io::Result<()> {
        if self.host.kernel.lock().polls.deregister(socket) { Ok(()) } else { Err(ErrorKind::NotFound.into()) }
    }

    fn wait(&mut self, events: &mut Vec<SocketEvent>, timeout: Option<Duration>) -> io::Result<()> {
        // epoll counts in milliseconds, and mio rounds up.
        let rounded = timeout.map(|timeout| Duration::from_millis(timeout.as_nanos().div_ceil(1_000_000) as u64));
        let has_events = self.host.kernel.lock().polls.has_events(self.id);
        (self.host.on_call)(SystemCall::Wait(if has_events { Some(Duration::ZERO) } else { rounded }));
        let mut kernel = self.host.kernel.lock();
        events.clear();
        events.extend(
            kernel.polls.take_ready(self.id).into_iter().filter_map(|(socket, token)| kernel.event(socket, token)),
        );
        Ok(())
    }
}

#[derive(Debug)]
struct SimListener {
    host: Host,
    descriptor: RawFd,
}

impl Acceptor for SimListener {
    fn descriptor(&self) -> RawFd {
        self.descriptor
    }

    /// The settings of the kernel size the buffers.
    fn fit_buffers(&self, _: usize) {}

    fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        (self.host.on_call)(SystemCall::Socket);
        let (descriptor, remote) = self.host.kernel.lock().accept(self.descriptor)?;
        Ok((Box::new(SimSocket { host: self.host.clone(), descriptor }), remote))
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        self.host.kernel.lock().close_listener(self.descriptor);
    }
}

#[derive(Debug)]
struct SimSocket {
    host: Host,
    descriptor: RawFd,
}

impl SimSocket {
    fn with<T>(&self, call: impl FnOnce(&mut Endpoint) -> T) -> io::Result<T> {
        self.host.kernel.lock().open(self.descriptor).map(call)
    }
}

impl Stream for SimSocket {
    fn descriptor(&self) -> RawFd {
        self.descriptor
    }

    fn connected(&self, silence: Duration) -> io::Result<bool> {
        self.with(|end| {
            end.output.silence_max = silence.as_nanos() as Time;
            end.take_error().map(|()| end.state == State::Established)
        })?
    }

    fn local_ip(&self) -> Option<IpAddr> {
        Some(self.host.ip)
    }

    fn peek(&self) -> io::Result<u8> {
        self.with(|end| Ok(end.readable()?.first().copied().unwrap_or(0)))?
    }

    fn end_output(&self) -> io::Result<()> {
        self.host.kernel.lock().end_output(self.descriptor)
    }

    fn discard_output_at_close(&self) {
        let _ = self.with(|end| end.resets_at_close = true);
    }

    /// The model does not tell unsent bytes from those in flight.
    fn prepare_multiplexing(&mut self) {}

    fn limit_buffers(&mut self, limit: Option<SocketLimit>) {
        let _ = self.with(|end| end.limit_bytes = limit.map(|limit| limit.bytes));
        self.host.kernel.lock().resume_other_end(self.descriptor);
    }

    /// A write never exceeds the limit.
    fn write_bytes_max(&self) -> usize {
        usize::MAX
    }

    fn kernel_memory(&self) -> KernelMemory {
        self.with(|end| KernelMemory { input_bytes: end.input.len(), output_bytes: end.output.bytes })
            .unwrap_or_default()
    }
}

impl Read for SimSocket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        (self.host.on_call)(SystemCall::Socket);
        self.host.kernel.lock().read(self.descriptor, into)
    }
}

impl Write for SimSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        (self.host.on_call)(SystemCall::Socket);
        self.host.kernel.lock().write(self.descriptor, slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for SimSocket {
    fn drop(&mut self) {
        self.host.kernel.lock().close(self.descriptor);
    }
}
