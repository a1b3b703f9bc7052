//! The writes of one request, from their admission until they are in a log entry. Pure; runs on the consensus thread.
//!
//! A run usually stays encoded, and its bytes are copied into the entry. The leader decodes a run only if it must complete or
//! judge each write, for example while memory or disk space is short.

use raftkv_api::protobuf::EnvelopePart;
use raftkv_api::{Command, Error, Request, RunAdmission, WriteRun};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::ENVELOPE_VERSION;

use crate::requests::in_progress::Share;

#[derive(Debug)]
pub enum Writes {
    One(Command),
    /// One log entry contains the whole list. So a change of the leader can't split the list, and one answer is valid
    /// for all its commands.
    List(Vec<Command>),
    Run(Box<WriteRun>),
    DecodedRun(Box<DecodedRun>),
}

#[derive(Debug)]
pub struct DecodedRun {
    run: WriteRun,
    /// The writes that are not refused.
    commands: Vec<Command>,
    /// One element for each write of `run`.
    refusals: Vec<Option<Error>>,
}

impl Writes {
    pub fn of(write: Request) -> Writes {
        match write {
            Request::Writes(operations) => Writes::List(operations.into_iter().map(Command::from).collect()),
            Request::Run(run) if run.grants_lease() || !holds(Guard::ConditionAtApply) => Writes::decoded(*run),
            Request::Run(run) => Writes::Run(run),
            write => Writes::One(Command::of_write(write)),
        }
    }

    /// Like [`Writes::of`], but a list stays one command. So a missing right or a quota refuses it as a whole.
    pub fn undivided(write: Request) -> Writes {
        if let Request::Writes(_) = write { Writes::One(Command::of_write(write)) } else { Writes::of(write) }
    }

    fn decoded(run: WriteRun) -> Writes {
        Writes::DecodedRun(Box::new(DecodedRun { commands: run.commands(), refusals: vec![None; run.len()], run }))
    }

    /// Makes [`Writes::decoded_commands`] complete.
    pub fn decode(&mut self) {
        if let Writes::Run(run) = self {
            *self = Writes::decoded(std::mem::take(run));
        }
    }

    /// Empty for a run that is not decoded. Such a run grants no lease, and copies no value.
    pub fn decoded_commands(&self) -> &[Command] {
        match self.part() {
            EnvelopePart::Commands(commands) => commands,
            EnvelopePart::Run(_) => &[],
        }
    }

    pub fn decoded_commands_mut(&mut self) -> &mut [Command] {
        match self {
            Writes::One(command) => std::slice::from_mut(command),
            Writes::List(commands) => commands,
            Writes::Run(_) => &mut [],
            Writes::DecodedRun(decoded) => &mut decoded.commands,
        }
    }

    pub fn part(&self) -> EnvelopePart<'_> {
        match self {
            Writes::One(command) => EnvelopePart::Commands(std::slice::from_ref(command)),
            Writes::List(commands) => EnvelopePart::Commands(commands),
            Writes::Run(run) => EnvelopePart::Run(run),
            Writes::DecodedRun(decoded) => EnvelopePart::Commands(&decoded.commands),
        }
    }

    /// The lowest version of an envelope with these writes.
    pub fn version(&self) -> u32 {
        match self.part() {
            EnvelopePart::Commands(commands) => commands.iter().map(Command::version).fold(ENVELOPE_VERSION, u32::max),
            EnvelopePart::Run(run) => run.version(),
        }
    }

    pub fn cost_bytes(&self) -> usize {
        match self.part() {
            EnvelopePart::Commands(commands) => commands.iter().map(Command::cost_bytes).sum(),
            EnvelopePart::Run(run) => run.cost_bytes(),
        }
    }

    /// The share of an entry's limit on keys.
    pub fn keys_max(&self) -> usize {
        match self.part() {
            EnvelopePart::Commands(commands) if !holds(Guard::EntryKeysBounded) => commands.len(),
            EnvelopePart::Commands(commands) => commands.iter().map(Command::keys_max).sum(),
            EnvelopePart::Run(run) => run.keys_max(),
        }
    }

    /// Calls `is_refused` for each of the client's requests, in order. Returns true if all are refused. Otherwise the refused
    /// ones get `error` in the answer to their run.
    pub fn refuse_if(&mut self, error: &Error, is_refused: &mut impl FnMut(&[Command]) -> bool) -> bool {
        self.decode();
        let decoded = match self {
            Writes::DecodedRun(decoded) if decoded.run.admission == RunAdmission::EachWrite => &mut **decoded,
            whole => return is_refused(whole.decoded_commands()),
        };
        let mut refusals = decoded.refusals.iter_mut().filter(|refusal| refusal.is_none());
        decoded.commands.retain(|command| {
            let refusal = refusals.next().expect("each command has its place");
            *refusal = is_refused(std::slice::from_ref(command)).then(|| error.clone());
            refusal.is_none()
        });
        decoded.commands.is_empty()
    }

    pub fn into_share(self) -> Share {
        match self {
            Writes::One(_) => Share::One,
            Writes::List(commands) => Share::List { length: commands.len() },
            Writes::Run(run) => Share::Run { length: run.len(), refusals: Vec::new() },
            Writes::DecodedRun(decoded) => Share::Run { length: decoded.commands.len(), refusals: decoded.refusals },
        }
    }

    /// The reverse of [`Writes::of`].
    pub fn into_request(self) -> Request {
        match self {
            Writes::One(command) => command.into_request(),
            Writes::List(commands) => {
                Request::Writes(commands.into_iter().flat_map(|command| command.operations).collect())
            }
            Writes::Run(run) => Request::Run(run),
            Writes::DecodedRun(decoded) => Request::Run(Box::new(decoded.run)),
        }
    }
}
