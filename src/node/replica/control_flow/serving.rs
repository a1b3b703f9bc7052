//! Serves the requests whose replies need several components: the status, requests about a node or the members, logins
//! and backups. `route::decision` decides when they are served.

use bytes::Bytes;
use raftkv_api::access::Credentials;
use raftkv_api::{MemberChange, Outcome, RefusedChange, Request};
use raftkv_base::NodeId;

use crate::backups::{BackupStep, begin_image, read_log_page, warn_of_stale_image};
use crate::control_flow::Replica;
use crate::control_flow::route::{BackupRoute, MembersRoute, NodeRoute, Route, StatusRoute};
use crate::effects::{Effects, Recipient};
use crate::jobs::{ImageFormat, NodeRequest};
use crate::members::list::{member_list, members_reply};
use crate::members::transfer::choose_successor;
use crate::reply;
use crate::snapshots::freeze::{freeze_for_image, freeze_for_log};

impl Replica {
    pub(super) fn serve_status(&self, recipient: Recipient, route: StatusRoute, effects: &mut Effects) {
        match route {
            StatusRoute::Status => self.reply_with_status(recipient, effects),
            StatusRoute::Scrub => {
                effects.scrub |= recipient.origin().is_some();
                self.reply_with_status(recipient, effects);
            }
            StatusRoute::Load { after_ms } => {
                let load = self.turn.state.shared().load_samples.after(after_ms, self.turn.now);
                effects.reply(recipient, self.turn.cluster.reply(Ok(Outcome::Load(Box::new(load)))));
            }
            StatusRoute::Measurements => effects.reply(recipient, reply::not_measured_here(self.turn.cluster.leader())),
        }
    }

    pub(super) fn serve_node(&mut self, recipient: Recipient, route: NodeRoute<'_>, effects: &mut Effects) {
        let deadline = self.request_deadline();
        let for_background = match route {
            NodeRoute::Snapshot { at_least } => {
                return self.snapshots.requests().add(&self.turn, recipient, at_least, deadline, effects);
            }
            NodeRoute::HashPassword(password) => {
                return self.access.authenticator().hash_password(self.turn.now, recipient, password.clone());
            }
            NodeRoute::OfMember { node, question } => {
                return self.node_requests.ask_member(
                    &self.turn,
                    &mut self.forwarder,
                    recipient,
                    (node, question),
                    effects,
                );
            }
            NodeRoute::ImageChunk { image, chunk } => NodeRequest::ImageChunk { image, chunk },
            NodeRoute::Storage => NodeRequest::Storage(Box::new(self.data_in_memory())),
            NodeRoute::Report => NodeRequest::Report,
            NodeRoute::Slow(command) => NodeRequest::Slow { command, caller: recipient.caller() },
        };
        self.node_requests.ask_background(recipient, for_background, deadline, effects);
    }

    fn list_members(&mut self, recipient: Recipient, waits_to_stop: Option<NodeId>, effects: &mut Effects) {
        // A false claim could end the wait of another member's stop hook. So it needs the rights of an operator.
        let is_operator = || self.access.enforce(&self.turn.state, recipient, &Request::Transfer { to: None }).is_ok();
        if let Some(id) = waits_to_stop.filter(|_| is_operator()) {
            self.membership.stop_waiters().add(&self.turn, id);
        }
        let mut list = member_list(&self.turn, &self.budget);
        self.membership.stop_waiters().mark(self.turn.now, &mut list);
        effects.reply(recipient, self.turn.cluster.reply(Ok(Outcome::Members(Box::new(list)))));
    }

    /// Serves a request about the members. This node leads.
    pub(super) fn serve_members(
        &mut self,
        recipient: Recipient,
        route: MembersRoute<'_>,
        request: &Request,
        effects: &mut Effects,
    ) {
        if let Err(error) = self.access.check_members_request(&self.turn, recipient, request, route) {
            let refused = RefusedChange { error, reason: None };
            return effects.reply(recipient, self.turn.cluster.reply(refused.into_result(request)));
        }
        self.auditor.on_members_request(&self.turn.state, recipient, route);
        match route {
            MembersRoute::List { waits_to_stop } => self.list_members(recipient, waits_to_stop, effects),
            MembersRoute::Change { change, force } => {
                let begun = match self.why_foreign(change) {
                    Some(why) => Err(RefusedChange::other(why)),
                    None => self.membership.begin_change(&mut self.turn, change, force, effects),
                };
                match begun {
                    Ok(Some(proposed)) => self.membership.await_change(self.turn.now, recipient, proposed),
                    Ok(None) => effects.reply(recipient, members_reply(&self.turn, &self.budget)),
                    Err(refused) => effects.reply(recipient, self.turn.cluster.reply(refused.into_result(request))),
                }
            }
            MembersRoute::Transfer { to } if to == Some(self.turn.cluster.id()) => {
                self.placement.suspend_priorities(&self.turn.cluster);
                self.reply_with_status(recipient, effects)
            }
            MembersRoute::Transfer { to } => match choose_successor(&self.turn, to) {
                Ok(to) => {
                    self.hand_over(to, effects);
                    self.transfers.add(recipient, to, self.request_deadline());
                }
                Err(refusal) => effects.reply(recipient, self.turn.cluster.reply(Err(refusal))),
            },
        }
    }

    /// Why a node can't join. It names its own address, so it could never get a link. An operator may name any address, because
    /// the new node can still announce one with the suffix.
    fn why_foreign(&self, change: &MemberChange) -> Option<String> {
        let MemberChange::Join { address, .. } = change else { return None };
        let suffix = self.turn.state.shared().foreign_addresses.missing_suffix(address)?;
        Some(format!("this cluster takes only nodes whose address ends with {suffix} (--peer-suffix); check --join"))
    }

    /// Takes a request for a transfer that arrives while this leader already hands over. The client waits for that
    /// hand-over.
    pub(super) fn join_transfer(&mut self, recipient: Recipient, to: Option<NodeId>, effects: &mut Effects) {
        let (request, route) = (Request::Transfer { to }, MembersRoute::Transfer { to });
        if let Err(refusal) = self.access.check_members_request(&self.turn, recipient, &request, route) {
            return effects.reply(recipient, self.turn.cluster.reply(Err(refusal)));
        }
        let deadline = self.request_deadline();
        match to.or(self.turn.cluster.raft().hands_over_to()) {
            Some(to) => self.transfers.add(recipient, to, deadline),
            None => self.reply_with_status(recipient, effects),
        }
    }

    /// Serves a read that `PendingReads` can't answer from the state alone. The state includes all writes that the reply
    /// must include, and the caller has the right for the read.
    pub(super) fn serve_confirmed(&mut self, recipient: Recipient, request: &Request, effects: &mut Effects) {
        match Route::from_request(request) {
            Route::Login(credentials) => self.serve_login(recipient, credentials, effects),
            Route::Backup(route) => self.serve_backup(recipient, route, effects),
            Route::KeepAlive(id) => self.serve_confirmed_keep_alive(recipient, id, request, effects),
            _ => unreachable!("the state alone answers the other reads"),
        }
    }

    fn serve_login(&mut self, recipient: Recipient, credentials: &Credentials, effects: &mut Effects) {
        let authenticator = self.access.authenticator();
        let reply = authenticator.log_in(&self.turn, &mut self.auditor, recipient, credentials);
        if let Some(reply) = reply {
            effects.reply(recipient, reply);
        }
    }

    /// Serves a login for which no leader can confirm that this node's users are current.
    pub(super) fn serve_unconfirmed_login(
        &mut self,
        recipient: Recipient,
        credentials: &Credentials,
        effects: &mut Effects,
    ) {
        let authenticator = self.access.authenticator();
        let reply = authenticator.log_in_unconfirmed(&self.turn, &mut self.auditor, recipient, credentials);
        if let Some(reply) = reply {
            effects.reply(recipient, reply);
        }
    }

    /// Serves an image of the applied state without a leader's confirmation. The rights of other reads are checked
    /// after their confirmation. So this function checks them itself, by the rules that this node has applied.
    pub(super) fn serve_unconfirmed_backup(
        &mut self,
        recipient: Recipient,
        request: &Request,
        route: BackupRoute<'_>,
        effects: &mut Effects,
    ) {
        match self.access.enforce(&self.turn.state, recipient, request) {
            Ok(()) => self.serve_backup(recipient, route, effects),
            Err(refusal) => effects.reply(recipient, self.turn.cluster.reply(Err(refusal))),
        }
    }

    fn serve_backup(&mut self, recipient: Recipient, route: BackupRoute<'_>, effects: &mut Effects) {
        let mut begin =
            |format, freeze| begin_image(&self.turn, &self.budget, &mut self.auditor, recipient, format, freeze);
        let step = match route {
            BackupRoute::Image { prefix } => begin(ImageFormat::Chunks { prefix: prefix.clone() }, freeze_for_image),
            BackupRoute::ExportImage { prefix } => {
                begin(ImageFormat::Export { prefix: prefix.clone() }, freeze_for_image)
            }
            BackupRoute::WholeImage => begin(ImageFormat::Chunks { prefix: Bytes::new() }, freeze_for_log),
            BackupRoute::EtcdImage { taken_ms, cluster_name, .. } => {
                begin(ImageFormat::Etcd { taken_ms, cluster_name: cluster_name.to_string() }, freeze_for_image)
            }
            BackupRoute::Log(poll) => read_log_page(&mut self.turn, &mut self.auditor, recipient, poll),
        };
        match step {
            BackupStep::Reply(reply) => effects.reply(recipient, reply),
            BackupStep::AskBackground(request) => {
                if route.may_be_stale() {
                    warn_of_stale_image(&self.turn);
                }
                self.node_requests.ask_background(recipient, request, self.request_deadline(), effects)
            }
        }
    }
}
