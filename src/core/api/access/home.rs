//! A user's home: the prefix that the node puts before each key of a request, and takes off each key of an answer.
//!
//! A connection translates at its two ends, so all layers below it see whole keys. The check of rights refuses every key outside
//! the home. So a mistake here can't give a user the keys of another one.

use std::sync::Arc;

use bytes::Bytes;

use crate::history::past::{PastAnswer, PastQuery};
use crate::requests::redis::Resume;
use crate::{
    Action, ActionResult, Error, ErrorCode, Instruction, InstructionResult, KeyRange, Operation, Outcome, Request,
    RoutineCondition, ScanPage, SimpleAction, SimpleWrite, Transaction, WriteGroup, check_key,
};

/// The default is no home.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Home(pub Bytes);

impl Home {
    #[inline]
    pub fn is_none(&self) -> bool {
        self.0.is_empty()
    }

    /// Puts the home before `key`.
    pub fn enter_key(&self, key: &mut Bytes) {
        if !self.is_none() {
            *key = [&self.0[..], key].concat().into();
        }
    }

    /// A range without an end ends with the home.
    pub fn enter_range(&self, range: &mut KeyRange) {
        self.enter_key(&mut range.start);
        match &mut range.end {
            Some(end) => self.enter_key(end),
            None => range.end = KeyRange::prefix(&self.0).end,
        }
    }

    /// Takes the home off `key`. A key outside the home becomes empty.
    pub fn leave_key(&self, key: &mut Bytes) {
        *key = if key.starts_with(&self.0) { key.slice(self.0.len()..) } else { Bytes::new() };
    }

    /// Moves a valid request into the home. Fails if the longer keys pass a limit.
    pub fn enter(&self, mut request: Request) -> Result<Request, Error> {
        self.enter_request(&mut request)?;
        request.check().map(|()| request).map_err(|error| self.with_cause(error))
    }

    /// Like [`Home::enter`]. The new key lies in `buffer`.
    #[inline]
    pub fn enter_simple<'a>(
        &self,
        mut action: SimpleAction<'a>,
        buffer: &'a mut Vec<u8>,
    ) -> Result<SimpleAction<'a>, Error> {
        use SimpleWrite::*;
        let (SimpleAction::Get(key)
        | SimpleAction::Write(
            Put { key, .. } | Delete { key } | PutIf { key, .. } | PutExpiring { key, .. } | Add { key, .. },
        )) = &mut action;
        *key = self.whole_key(key, buffer);
        check_key(key).map(|()| action).map_err(|error| self.with_cause(error))
    }

    /// `key` with the home before it, in `buffer`.
    #[inline]
    pub fn whole_key<'a>(&self, key: &[u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
        buffer.clear();
        buffer.extend_from_slice(&self.0);
        buffer.extend_from_slice(key);
        buffer
    }

    fn with_cause(&self, Error { code, message }: Error) -> Error {
        Error::new(code, format!("{message} (each key counts with the {} bytes of the home)", self.0.len()))
    }

    fn enter_request(&self, request: &mut Request) -> Result<(), Error> {
        match request {
            Request::Write(operation) => self.enter_operation(operation),
            Request::Writes(operations) => operations.iter_mut().for_each(|operation| self.enter_operation(operation)),
            Request::Get { key, .. } | Request::GetAt { key, .. } | Request::KeyTimeLeft(key) => self.enter_key(key),
            Request::List { prefix, after, .. } => {
                [prefix].into_iter().chain(after).for_each(|key| self.enter_key(key))
            }
            Request::Image { prefix } | Request::ExportImage { prefix } => self.enter_key(prefix),
            Request::Scan { scan, .. } => self.enter_range(&mut scan.range),
            Request::Transaction(transaction) => self.enter_transaction(Arc::make_mut(transaction)),
            Request::Once { write, .. } => self.enter_request(write)?,
            Request::Changes(poll) => {
                self.enter_range(&mut poll.watch.range);
                if !poll.from_key.is_empty() {
                    self.enter_key(&mut poll.from_key);
                }
            }
            Request::WatchSet(call) => call.add.iter_mut().for_each(|(_, watch)| self.enter_range(&mut watch.range)),
            Request::Routine(routine) => {
                let mut root = routine.root().clone();
                self.enter_instruction(&mut root);
                *request = root.into();
            }
            Request::Script(call) => {
                let call = Arc::make_mut(call);
                self.enter_key(&mut call.key_prefix);
                call.watched.iter_mut().for_each(|(key, _)| self.enter_key(key));
            }
            Request::WriteGroup(group) => **group = self.enter_group(group)?,
            Request::Status
            | Request::Scrub
            | Request::Latency
            | Request::Load { .. }
            | Request::Slow(_)
            | Request::Trace(_)
            | Request::Snapshot { .. }
            | Request::ImageChunk { .. }
            | Request::WholeImage
            | Request::EtcdImage { .. }
            | Request::OfMember { .. }
            | Request::Log(_)
            | Request::Storage
            | Request::Report
            | Request::ChangeMembers { .. }
            | Request::ChangeMembersWithReason { .. }
            | Request::Members
            | Request::MembersBeforeStop { .. }
            | Request::Transfer { .. }
            | Request::OpenSession
            | Request::Lease(_)
            | Request::LeaseTimeLeft(_)
            | Request::Login(_)
            | Request::HashPassword(_) => {}
        }
        Ok(())
    }

    fn enter_group(&self, group: &WriteGroup) -> Result<WriteGroup, Error> {
        let mut moved = WriteGroup::new(group.admission);
        for command in group.commands() {
            if moved.push(self.enter(command.into_request())?).is_err() {
                let message = "the writes don't fit one run with the home before each key; send fewer at once";
                return Err(Error::new(ErrorCode::TransactionTooLarge, message));
            }
        }
        Ok(moved)
    }

    fn enter_operation(&self, (Operation::Put { key, .. } | Operation::Delete { key }): &mut Operation) {
        self.enter_key(key);
    }

    fn enter_transaction(&self, Transaction { conditions, then, otherwise }: &mut Transaction) {
        conditions.iter_mut().for_each(|condition| self.enter_key(&mut condition.key));
        for action in then.iter_mut().chain(otherwise) {
            match action {
                Action::Put { key, .. }
                | Action::PutExpiring { key, .. }
                | Action::Delete { key }
                | Action::Add { key, .. }
                | Action::Get { key } => self.enter_key(key),
                Action::DeleteRange(range) => self.enter_range(range),
                Action::Scan(scan) => self.enter_range(&mut scan.range),
            }
        }
    }

    pub fn enter_instruction(&self, instruction: &mut Instruction) {
        use Instruction::*;
        match instruction {
            If { conditions, then, otherwise } => {
                conditions.iter_mut().for_each(|condition| self.enter_condition(condition));
                then.iter_mut().chain(otherwise).for_each(|inner| self.enter_instruction(inner));
            }
            Get(key) | Length(key) | TimeLeft(key) | Delete(key) => self.enter_key(key),
            Put { key, .. } | Retime { key, .. } | Splice { key, .. } => self.enter_key(key),
            Add { key, .. } | AddDecimal { key, .. } => self.enter_key(key),
            Copy { from, to } | Move { from, to } => [from, to].into_iter().for_each(|key| self.enter_key(key)),
            Scan { scan, .. } | Page { scan, .. } => self.enter_range(&mut scan.range),
            DeleteRange(range) | Clear(range) | Count(range) | RequireRead(range) => self.enter_range(range),
            ScanOn { scan, from } => {
                self.enter_range(&mut scan.range);
                if let Resume::Key(key) | Resume::KeyOfCursor(key, _) = from {
                    self.enter_key(key);
                }
            }
            QueryPast(query) => match &mut **query {
                PastQuery::Versions { key, .. } => self.enter_key(key),
                PastQuery::Differences { range, .. } => self.enter_range(range),
                PastQuery::RevisionAt { .. } => {}
            },
            Survey(prefix) => self.enter_key(prefix),
            DeleteList(part) => part.keys.iter_mut().for_each(|key| self.enter_key(key)),
            Publish { channel, .. } => self.enter_key(channel),
            CountKeys => *instruction = Count(KeyRange::prefix(&self.0)),
            Refuse(_) | Grant { .. } | Lease { .. } | Leases | Trim(_) | HoldHistory | RequireRevision(_) => {}
            Compact(_) | BeginRevisions | CompareInSlices | ExtendLeases { .. } | NoteUrl { .. } => {}
            ChangeAccess(_) | DescribeAccess(_) | BeginScript | RemoveMarks(_) | RemoveAllMarks | KeepWriteOrder => {}
            ListLeases { .. } | NoteRenewals(_) => {}
        }
    }

    fn enter_condition(&self, condition: &mut RoutineCondition) {
        use RoutineCondition::*;
        match condition {
            Exists(key) | Absent(key) | Ttl { key, .. } | Unchanged { key, .. } | Holds { key, .. } => {
                self.enter_key(key)
            }
            Each { range, .. } | Lists { range, .. } | Counts { range, .. } => self.enter_range(range),
            RedisPrefix(_) | PreviousHeld | RedisOnly => {}
        }
    }

    /// Moves an answer out of the home.
    pub fn leave(&self, outcome: &mut Outcome) {
        match outcome {
            Outcome::Keys { keys, .. } => keys.iter_mut().for_each(|key| self.leave_key(key)),
            Outcome::Scanned { page, .. } => self.leave_page(page),
            Outcome::Transaction(result) => result.results.iter_mut().for_each(|result| self.leave_action(result)),
            Outcome::Routine(result) => self.leave_instruction(&mut result.returned),
            Outcome::WatchSet { page, .. } => page.events.iter_mut().for_each(|(change, _)| self.leave_key(&mut change.key)),
            Outcome::Changes { page, .. } => {
                page.unshare();
                page.changes.iter_mut().for_each(|change| self.leave_key(&mut change.key));
                self.leave_key(&mut page.next_key);
            }
            Outcome::WriteGroup(results) => results.iter_mut().flatten().for_each(|outcome| self.leave(outcome)),
            Outcome::Put { .. }
            | Outcome::Deleted { .. }
            | Outcome::Writes { .. }
            | Outcome::Value { .. }
            | Outcome::Status(_)
            | Outcome::Latency(_)
            | Outcome::Load(_)
            // The node has taken the home off these keys, because it also withholds the keys outside it.
            | Outcome::Slow(_)
            | Outcome::Trace(_)
            | Outcome::Snapshot { .. }
            | Outcome::ImageChunk(_)
            | Outcome::Log(_)
            | Outcome::Storage(_)
            | Outcome::Report(_)
            | Outcome::Members(_)
            | Outcome::ChangeRefused(_)
            | Outcome::Session { .. }
            | Outcome::Lease { .. }
            | Outcome::TimeLeft { .. }
            | Outcome::LoggedIn(_)
            | Outcome::Script(_)
            | Outcome::Hashed(_) => {}
        }
    }

    pub fn leave_page(&self, page: &mut ScanPage) {
        page.pairs.iter_mut().map(|(key, _)| key).chain(&mut page.next).for_each(|key| self.leave_key(key));
    }

    fn leave_action(&self, result: &mut ActionResult) {
        use ActionResult::*;
        match result {
            Scanned(page) => self.leave_page(page),
            Put | Deleted { .. } | Number(_) | DeletedRange { .. } | Value(_) => {}
        }
    }

    pub fn leave_instruction(&self, result: &mut InstructionResult) {
        use InstructionResult::*;
        match result {
            Branch { results, .. } => results.iter_mut().for_each(|inner| self.leave_instruction(inner)),
            Page { page, .. } => self.leave_page(page),
            Lease { keys, .. } => {
                keys.retain(|key| key.starts_with(&self.0));
                keys.iter_mut().for_each(|key| self.leave_key(key));
            }
            Past(answer) => match &mut **answer {
                PastAnswer::Differences(page) => {
                    let keys = page.differences.iter_mut().map(|difference| &mut difference.key);
                    keys.chain(&mut page.next).for_each(|key| self.leave_key(key));
                }
                PastAnswer::Versions(_) | PastAnswer::Revision(_) => {}
            },
            Survey(survey) => survey.groups.iter_mut().for_each(|group| self.leave_key(&mut group.prefix)),
            Done | Nothing | Number(_) | Value(_) | Fault(_) | Leases(_) | LeasePage(_) | Access(_) => {}
        }
    }
}
