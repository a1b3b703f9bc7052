//! An agent that works like a continuous backup: it takes an image from any node, and then follows the committed log. Now and then
//! it asks a node for a snapshot, as an operator does before a copy of the disk.

use bytes::Bytes;
use raftkv_api::{ErrorCode, ImageChunk, LogPoll, Outcome, Request};
use raftkv_base::EntryId;

use super::{Behaviour, Call};
use crate::chance::Chance;
use crate::checkers::backups::{Image, check_log_page};
use crate::checkers::model::Answer;
use crate::checkers::{Verdict, Violation, ensure};
use crate::faults::Fault;
use crate::plan::MILLI;
use crate::world::{Time, World};

/// The keys of the clients, and those of their transactions. The model knows all their versions.
const PREFIXES: [&str; 2] = ["k", "t"];

#[derive(Default)]
pub enum Backup {
    #[default]
    Beginning,
    /// Only the node in the slot `at` has the image.
    Reading {
        at: usize,
        image: Image,
    },
    Following {
        after: EntryId,
    },
}

impl Behaviour for Backup {
    fn request(&mut self, world: &mut World) -> Request {
        match self {
            Backup::Beginning => Request::Image { prefix: Bytes::from(PREFIXES[world.random.index(PREFIXES.len())]) },
            Backup::Reading { image, .. } => image.next_request(),
            Backup::Following { after } if world.random.below(8) == 0 => Request::Snapshot { at_least: after.index },
            Backup::Following { after } => Request::Log(Box::new(LogPoll { after: *after, ..LogPoll::default() })),
        }
    }

    fn wanted_node(&self, _: &mut World) -> Option<usize> {
        if let Backup::Reading { at, .. } = self { Some(*at) } else { None }
    }

    fn certificate(&self) -> Option<&'static str> {
        Some(raftkv_auth::ROOT)
    }

    fn check(&self, world: &mut World, call: &Call, answer: &Answer) -> Verdict {
        let checks = &mut world.checks;
        let fits = match (&call.request, answer) {
            (Request::Image { .. }, Ok(Outcome::ImageChunk(first))) => {
                return checks.linear.on_answer(call.floor, first.revision, false);
            }
            (Request::Log(poll), Ok(Outcome::Log(page))) => {
                check_log_page(checks, poll.after.index, page)?;
                return checks.linear.on_answer(call.floor, page.revision, false);
            }
            (Request::Snapshot { at_least }, Ok(Outcome::Snapshot { index, .. })) => index >= at_least,
            (Request::ImageChunk { .. }, Ok(Outcome::ImageChunk(_))) => true,
            // The node lacks a usable state, or has restarted and so forgotten the image.
            (_, Err(ErrorCode::NoSnapshot)) => true,
            _ => false,
        };
        ensure("an answer fits its request", fits, || format!("{:?} got {answer:?}", call.request))
    }

    fn on_answer(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        match answer {
            Ok(Outcome::ImageChunk(chunk)) => {
                self.on_chunk(world, call, chunk)?;
                return Ok(world.random.within(MILLI, 50 * MILLI));
            }
            Ok(Outcome::Log(page)) if page.is_gone || world.random.below(8) == 0 => *self = Backup::Beginning,
            Ok(Outcome::Log(page)) => {
                if let Some(last) = page.entries.last() {
                    world.tally.count(Fault::LogFollowed);
                    *self = Backup::Following { after: EntryId { index: last.index, term: last.term } };
                }
            }
            Ok(_) => {}
            Err(_) => *self = Backup::Beginning,
        }
        Ok(world.random.within(20 * MILLI, 800 * MILLI))
    }
}

impl Backup {
    fn on_chunk(&mut self, world: &mut World, call: &Call, chunk: &ImageChunk) -> Verdict {
        if let Request::Image { prefix } = &call.request {
            *self =
                Backup::Reading { at: world.conns[call.conn as usize].at, image: Image::new(prefix.clone(), chunk) };
        }
        let Backup::Reading { image, .. } = self else { unreachable!("only a reading backup asks for further chunks") };
        if image.is_complete() {
            // The node has taken the confirmation.
            let term = world.checks.commit.term(image.index()).expect("the checker has found the entry committed");
            *self = Backup::Following { after: EntryId { index: image.index(), term } };
            return Ok(());
        }
        image.add(&world.checks, chunk)?;
        world.tally.add(Fault::ImageTaken, u64::from(image.is_complete()));
        Ok(())
    }
}
