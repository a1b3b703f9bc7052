//! Encrypts one connection. The caller owns the socket, which may block or not.
//!
//! A session differs from its socket in three ways:
//!
//! 1. A read can leave input that no event reports, also after `WouldBlock`: see [`TlsSession::may_have_input`].
//! 2. Reads drive the handshake. Until its end, each write returns `WouldBlock`.
//! 3. A write counts bytes only after the socket has taken them. After `WouldBlock`, the next write must begin with the same
//!    bytes. So a caller without output of its own has no output here either.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::{Buf, BytesMut};
use raftkv_base::guard::{Guard, mutant};
use rustls::HandshakeKind;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;

use super::lifetime::Lifetime;
use super::names::{common_name, last_common_name};
use super::reasons::{explain_alert, refusal};
use super::verifier::Verifier;

#[derive(Debug)]
#[doc(hidden)]
pub struct TlsSession {
    connection: rustls::Connection,
    /// For the check after the handshake, with the name of the dialed server. It stays if the check fails.
    unchecked: Option<(Arc<Verifier>, Option<ServerName<'static>>)>,
    /// The dates of the chain that this side shows.
    shown: Option<Lifetime>,
    /// Decrypted input that did not fit into the caller's buffer.
    input: BytesMut,
    /// Bytes of the caller's output that are encrypted, but not counted yet.
    uncounted_bytes: usize,
    /// The last read has not emptied the socket: it has filled the buffer, or has returned held input instead.
    socket_may_have_input: bool,
    has_ended: bool,
    received_bytes: usize,
}

impl TlsSession {
    pub(super) fn new(
        connection: rustls::Connection,
        verifier: Arc<Verifier>,
        server: Option<ServerName<'static>>,
        shown: Option<Lifetime>,
    ) -> TlsSession {
        TlsSession {
            connection,
            unchecked: Some((verifier, server)),
            shown,
            input: BytesMut::new(),
            uncounted_bytes: 0,
            socket_may_have_input: false,
            has_ended: false,
            received_bytes: 0,
        }
    }

    pub fn is_handshaking(&self) -> bool {
        self.unchecked.is_some()
    }

    /// Whether a full socket has interrupted the handshake. The caller must then read as soon as the socket is writable.
    pub fn has_unsent_handshake(&self) -> bool {
        self.is_handshaking() && self.connection.wants_write()
    }

    pub fn is_resumed(&self) -> bool {
        self.connection.handshake_kind() == Some(HandshakeKind::Resumed)
    }

    /// Ends the handshake. The certificate in a session ticket may have expired since its full handshake.
    fn check_if_resumed(&mut self) -> Result<(), rustls::Error> {
        if let Some((verifier, server)) = self.unchecked.as_ref().filter(|_| self.is_resumed())
            && let Some((first, rest)) = self.chain().split_first()
        {
            match server {
                Some(name) => _ = verifier.verify_server_cert(first, rest, name, &[], UnixTime::now())?,
                None => _ = verifier.verify_client_cert(first, rest, UnixTime::now())?,
            }
        }
        self.unchecked = None;
        Ok(())
    }

    /// Whether the other side has proved that it owns a trusted certificate.
    pub fn is_authenticated(&self) -> bool {
        !self.is_handshaking() && !self.chain().is_empty()
    }

    /// The common name of the other side's verified certificate. `None` also if its subject has several.
    pub fn common_name(&self) -> Option<String> {
        common_name(self.chain().first().filter(|_| self.is_authenticated())?)
    }

    /// Like [`TlsSession::common_name`], but the last of several names counts, as in etcd.
    pub fn last_common_name(&self) -> Option<String> {
        last_common_name(self.chain().first().filter(|_| self.is_authenticated())?)
    }

    pub(super) fn is_tls_1_3(&self) -> bool {
        self.connection.protocol_version() == Some(rustls::ProtocolVersion::TLSv1_3)
    }

    pub(super) fn chain(&self) -> &[CertificateDer<'static>] {
        self.connection.peer_certificates().unwrap_or_default()
    }

    /// Whether the next read returns without the socket.
    pub fn holds_input(&self) -> bool {
        !self.input.is_empty() || self.has_ended
    }

    /// Whether the caller must read again before it waits for an edge-triggered event.
    pub fn may_have_input(&self) -> bool {
        self.holds_input() || self.socket_may_have_input
    }

    pub fn held_bytes(&self) -> usize {
        self.input.capacity() + self.uncounted_bytes
    }

    /// The part of [`TlsSession::held_bytes`] that is output.
    pub fn unsent_bytes(&self) -> usize {
        self.uncounted_bytes
    }

    /// All bytes that the socket has delivered.
    pub fn received_bytes(&self) -> usize {
        self.received_bytes
    }

    /// Reads the socket once at most. An end without `close_notify` counts as an end, because all protocols of raftkv notice
    /// an incomplete request.
    pub fn read(&mut self, socket: &mut (impl Read + Write), into: &mut [u8]) -> io::Result<usize> {
        self.receive(socket, into)?;
        let length = self.input.len().min(into.len());
        self.input.copy_to_slice(&mut into[..length]);
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
        if length > 0 || self.has_ended { Ok(length) } else { Err(ErrorKind::WouldBlock.into()) }
    }

    /// The first half of [`TlsSession::read`]: the decrypted input stays in the session. `into` is only scratch space.
    pub fn receive(&mut self, socket: &mut (impl Read + Write), into: &mut [u8]) -> io::Result<()> {
        // New bytes may have arrived behind the held input, and their edge-triggered event does not come again.
        self.socket_may_have_input =
            self.holds_input() && (self.socket_may_have_input || !mutant(Guard::TlsReadinessKept));
        if !self.holds_input() {
            let received = socket.read(into).and_then(|length| {
                self.socket_may_have_input = length == into.len();
                self.has_ended = length == 0;
                self.received_bytes = self.received_bytes.saturating_add(length);
                self.decrypt(&into[..length])
            });
            // This sends the handshake and alerts. The next write reports a failure.
            let _ = self.flush(socket);
            received?;
        }
        if self.has_ended && self.is_handshaking() {
            return Err(io::Error::new(
                ErrorKind::UnexpectedEof,
                "it has ended the TLS handshake; does it run without certificates?",
            ));
        }
        Ok(())
    }

    /// Takes the input that the caller has read before this session existed.
    pub fn begin_with(&mut self, socket: &mut impl Write, received: &[u8]) -> io::Result<()> {
        self.received_bytes += received.len();
        let decrypted = self.decrypt(received);
        let _ = self.flush(socket);
        decrypted
    }

    fn decrypt(&mut self, mut received: &[u8]) -> io::Result<()> {
        while !received.is_empty() && !self.has_ended {
            self.connection.read_tls(&mut received)?;
            let state = self.connection.process_new_packets();
            let state = state.map_err(|error| refusal(&explain_alert(error, self.shown, SystemTime::now())))?;
            if self.unchecked.is_some() && !self.connection.is_handshaking() {
                self.check_if_resumed().map_err(|error| refusal(&error))?;
            }
            let start = self.input.len();
            self.input.resize(start + state.plaintext_bytes_to_read(), 0);
            self.connection.reader().read_exact(&mut self.input[start..])?;
            self.has_ended = state.peer_has_closed();
        }
        Ok(())
    }

    pub fn write(&mut self, socket: &mut impl Write, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush(socket)?;
        if self.is_handshaking() {
            return Err(ErrorKind::WouldBlock.into());
        }
        if self.uncounted_bytes == 0 {
            self.uncounted_bytes = self.connection.writer().write_vectored(slices)?;
            self.flush(socket)?;
        }
        let counted = self.uncounted_bytes.min(slices.iter().map(|slice| slice.len()).sum());
        self.uncounted_bytes -= counted;
        Ok(counted)
    }

    /// Announces the end of the output, if the socket's buffer has space for that.
    pub fn end_output(&mut self, socket: &mut impl Write) {
        self.connection.send_close_notify();
        let _ = self.flush(socket);
    }

    pub(super) fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.connection.wants_write() {
            if self.connection.write_tls(&mut PlainSend(socket))? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }
}

/// rustls always writes a list of slices. For one slice, `send` is faster than `writev`.
struct PlainSend<'a, S>(&'a mut S);

impl<S: Write> Write for PlainSend<'_, S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        if let [only] = slices { self.0.write(only) } else { self.0.write_vectored(slices) }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
