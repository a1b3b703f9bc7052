//! One command a line. [`LineReader`] knows the commands; this file finds the lines, and keeps their open replies.

use bytes::{Bytes, BytesMut};
use raftkv_api::{
    CloseReason, Error, ErrorCode, IfNotLeading, ReadBy, Record, Reply, Request, SimpleRead, SimpleRequest,
    TraceCommand,
};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::LINE_BYTES_MAX;

use super::listing::{ListingCursor, PagedReply};
use super::watching::WatchReply;
use super::{Next, PendingReplies, Protocol, ReplyLength, ReplyRemainder};
use crate::{LineCommand, LineForm, LineReader};

#[derive(Debug)]
pub struct Lines {
    page_keys: usize,
    /// The input has no LF before this offset. So a line that arrives in parts is searched only once.
    scanned_bytes: usize,
    /// No line has been taken yet.
    is_first: bool,
    reader: LineReader,
    /// The open replies, which wait for the node.
    open: PendingReplies<OpenReply>,
    /// Memory of the open listings and watches.
    open_replies_bytes: usize,
    traced: Option<Box<TracedLine>>,
}

/// A line with `TRACE` makes three requests, each after the reply to the one before.
///
/// | state | next request | next state |
/// |---|---|---|
/// | none | the beginning of the trace | `Waiting` |
/// | `Waiting` | the line's own command | `Running` |
/// | `Running` | the end of the trace, whose reply is the timeline | none |
#[derive(Debug)]
enum TracedLine {
    Waiting(LineCommand),
    Running,
}

#[derive(Debug)]
enum OpenReply {
    /// One [`Reply`] of the node holds the whole text.
    Whole(LineForm),
    Paged(Box<PagedReply>),
    Watch(Box<WatchReply>),
    /// The beginning of a trace. The client sees no reply.
    Silent,
}

impl Lines {
    /// `page_keys`: the most keys that one part of a listing holds.
    pub fn new(page_keys: usize) -> Lines {
        Lines {
            page_keys,
            scanned_bytes: 0,
            is_first: true,
            reader: LineReader::default(),
            open: PendingReplies::default(),
            open_replies_bytes: 0,
            traced: None,
        }
    }

    /// The error for a client that did not complete its first line in time, if `input` shows the cause.
    pub fn why_incomplete(&self, input: &[u8]) -> Option<BytesMut> {
        let refused = crate::check_returns(input).err().filter(|_| self.is_first)?;
        Some(BytesMut::from(&error(refused)[..]))
    }

    /// Whether a traced line waits for a reply. The connection must not decode meanwhile.
    #[inline]
    pub fn is_paused(&self) -> bool {
        self.traced.is_some() && self.open.newest().is_some()
    }

    /// Whether the newest open reply is a watch that no later command has ended.
    #[inline]
    pub fn is_watching(&self) -> bool {
        matches!(self.open.newest(), Some(OpenReply::Watch(watch)) if !watch.is_ending())
    }

    /// Shortens the `unsent` output of a watcher that reads too slowly. The result keeps at least the first
    /// `kept_bytes_min` bytes, and ends with an error that tells the watcher where to resume.
    pub fn cut_watch(&self, unsent: &[u8], kept_bytes_min: usize) -> Option<BytesMut> {
        match self.open.newest()? {
            OpenReply::Watch(watch) if !watch.is_ending() => watch.cut(unsent, kept_bytes_min),
            _ => None,
        }
    }

    /// The memory of the open replies, and of the commands that have not become requests yet.
    pub fn held_bytes(&self) -> usize {
        let traced_bytes = match self.traced.as_deref() {
            Some(TracedLine::Waiting(LineCommand::Request { request, .. })) => request.describe().memory_bytes(),
            _ => 0,
        };
        self.open.held_bytes() + self.open_replies_bytes + self.reader.held_bytes() + traced_bytes
    }

    /// Frees the memory that an idle connection does not need.
    #[inline]
    pub fn release_drained(&mut self) {
        self.open.release_drained();
    }

    /// Takes a line. A last line without its LF may be incomplete, because the client may have died before it wrote the
    /// rest. So such a line must not write.
    fn on_line(&mut self, line: &[u8], has_line_feed: bool) -> Next {
        let command = self.reader.read(line);
        if !matches!(command, Ok(LineCommand::Empty)) {
            self.end_watch();
        }
        if !has_line_feed && command.as_ref().is_ok_and(LineCommand::is_write) {
            let message = "the connection ended within this line, so the line may be incomplete; nothing was done: end \
                           each line with LF";
            return Next::Reply(error(Error::new(ErrorCode::BadArguments, message)));
        }
        self.on_command(command)
    }

    fn on_command(&mut self, command: Result<LineCommand, Error>) -> Next {
        match command {
            Ok(LineCommand::Traced(command)) => {
                self.traced = Some(Box::new(TracedLine::Waiting(*command)));
                self.ask_for_trace(TraceCommand::Begin, OpenReply::Silent)
            }
            Ok(LineCommand::Request { request, read_by, form }) => {
                self.open.push(OpenReply::Whole(form));
                let if_not_leading = read_by.if_not_leading(&request);
                Next::Request { request, if_not_leading, length: ReplyLength::Whole }
            }
            Ok(LineCommand::ListAll { prefix, after, limit, read_by }) => {
                let rest = ListingCursor::Keys { prefix, after, left: limit, revision: None };
                self.begin_listing(PagedReply { rest, read_by })
            }
            Ok(LineCommand::Scan { scan, read_by }) => {
                self.begin_listing(PagedReply { rest: ListingCursor::Scan { scan, counted: 0 }, read_by })
            }
            Ok(LineCommand::History(versions)) => {
                self.begin_listing(PagedReply { rest: ListingCursor::Versions(versions), read_by: ReadBy::Leader })
            }
            Ok(LineCommand::Watch(watch)) => {
                let mut watch = Box::new(WatchReply::new(watch));
                let request = watch.next_poll();
                self.open_replies_bytes += watch.cursor.held_bytes();
                self.open.push(OpenReply::Watch(watch));
                Next::Request { request, if_not_leading: IfNotLeading::Read, length: ReplyLength::Parts }
            }
            Ok(LineCommand::Aborted) => Next::Reply(Bytes::from_static(b"aborted\n")),
            Ok(LineCommand::Ping) => Next::Reply(Bytes::from_static(b"PONG\n")),
            Ok(LineCommand::Help) => Next::Reply(crate::HELP.into()),
            Ok(LineCommand::Quit) => self.finish(),
            Ok(LineCommand::Empty | LineCommand::Begin { .. }) => Next::Reply(Bytes::new()),
            Err(refused) => Next::Reply(error(refused)),
        }
    }

    fn continue_trace(&mut self, traced: TracedLine) -> Next {
        match traced {
            TracedLine::Waiting(command) => {
                self.traced = Some(Box::new(TracedLine::Running));
                self.on_command(Ok(command))
            }
            TracedLine::Running => self.ask_for_trace(TraceCommand::End, OpenReply::Whole(LineForm::Plain)),
        }
    }

    fn ask_for_trace(&mut self, command: TraceCommand, reply: OpenReply) -> Next {
        self.open.push(reply);
        Next::Request {
            request: Request::Trace(command),
            if_not_leading: IfNotLeading::Forward,
            length: ReplyLength::Whole,
        }
    }

    fn end_watch(&mut self) {
        if let Some(OpenReply::Watch(watch)) = self.open.newest_mut() {
            watch.end();
        }
    }

    fn begin_listing(&mut self, listing: PagedReply) -> Next {
        let (request, if_not_leading) = listing.next_page(self.page_keys);
        self.open_replies_bytes += listing.held_bytes();
        self.open.push(OpenReply::Paged(Box::new(listing)));
        Next::Request { request, if_not_leading, length: ReplyLength::Parts }
    }

    fn finish(&mut self) -> Next {
        Next::Last { reply: self.reader.finish().err().map(error).unwrap_or_default(), reason: CloseReason::Finished }
    }
}

impl Protocol for Lines {
    fn next(&mut self, input: &mut BytesMut, is_input_ended: bool) -> Next {
        if let Some(traced) = self.traced.take() {
            return self.continue_trace(*traced);
        }
        let found = memchr::memchr(b'\n', &input[self.scanned_bytes..]).map(|offset| self.scanned_bytes + offset);
        let length = found.unwrap_or(input.len());
        // The limit does not count the CR of a line that ends in CR LF.
        if length > LINE_BYTES_MAX + 1 {
            self.end_watch();
            return too_long(length);
        }
        // The input ends within a transaction, which gets an error.
        if is_input_ended && input.is_empty() && self.reader.is_in_transaction() {
            return self.finish();
        }
        if found.is_none() && (!is_input_ended || length == 0) {
            self.scanned_bytes = length;
            return Next::Incomplete;
        }
        // The whole input has no LF. Its lines may end in CR alone, and would then run as one command.
        if found.is_none()
            && self.is_first
            && let Err(refused) = crate::check_returns(input)
        {
            return Next::Last { reply: error(refused), reason: CloseReason::Finished };
        }
        let line = input.split_to(found.map_or(length, |length| length + 1));
        self.scanned_bytes = 0;
        let is_first = std::mem::replace(&mut self.is_first, false);
        let line = &line[..length];
        let line = crate::without_mark(line.trim_suffix(b"\r"));
        if line.len() > LINE_BYTES_MAX {
            self.end_watch();
            return too_long(line.len());
        }
        // A web page can make a browser send an HTTP request to a port on loopback. The page chooses the body, whose
        // lines would run as commands.
        if is_first && crate::looks_like_http(line) && !mutant(Guard::HttpRefused) {
            return Next::Last { reply: http_reply(), reason: CloseReason::Http };
        }
        if let Err(refused) = crate::check_protocol(line) {
            self.end_watch();
            return Next::Last { reply: error(refused), reason: CloseReason::UnknownProtocol };
        }
        self.on_line(line, found.is_some())
    }

    fn simple<'a>(&self, input: &'a [u8]) -> Option<SimpleRequest<'a>> {
        // The first line may be the start of an HTTP request, which only `next` detects.
        if self.is_first || self.traced.is_some() || !self.reader.is_between_commands() {
            None
        } else {
            crate::simple_line(input)
        }
    }

    fn open_simple(&mut self, _: u64) {
        self.scanned_bytes = 0;
        self.end_watch();
        self.open.push(OpenReply::Whole(LineForm::Plain));
    }

    fn reply_to_simple(&mut self, _: u64, read: &SimpleRead<'_>, out: &mut BytesMut) {
        self.scanned_bytes = 0;
        crate::write_found(read.record.map(Record::value), out);
    }

    fn reply(&mut self, reply: &Reply, out: &mut BytesMut) -> ReplyRemainder {
        let mut rest = ReplyRemainder::Nothing;
        match self.open.oldest() {
            OpenReply::Whole(form) => crate::write_reply_as(*form, reply, out),
            OpenReply::Silent => {}
            OpenReply::Watch(watch) => {
                self.open_replies_bytes -= watch.cursor.held_bytes();
                if watch.write_page(reply, out) {
                    self.open_replies_bytes += watch.cursor.held_bytes();
                    rest = ReplyRemainder::Part { request: watch.next_poll(), if_not_leading: IfNotLeading::Read };
                }
            }
            OpenReply::Paged(listing) => {
                self.open_replies_bytes -= listing.held_bytes();
                if listing.write_page(reply, out) {
                    self.open_replies_bytes += listing.held_bytes();
                    let (request, if_not_leading) = listing.next_page(self.page_keys);
                    rest = ReplyRemainder::Part { request, if_not_leading };
                }
            }
        }
        if rest == ReplyRemainder::Nothing {
            self.open.close_oldest();
        }
        rest
    }
}

/// Explains the refusal to a user of a browser or curl, and to a user whose first line looks like HTTP by chance.
fn http_reply() -> Bytes {
    const TEXT: &str = "This is a port of raftkv. It speaks lines, frames and Redis's protocol, not HTTP. The option --http \
                        opens a port for HTTP. Nothing was done. If your first line is a command, put its value in double quotes.\n";
    let length = TEXT.len();
    let head = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\nContent-Length:";
    format!("{head} {length}\r\n\r\n{TEXT}").into()
}

pub fn error(error: Error) -> Bytes {
    let mut out = BytesMut::new();
    crate::write_reply(&Reply { result: Err(error), leader: None }, &mut out);
    out.freeze()
}

fn too_long(bytes: usize) -> Next {
    let message = format!(
        "the line has {bytes} bytes or more, the limit is {LINE_BYTES_MAX}; use a shorter key or value, or frames"
    );
    Next::Last { reply: error(Error::new(ErrorCode::LineTooLong, message)), reason: CloseReason::LineTooLong }
}
