//! gRPC's calls on one HTTP/2 connection. The client shares its cores with the servers, so this module uses `h2`
//! directly: a call needs no task of its own, and one write carries many calls.
//!
//! ```text
//! | 0: not compressed | length: u32, big-endian | protobuf |
//! ```

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Request, Uri};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

const PREFIX_BYTES: usize = 5;
/// The windows of Go's gRPC grow to this size.
pub const WINDOW_BYTES: u32 = 16 * 1024 * 1024;

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Clones share the connection.
#[derive(Clone)]
pub struct Connection {
    requests: SendRequest<Bytes>,
    authority: Authority,
}

impl Connection {
    /// `endpoint` is `HOST:PORT`.
    pub async fn open(endpoint: &str, window_bytes: u32) -> Result<Connection, Failure> {
        let socket = TcpStream::connect(endpoint).await?;
        socket.set_nodelay(true)?;
        let mut builder = Builder::new();
        builder.initial_window_size(window_bytes).initial_connection_window_size(window_bytes);
        let (requests, connection) = builder.handshake(BatchingSocket { socket, unsent: BytesMut::new() }).await?;
        tokio::spawn(connection);
        Ok(Connection { requests, authority: endpoint.parse()? })
    }

    /// Calls a method with one request and one response.
    pub async fn call<A: Message + Default>(
        &mut self,
        path: &'static str,
        request: impl Message,
    ) -> Result<A, Failure> {
        let (response, mut requests) = self.begin(path).await?;
        requests.send_data(framed(&request), true)?;
        let mut responses = Responses::receive(response, requests).await?;
        let message = responses.next().await?.ok_or("the call ended without a response")?;
        responses.check_trailers().await?;
        Ok(message)
    }

    /// Sends the first requests of a stream, and leaves the stream open.
    pub async fn stream(&mut self, path: &'static str, first: &[impl Message]) -> Result<Responses, Failure> {
        let (response, mut requests) = self.begin(path).await?;
        requests.send_data(first.iter().flat_map(framed).collect(), false)?;
        Responses::receive(response, requests).await
    }

    async fn begin(&mut self, path: &'static str) -> Result<(ResponseFuture, SendStream<Bytes>), Failure> {
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(self.authority.clone());
        let head = Request::post(uri.path_and_query(PathAndQuery::from_static(path)).build()?)
            .header(CONTENT_TYPE, const { HeaderValue::from_static("application/grpc") })
            .header(TE, const { HeaderValue::from_static("trailers") });
        std::future::poll_fn(|context| self.requests.poll_ready(context)).await?;
        Ok(self.requests.send_request(head.body(())?, false)?)
    }
}

fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(length as u32);
    message.encode(&mut bytes).expect("a vector grows");
    bytes.into()
}

/// The messages that the server sends on one stream.
pub struct Responses {
    body: RecvStream,
    unread: Bytes,
    /// Keeps the client's half of the stream open.
    _requests: SendStream<Bytes>,
}

impl Responses {
    async fn receive(response: ResponseFuture, requests: SendStream<Bytes>) -> Result<Responses, Failure> {
        let (head, body) = response.await?.into_parts();
        if body.is_end_stream() && head.headers.contains_key("grpc-status") {
            check_status(&head.headers)?;
        }
        Ok(Responses { body, unread: Bytes::new(), _requests: requests })
    }

    /// `None`: the stream has ended without an error.
    pub async fn next<A: Message + Default>(&mut self) -> Result<Option<A>, Failure> {
        let Some(mut prefix) = self.take(PREFIX_BYTES).await? else {
            return self.check_trailers().await.map(|()| None);
        };
        prefix.advance(1);
        let message = self.take(prefix.get_u32() as usize).await?.ok_or("the stream ended within a message")?;
        Ok(Some(A::decode(message)?))
    }

    /// Returns the next `count` bytes. Only bytes that span several frames are copied.
    async fn take(&mut self, count: usize) -> Result<Option<Bytes>, Failure> {
        let mut joined = Vec::new();
        while joined.len() + self.unread.len() < count {
            if !self.unread.is_empty() {
                joined.reserve_exact(count - joined.len());
                joined.extend_from_slice(&self.unread);
            }
            let Some(frame) = self.body.data().await else { return Ok(None) };
            self.unread = frame?;
            self.body.flow_control().release_capacity(self.unread.len())?;
        }
        let last = self.unread.split_to(count - joined.len());
        if joined.is_empty() {
            return Ok(Some(last));
        }
        joined.extend_from_slice(&last);
        Ok(Some(joined.into()))
    }

    async fn check_trailers(&mut self) -> Result<(), Failure> {
        // The trailers wait after any empty frame of data.
        while self.body.data().await.transpose()?.is_some() {}
        check_status(&self.body.trailers().await?.ok_or("the call ended without a status")?)
    }
}

fn check_status(headers: &HeaderMap) -> Result<(), Failure> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    match text("grpc-status") {
        "0" => Ok(()),
        code => Err(format!("status {code} ({})", text("grpc-message")).into()),
    }
}

/// Collects writes until the connection's task runs again and reads. `h2` flushes after each large frame, which would
/// cost one system call for each put. Go's gRPC batches its writes, too.
struct BatchingSocket {
    socket: TcpStream,
    /// HTTP/2's flow control bounds these bytes.
    unsent: BytesMut,
}

impl BatchingSocket {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let count = ready!(Pin::new(&mut self.socket).poll_write(context, &self.unsent))?;
            self.unsent.advance(count);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for BatchingSocket {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // A full socket must not stop the reading: the server may wait for that.
        let _ = self.poll_send(context)?;
        Pin::new(&mut self.socket).poll_read(context, into)
    }
}

impl AsyncWrite for BatchingSocket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.unsent.is_empty() {
            context.waker().wake_by_ref();
        }
        self.unsent.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
