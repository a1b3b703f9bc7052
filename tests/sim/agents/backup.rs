//! An agent that takes images from any node. After a whole image, it follows the committed log like a continuous backup. Now and then
//! it asks a node for a snapshot, as an operator does before a copy of the disk.

use raftkv_api::{ImageChunk, LogPoll};
use raftkv_kv::Store;

use super::{Behaviour, Call};
use crate::checkers::backups::{Image, check_log_page, replay};
use crate::network::stale_image_requests::stale_image;
use crate::prelude::*;

#[derive(Default)]
pub enum Backup {
    #[default]
    Beginning,
    /// The node in the slot `at` has just started, and gets a request for a stale image.
    AfterStart {
        at: usize,
    },
    /// Only the node in the slot `at` has the image.
    Reading {
        at: usize,
        image: Image,
    },
    Following {
        after: EntryId,
        store: Box<Store>,
    },
}

impl Behaviour for Backup {
    fn request(&mut self, world: &mut World) -> Request {
        match self {
            Backup::Beginning => match world.random.below(6) {
                0 => Request::ExportImage { prefix: world.random.pick(&["", "k", "t1"]).into() },
                1 => Request::Image { prefix: "".into() },
                2 => stale_image(),
                3 => Request::EtcdImage { taken_ms: 0, cluster_name: String::new(), may_be_stale: false },
                _ => Request::WholeImage,
            },
            Backup::AfterStart { .. } => {
                *self = Backup::Beginning;
                stale_image()
            }
            Backup::Reading { image, .. } => image.next_request(),
            Backup::Following { after, .. } if world.random.one_in(8) => Request::Snapshot { at_least: after.index },
            Backup::Following { after, .. } => Request::Log(Box::new(LogPoll { after: *after, ..LogPoll::default() })),
        }
    }

    fn wanted_node(&self, _: &mut World) -> Option<usize> {
        if let Backup::AfterStart { at } | Backup::Reading { at, .. } = self { Some(*at) } else { None }
    }

    fn on_node_started(&mut self, world: &mut World, at: usize) -> bool {
        // A node without a snapshot has no state that it could send.
        let has_snapshot = world.applied_by(at) > LogIndex::ZERO;
        let asks = has_snapshot && world.reachable().contains(&at) && world.random.one_in(2);
        if asks {
            *self = Backup::AfterStart { at };
        }
        asks
    }

    fn certificate(&self) -> Option<&'static str> {
        Some(raftkv_auth::ROOT)
    }

    fn check(&self, world: &mut World, call: &Call, answer: &Answer) -> Verdict {
        let checks = &mut world.checks;
        let fits = match (&call.request, answer) {
            (
                Request::Image { .. }
                | Request::ExportImage { .. }
                | Request::WholeImage
                | Request::EtcdImage { may_be_stale: false, .. },
                Ok(Outcome::ImageChunk(first)),
            ) => {
                ensure("an image has all acknowledged writes", first.index >= call.acknowledged, || {
                    format!("it ends with entry {}, before entry {}", first.index, call.acknowledged)
                })?;
                return checks.linear.on_reply(call.floor, first.revision, false);
            }
            (Request::Log(poll), Ok(Outcome::Log(page))) => {
                check_log_page(checks, poll.after.index, page)?;
                return checks.linear.on_reply(call.floor, page.revision, false);
            }
            (Request::Snapshot { at_least }, Ok(Outcome::Snapshot { index, .. })) => index >= at_least,
            (Request::ImageChunk { .. } | Request::EtcdImage { .. }, Ok(Outcome::ImageChunk(_))) => true,
            // The node lacks a usable state, or has restarted and so forgotten the image.
            (_, Err(ErrorCode::NoSnapshot)) => true,
            _ => false,
        };
        ensure("an answer fits its request", fits, || format!("{:?} got {answer:?}", call.request))
    }

    fn on_reply(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        match answer {
            Ok(Outcome::ImageChunk(chunk)) => {
                self.on_chunk(world, call, chunk)?;
                return Ok(world.random.within(MILLI, 50 * MILLI));
            }
            Ok(Outcome::Log(page)) if page.is_gone || world.random.one_in(8) => *self = Backup::Beginning,
            Ok(Outcome::Log(page)) => {
                if let (Some(last), Backup::Following { after, store }) = (page.entries.last(), self) {
                    replay(&world.checks, store, page)?;
                    world.tally.count(Fault::LogFollowed);
                    *after = last.id();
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
        match self {
            Backup::Reading { image, .. } if !image.is_complete() => image.add(chunk.clone())?,
            // The node has taken the confirmation.
            Backup::Reading { image, .. } => {
                let store = image.compare(&world.checks, world.wal_settings())?;
                world.tally.count(Fault::ImageTaken);
                let term = world.checks.commit.term(image.index()).expect("the checker has found the entry committed");
                let after = EntryId { index: image.index(), term };
                *self = store.map_or(Backup::Beginning, |store| Backup::Following { after, store: Box::new(store) });
            }
            _ => {
                let image = Image::new(call.request.clone(), chunk.clone());
                *self = Backup::Reading { at: call.route.at, image };
            }
        }
        Ok(())
    }
}
