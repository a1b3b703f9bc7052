//! Draws the requests of limited users: every kind, also those that need a role that such a user never has.

use raftkv_api::access::{AccessChange, AccessMode, AccessQuery, Permission, Rule};
use raftkv_api::past::PastQuery;
use raftkv_api::redis::ScriptCall;
use raftkv_api::{GroupAdmission, MemberChange, SlowCommand, WriteGroup, WriteId};

use super::draw_ttl;
use crate::keys::HOME;
use crate::network::stale_image_requests::stale_image;
use crate::prelude::*;

impl Workload<'_> {
    pub fn any_request(&mut self) -> Request {
        match (self.random.below(40), self.lease()) {
            (0..3, _) => Request::Write(self.operation()),
            (3, _) => Request::Writes(self.several(2, 3, Self::operation)),
            (4, _) => self.group(),
            (5..9, _) => self.transaction().into(),
            (9..12, _) => Transaction::new().then(self.expiring_put()).into(),
            (12..19, _) => self.routine(),
            (19..23, _) => self.numbered_write(),
            (23..26, Some(id)) => Request::Lease(LeaseCommand::Keep(id)),
            (26..28, Some(id)) => Request::Lease(LeaseCommand::End(id)),
            // Such a lease outlasts some changes of the rights.
            (23..28, None) => Request::Lease(LeaseCommand::Grant { ttl: 3 * draw_ttl(self.random) }),
            (28..30, _) => self.query(),
            (30..33, _) => self.privileged(),
            (33..35, _) => Request::Get { key: self.any_key(), revision: None },
            _ => self.read(),
        }
    }

    /// A node makes such a write group of the writes that a client has pipelined.
    fn group(&mut self) -> Request {
        let mut group = WriteGroup::new(GroupAdmission::EachWrite);
        for operation in self.several(3, 3, Self::operation) {
            if let Err(too_large) = group.push(Request::Write(operation)) {
                return too_large;
            }
        }
        Request::WriteGroup(Box::new(group))
    }

    /// A quarter of these writes may take the session of another user.
    fn numbered_write(&mut self) -> Request {
        let model = &self.checks.model;
        let (own, takes_any) = (model.latest.users.id_of(self.caller), self.random.one_in(4));
        let sessions = Vec::from_iter(model.sessions.all().filter(|(_, user)| takes_any || *user == own));
        if sessions.is_empty() {
            return Request::OpenSession;
        }
        let id = WriteId { session: self.random.pick(&sessions).0, number: self.number, confirmed: 0 };
        Request::Once { id, write: Box::new(self.write_for_session()) }
    }

    fn query(&mut self) -> Request {
        let key = self.any_key();
        let root: Instruction = match self.random.below(7) {
            0 => PastQuery::Versions { key, until: None }.into(),
            1 => PastQuery::Differences { range: self.range(Self::any_key), from: None, to: None }.into(),
            2 => AccessQuery::User("bob".into()).into(),
            3 => AccessQuery::Role("one".into()).into(),
            4 => Instruction::Publish { channel: key, message: "news".into() },
            _ => {
                let commands = vec![vec!["GET".into(), key]];
                return Request::Script(Arc::new(ScriptCall {
                    commands,
                    form: raftkv_api::redis::ScriptForm::Transaction,
                    ..ScriptCall::default()
                }));
            }
        };
        root.into()
    }

    fn access_change(&mut self) -> AccessChange {
        let rule = Rule { permission: Permission::ReadWrite, range: KeyRange::default() };
        self.random.pick(&[
            AccessChange::SetMode(AccessMode::Off),
            AccessChange::GrantRole { user: "ann".into(), role: "root".into() },
            AccessChange::SetPassword { user: "bob".into(), hash: None },
            AccessChange::SetHome { user: "homed".into(), home: Bytes::new() },
            AccessChange::RemoveUser { user: "bob".into() },
            AccessChange::AddRule { role: "one".into(), rule },
            AccessChange::RemoveQuota { prefix: HOME.into() },
        ])
    }

    fn privileged(&mut self) -> Request {
        let id = NodeId::new(1).expect("it is not 0");
        let instructions: [Instruction; 9] = [
            Instruction::Compact(self.revision()),
            Instruction::Survey(self.shared_key()),
            Instruction::RemoveAllMarks,
            AccessQuery::Users.into(),
            AccessQuery::Roles.into(),
            AccessQuery::Quotas.into(),
            self.access_change().into(),
            self.access_change().into(),
            self.access_change().into(),
        ];
        let mut requests = vec![
            Request::Image { prefix: Bytes::new() },
            Request::WholeImage,
            Request::EtcdImage { taken_ms: 0, cluster_name: String::new(), may_be_stale: false },
            stale_image(),
            Request::Load { after_ms: 0 },
            Request::Log(Box::default()),
            Request::Snapshot { at_least: LogIndex::ZERO },
            Request::Scrub,
            Request::Storage,
            Request::Latency,
            Request::Report,
            Request::Slow(SlowCommand::List),
            Request::Slow(SlowCommand::Reset),
            Request::Transfer { to: None },
            Request::ChangeMembers { change: MemberChange::Demote { id }, force: false },
        ];
        requests.extend(instructions.map(Request::from));
        self.random.pick(&requests)
    }
}
