//! A node without a network: a map that implements the traits for the client's connections.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use raftkv::api::{Error, ErrorCode, Found, IfNotLeading, Leader, Outcome, Reply, Request, Status};
use raftkv::base::{LogIndex, NodeId, Operation, Revision, Role, Term};
use raftkv::client::{Channel, Client, ClientSettings, Deadline, Dialer};

const ADDRESS: &str = "shelf:1";

#[derive(Clone, Debug, Default)]
pub struct Shelf {
    keys: Arc<Mutex<BTreeMap<Bytes, Bytes>>>,
}

impl Shelf {
    pub fn client(&self) -> Client {
        self.client_with(ClientSettings::default())
    }

    pub fn client_with(&self, settings: ClientSettings) -> Client {
        Client::over(self.clone(), vec![ADDRESS.to_string()], settings)
    }

    fn answer(&self, request: &Request) -> Result<Outcome, Error> {
        let mut keys = self.keys.lock().expect("no test panics while it holds the map");
        let revision = Revision(1);
        Ok(match request.clone() {
            Request::Write(Operation::Put { key, value }) => {
                keys.insert(key, value);
                Outcome::Put { revision }
            }
            Request::Write(Operation::Delete { key }) => {
                Outcome::Deleted { revision, existed: keys.remove(&key).is_some() }
            }
            Request::Get { key, .. } => {
                let found = |value: &Bytes| Found {
                    value: value.clone().into(),
                    create_revision: revision,
                    mod_revision: revision,
                    version: 1,
                };
                Outcome::Value { revision, found: keys.get(&key).map(found) }
            }
            Request::List { prefix, .. } => {
                let keys = keys.keys().filter(|key| key.starts_with(&prefix)).cloned().collect();
                Outcome::Keys { revision, keys, more: false }
            }
            Request::Status => Outcome::Status(Box::new(status())),
            other => return Err(Error::new(ErrorCode::BadFrame, format!("a shelf can't do {other:?}"))),
        })
    }
}

fn status() -> Status {
    let id = NodeId::new(1).expect("1 is an id");
    Status {
        id,
        cluster: "shelf".into(),
        role: Role::Leader,
        term: Term(1),
        leader: Some(Leader { id, address: ADDRESS.into() }),
        commit: LogIndex(1),
        applied: LogIndex(1),
        last: LogIndex(1),
        revision: Revision(1),
        keys: 0,
        digest: 0,
        peers: Vec::new(),
        problems: Vec::new(),
        scrub: Default::default(),
        version: "1".into(),
        uptime: Default::default(),
        holds_lease: false,
    }
}

impl Dialer for Shelf {
    fn dial(&self, address: &str, _: Deadline<'_>) -> io::Result<Box<dyn Channel>> {
        match address {
            ADDRESS => Ok(Box::new(Visit { shelf: self.clone(), last_id: 0, answers: VecDeque::new() })),
            _ => Err(ErrorKind::ConnectionRefused.into()),
        }
    }
}

/// A connection. Requests take effect as soon as they are queued.
#[derive(Debug)]
struct Visit {
    shelf: Shelf,
    last_id: u64,
    answers: VecDeque<(u64, Reply)>,
}

impl Channel for Visit {
    fn queue(&mut self, request: &Request, _: IfNotLeading) -> u64 {
        self.last_id += 1;
        self.answers.push_back((self.last_id, Reply { result: self.shelf.answer(request), leader: None }));
        self.last_id
    }

    fn flush(&mut self, _: Deadline<'_>) -> io::Result<()> {
        Ok(())
    }

    fn receive(&mut self, _: Deadline<'_>) -> io::Result<(u64, Reply)> {
        self.answers.pop_front().ok_or_else(|| ErrorKind::TimedOut.into())
    }

    fn is_quiet(&self) -> bool {
        self.answers.is_empty()
    }
}
