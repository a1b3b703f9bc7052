//! The interpreter of commands, for the prompt and for scripts: reads a line, runs its command and prints the answer.

use std::cell::LazyCell;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use raftkv_api as api;
use raftkv_api::past::PagedVersions;
use raftkv_api::{Credentials, ErrorCode, Outcome, PagedScan, ReadBy, Request, Watch};
use raftkv_base::NodeId;
use raftkv_client::{Client, Error, Page};
use raftkv_wire::{LineCommand, LineForm, LineReader};
use serde_json::json;

use crate::cluster::status::{headline, quorum, storage};
use crate::cluster::{scrub, snapshot, status};
use crate::coordination::watch;
use crate::keys::deleted_range::DeletedRange;
use crate::keys::trace;
use crate::output::readable::Style;
use crate::output::values::Values;
use crate::output::{Format, print_error, results};
use crate::past::history::VersionListing;
use crate::{Exit, VERSION, output};
use raftkv_args::login::warn_about_plain_text;

const HELP: &str = "\
PUT key value...                       store; one space ends the key, the rest of the line is the value
GET key                                the value, or (nil)
DELETE key                             OK, or (nil) if it was absent
LIST [prefix] [LIMIT n] [AFTER key]    keys in order, or (empty)
SCAN ..., COUNT ...                    like LIST, with values, or only the number; all take FROM key, BEFORE key
REVERSE LIST ..., REVERSE SCAN ...     the greatest key first
STAT key                               the key's revision, version, create revision and value
HISTORY key [LIMIT n]                  the key's versions, the newest first, with their dates and users
AT 12 GET key, AT 12 SCAN ...          a read as of revision 12
ADD key 5                              adds to a decimal value, and shows the sum
PREFIX DELETE p, RANGE DELETE a b      deletes many keys in one step, and shows their number
IF ABSENT PUT key value                OK, or (unmet); also IF EXISTS, IF VALUE \"old\", IF REVISION 12, IF VERSION 3
TXN                                    then conditions (IF ABSENT key), operations, ELSE, others; COMMIT or ABORT
SESSION, @id:7 PUT key value           a write that is applied once, however often it is sent
TTL 30s PUT key value, EXPIRY key      a key that disappears after this time; the time that it has left
LEASE GRANT 30s, LEASE id PUT ...      keys that disappear together; also LEASE KEEP id, LEASE END id, LEASE SHOW id
WATCH [prefix] [FROM revision]         each change, until Ctrl-C; also KEY WATCH, RANGE WATCH, PREVIOUS WATCH
ANY GET key, ANY LIST ...              a read, answered by the connected node even if it does not lead
TRACE PUT key value, TRACE GET ...     the answer, then how long each stage of the request took on each node
LOGIN name password, LOGIN token       the following commands are those of this user; the history omits this line
STATUS                                 shows all nodes
STATUS LATENCY                         how long each stage of a request takes in the connected node
SCRUB                                  makes all nodes check their disks for damage, and waits for the results
SNAPSHOT                               makes all nodes take a snapshot, and waits until it is durable
PING                                   PONG, if a node answers
QUIT, EXIT, Ctrl-D                     leave; Ctrl-C clears the line or ends a wait
A key or value may stand in double quotes, with \\n \\r \\t \\\" \\\\ \\xHH for bytes: PUT \"a key\" \"\"
Errors: ERR code sentence. With outcome_unknown a write may have been applied; with all others it was not.
";

/// The command on one line.
#[derive(Debug)]
pub enum Command {
    Leave,
    Scrub,
    Snapshot,
    Line(LineCommand),
    Wrong(api::Error),
}

impl Command {
    /// Reads a line without its line end.
    pub fn read(line: &[u8], reader: &mut LineReader) -> Command {
        let text = raftkv_wire::without_mark(line).trim_ascii();
        let verb = text.split(|byte| *byte == b' ').next().unwrap_or_default();
        // A node does not know these commands as lines.
        let own = [("EXIT", Command::Leave), ("SCRUB", Command::Scrub), ("SNAPSHOT", Command::Snapshot)];
        if let Some((name, own)) = own.into_iter().find(|(name, _)| verb.eq_ignore_ascii_case(name.as_bytes()))
            && (!reader.is_in_transaction() || text.eq_ignore_ascii_case(b"EXIT"))
        {
            if verb.len() == text.len() {
                return own;
            }
            let message = format!("{name} takes no arguments: write this word alone on its line");
            return Command::Wrong(api::Error::new(ErrorCode::BadArguments, message));
        }
        if reader.is_in_transaction() && text.eq_ignore_ascii_case(b"HELP") {
            return Command::Line(LineCommand::Help);
        }
        if let Some(advice) = about_hexadecimal_id(text).filter(|_| !reader.is_in_transaction()) {
            return Command::Wrong(reader.refuse_outside(line, api::Error::new(ErrorCode::BadArguments, advice)));
        }
        if let Err(error) = raftkv_wire::check_options(line) {
            // A transaction reports its error at its end.
            if reader.refuse_line(error.clone()).is_some() {
                return Command::Line(LineCommand::Empty);
            }
            return Command::Wrong(reader.refuse_outside(line, error));
        }
        match reader.read(line) {
            Ok(LineCommand::Quit) => Command::Leave,
            Ok(command) => Command::Line(command),
            Err(error) => Command::Wrong(error),
        }
    }
}

/// The protocol reads an id that etcdctl has padded as a decimal number. People paste such ids here, and mean another lease.
fn about_hexadecimal_id(line: &[u8]) -> Option<String> {
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    words.next().filter(|verb| verb.eq_ignore_ascii_case(b"LEASE"))?;
    let id = words.take(2).find(|word| word.iter().all(u8::is_ascii_digit))?;
    raftkv_wire::about_hexadecimal_lease(str::from_utf8(id).ok()?)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    Continue,
    Leave,
}

pub struct PromptInterpreter {
    pub client: Client,
    pub printer: Printer,
    /// Holds the lines of an open transaction.
    pub reader: LineReader,
    /// An address that the client reaches over a network without TLS.
    pub unprotected_address: Option<String>,
    /// The leader that was reported last.
    leader: Option<NodeId>,
}

/// Prints answers, and remembers the worst exit status.
pub struct Printer {
    format: Format,
    pub worst: Exit,
    /// In a script, the number of the line that is answered next. Its error also goes to standard error.
    pub line: Option<u64>,
    /// The largest range delete since the last [`PromptInterpreter::warn_about_dropped_values`].
    largest_delete: Option<DeletedRange>,
}

impl Printer {
    pub fn answer(&mut self, answer: Result<Outcome, Error>, out: &mut dyn Write) -> io::Result<()> {
        match answer {
            Ok(outcome) => out.write_all(&output::outcome(outcome, self.format)),
            Err(error) => self.fail(&error, out),
        }
    }

    /// An unmet condition is an answer, like an absent key. Its explanation goes to standard error.
    pub fn reply_to(
        &mut self,
        request: &Request,
        form: LineForm,
        answer: Result<Outcome, Error>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let outcome = match answer {
            Ok(outcome) => outcome,
            Err(error) => return self.fail(&error, out),
        };
        let unmet =
            results::why_unmet(request, &outcome, Values::in_messages()).filter(|_| self.format != Format::Json);
        if let Some(deleted) = DeletedRange::new(request, &outcome)
            && self.largest_delete.as_ref().is_none_or(|largest| largest.count() < deleted.count())
        {
            self.largest_delete = Some(deleted);
        }
        out.write_all(&results::answer(request, outcome, form, self.format))?;
        if let Some(why) = unmet {
            out.flush()?;
            let place = self.line.map(|line| format!("line {line}: ")).unwrap_or_default();
            print_error(&format!("{place}{why}"));
        }
        Ok(())
    }

    pub fn fail(&mut self, error: &Error, out: &mut dyn Write) -> io::Result<()> {
        self.worst = self.worst.max(Exit::from(error));
        out.write_all(&output::failure(error, self.format))?;
        if let Some(line) = self.line {
            // If both outputs go to one file, the message follows its answer.
            out.flush()?;
            print_error(&format!("line {line}: {} {}", error.code(), error.message()));
        }
        Ok(())
    }
}

impl PromptInterpreter {
    pub fn new(client: Client, format: Format) -> PromptInterpreter {
        PromptInterpreter {
            client,
            printer: Printer { format, worst: Exit::Done, line: None, largest_delete: None },
            reader: LineReader::default(),
            unprotected_address: None,
            leader: None,
        }
    }

    /// Prints the version, the connected node and the leader.
    pub fn greet(&mut self) {
        println!("raftkv {}. HELP shows the commands.", *VERSION);
        if let Err(error) = self.client.connect() {
            print_error(&output::sentence(&error));
            return;
        }
        self.leader = self.client.leader().map(|leader| leader.id);
        let leader = self.leader.map_or("no leader yet".to_string(), |id| format!("node {id} leads"));
        match self.client.server() {
            Some((address, Some(id))) => println!("Connected to node {id} at {address}; {leader}."),
            Some((address, None)) => println!("Connected to {address}; {leader}."),
            None => {}
        }
    }

    /// Runs one command, and prints its answer to `out`. An error comes from `out`.
    pub fn run(&mut self, command: Command, out: &mut dyn Write) -> io::Result<Flow> {
        // The command may be a login as another user.
        self.warn_about_dropped_values();
        match command {
            Command::Leave => return self.end_input(out).map(|()| Flow::Leave),
            Command::Scrub => return self.run_on_all(scrub::pass, out),
            Command::Snapshot => return self.run_on_all(snapshot::take, out),
            Command::Line(command) => self.run_line(command, out)?,
            Command::Wrong(error) => self.printer.fail(&Error::Refused(error), out)?,
        }
        out.flush()?;
        self.warn_about_dropped_values();
        self.maybe_tell_leader();
        Ok(Flow::Continue)
    }

    /// The check takes several requests. So a script checks only the largest of consecutive deletes, and not each one.
    pub fn warn_about_dropped_values(&mut self) {
        if let Some(deleted) = self.printer.largest_delete.take() {
            deleted.warn_about_dropped_values(&self.client);
        }
    }

    /// Reports a transaction that is still open.
    pub fn end_input(&mut self, out: &mut dyn Write) -> io::Result<()> {
        self.reader.finish().or_else(|error| self.printer.fail(&Error::Refused(error), out))
    }

    /// Runs a command that asks all nodes. It prints each result to standard output as soon as it arrives.
    fn run_on_all(
        &mut self,
        command: fn(&mut Client, Option<Instant>, bool) -> Exit,
        out: &mut dyn Write,
    ) -> io::Result<Flow> {
        out.flush()?;
        let exit = command(&mut self.client, None, self.printer.format == Format::Json);
        self.printer.worst = self.printer.worst.max(exit);
        Ok(Flow::Continue)
    }

    fn run_line(&mut self, command: LineCommand, out: &mut dyn Write) -> io::Result<()> {
        match command {
            LineCommand::Empty | LineCommand::Quit | LineCommand::Begin { .. } => Ok(()),
            LineCommand::Aborted if self.printer.format == Format::Json => {
                writeln!(out, "{}", json!({ "aborted": true }))
            }
            LineCommand::Aborted => out.write_all(b"aborted\n"),
            LineCommand::Help if self.printer.format == Format::Json => writeln!(out, "{}", json!({ "help": HELP })),
            LineCommand::Help => out.write_all(HELP.as_bytes()),
            LineCommand::Watch(watch) => self.watch(watch, out),
            LineCommand::Traced(command) => {
                self.client.begin_trace();
                let answered = self.run_line(*command, out);
                let timelines = trace::end(&mut self.client, self.printer.format, None);
                answered.and_then(|()| out.write_all(&timelines))
            }
            LineCommand::History(versions) => self.history(versions, out),
            LineCommand::Ping => self.ping(out),
            LineCommand::Request { request: Request::Status, .. } => self.status(out),
            LineCommand::Request { request: Request::Login(credentials), .. } => self.log_in(*credentials, out),
            LineCommand::Request { request, read_by, form } => {
                let answer = self.reading_by(read_by, |interpreter| interpreter.client.call(&request));
                self.printer.reply_to(&request, form, answer, out)
            }
            LineCommand::Scan { scan, read_by } => self.reading_by(read_by, |interpreter| interpreter.scan(scan, out)),
            LineCommand::ListAll { prefix, after, limit, read_by } => {
                self.reading_by(read_by, |interpreter| interpreter.list(prefix, after, limit, out))
            }
        }
    }

    pub fn scan(&mut self, scan: PagedScan, out: &mut dyn Write) -> io::Result<()> {
        let print = |page| self.printer.answer(page, out).map_or_else(ControlFlow::Break, ControlFlow::Continue);
        results::print_scan(&mut self.client, scan, print).break_value().map_or(Ok(()), Err)
    }

    fn history(&mut self, versions: PagedVersions, out: &mut dyn Write) -> io::Result<()> {
        let mut listing = VersionListing::new(versions, self.printer.format);
        while let Some(page) = listing.next_page(&mut self.client) {
            match page {
                Ok(lines) => out.write_all(&lines)?,
                Err(error) => return self.printer.fail(&error, out),
            }
        }
        listing.explain_unknown_authors();
        Ok(())
    }

    /// Prints changes until Ctrl-C. A script has no way to end a watch, so its later lines would never run.
    fn watch(&mut self, watch: Watch, out: &mut dyn Write) -> io::Result<()> {
        let from = watch.from;
        let begun = match self.client.settings().interrupt {
            Some(_) => self.client.watch(watch),
            None => Err(Error::Refused(api::Error::new(
                ErrorCode::BadArguments,
                "WATCH would keep a script from ending; use raftkv watch, or a terminal",
            ))),
        };
        let mut watcher = match begun {
            Ok(watcher) => watcher,
            Err(error) => return self.printer.fail(&error, out),
        };
        watch::announce(&watcher, from);
        loop {
            match watch::next_despite_outage(&mut watcher) {
                Ok(changes) => out.write_all(&results::changes(&changes.unwrap_or_default(), self.printer.format))?,
                Err(Error::Interrupted) => break,
                Err(error) => return self.printer.fail(&error, out),
            }
            out.flush()?;
        }
        print_error(&format!("the watch has ended; FROM {} resumes it", watcher.next_revision()));
        Ok(())
    }

    /// `ANY` applies to one line. Lines without it follow the settings.
    pub fn reading_by<T>(&mut self, read_by: ReadBy, ask: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.client.settings().read_by;
        if read_by == ReadBy::Any {
            self.client.set_read_by(ReadBy::Any);
        }
        let answered = ask(self);
        self.client.set_read_by(before);
        answered
    }

    /// After a failure, the later lines fail too. They must not run as the earlier user, who has another home.
    fn log_in(&mut self, credentials: Credentials, out: &mut dyn Write) -> io::Result<()> {
        if let Some(address) = &self.unprotected_address {
            warn_about_plain_text(address);
        }
        self.client.set_credentials(credentials);
        match self.client.connect() {
            Ok(()) if self.printer.format == Format::Json => writeln!(out, "{}", json!({ "logged_in": true })),
            Ok(()) => out.write_all(b"OK\n"),
            Err(error) => self.printer.fail(&error, out),
        }
    }

    fn ping(&mut self, out: &mut dyn Write) -> io::Result<()> {
        match self.client.call(&Request::Status) {
            Ok(_) if self.printer.format == Format::Json => writeln!(out, "{}", json!({ "pong": true })),
            Ok(_) => out.write_all(b"PONG\n"),
            Err(error) => self.printer.fail(&error, out),
        }
    }

    fn status(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let cluster_status = self.client.cluster_status();
        let leading = self.client.leading(&cluster_status);
        let members = status::members(&self.client, leading.as_ref());
        self.printer.worst = self.printer.worst.max(status::verdict(&cluster_status, leading.as_ref()));
        let mut object = output::cluster_status_json(&cluster_status, leading.as_ref(), members.as_ref());
        let stored = LazyCell::new(|| storage::ask(&self.client, &cluster_status));
        let next_step = leading.is_none().then(|| quorum::next_step(&self.client, &stored)).flatten();
        quorum::add_to(&mut object, next_step.as_ref());
        quorum::tell(next_step.as_ref());
        // A node sends the digest 0 to a user without the role monitor.
        if cluster_status.nodes.iter().any(|seen| seen.status.as_ref().is_ok_and(|status| status.digest == 0)) {
            stored.tell_denial();
            let nodes = object["nodes"].as_array_mut().into_iter().flatten();
            nodes.filter(|_| stored.is_denied).for_each(storage::mark_withheld);
        }
        match self.printer.format {
            Format::Json => writeln!(out, "{object}"),
            Format::Text | Format::Raw => {
                let style = Style::for_stdout();
                if matches!(style, Style::Terminal) {
                    out.write_all(headline::line(&stored, leading.as_ref(), members.as_ref()).as_bytes())?;
                }
                out.write_all(status::table(&cluster_status, members.as_ref(), style).as_bytes())
            }
        }
    }

    /// Prints the keys after `after`, page by page.
    pub fn list(
        &mut self,
        prefix: Bytes,
        after: Option<Bytes>,
        limit: Option<usize>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let mut first = true;
        for page in self.client.list_all(prefix, after, limit) {
            match page {
                Ok(Page { keys, .. }) if keys.is_empty() && !first => {}
                Ok(Page { revision, keys, more }) => {
                    out.write_all(&output::outcome(Outcome::Keys { revision, keys, more }, self.printer.format))?;
                }
                Err(error) => return self.printer.fail(&error, out),
            }
            first = false;
        }
        Ok(())
    }

    /// Reports a new leader, on standard error.
    pub fn maybe_tell_leader(&mut self) {
        let now = self.client.leader().map(|leader| leader.id);
        if now.is_some() && now != self.leader {
            if let (Some(before), Some(now)) = (self.leader, self.client.leader()) {
                let mut note = BytesMut::new();
                raftkv_wire::write_value(now.address.as_bytes(), &mut note);
                let address = String::from_utf8_lossy(&note).trim_end().to_string();
                print_error(&format!("node {} at {address} leads now; before it was node {before}", now.id));
            }
            self.leader = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_without_arguments_says_so() {
        assert!(matches!(Command::read(b" snapshot ", &mut LineReader::default()), Command::Snapshot));
        assert!(matches!(Command::read(b"Exit", &mut LineReader::default()), Command::Leave));
        let Command::Wrong(error) = Command::read(b"SNAPSHOT now", &mut LineReader::default()) else {
            panic!("it has an argument")
        };
        assert_eq!(error.to_string(), "bad_arguments SNAPSHOT takes no arguments: write this word alone on its line");
    }
}
