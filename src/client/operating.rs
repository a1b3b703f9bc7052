//! The client's calls for operators: the state of one node, and the members of the cluster.

#[cfg(doc)]
use raftkv_api::ErrorCode;
use raftkv_api::{
    Latency, MemberChange, MemberList, Outcome, Report, Request, SlowCommand, SlowList, Status, StoredData,
};
use raftkv_base::NodeId;

use super::{Client, Error};

impl Client {
    /// Returns the status of the node at `address`. Uses a new connection, and asks no other node.
    pub fn status(&self, address: &str) -> Result<Status, Error> {
        self.ask_for_status(address, &Request::Status)
    }

    /// Makes the node at `address` check its log and its snapshots for damage. Returns at once. [`Client::status`] shows
    /// the progress: `scrub.passes` rises by one when the check is done.
    pub fn scrub(&self, address: &str) -> Result<Status, Error> {
        self.ask_for_status(address, &Request::Scrub)
    }

    /// Returns how long each stage of a request takes in the node at `address`.
    pub fn latency(&self, address: &str) -> Result<Latency, Error> {
        match self.ask_one(address, &Request::Latency)? {
            Outcome::Latency(latency) => Ok(*latency),
            other => Err(Error::mismatched_answer(address, &other)),
        }
    }

    /// Returns the recorded slow requests of the node at `address`. Each request comes with the main cause of its
    /// delay.
    pub fn slow(&self, address: &str) -> Result<SlowList, Error> {
        match self.ask_one(address, &Request::Slow(SlowCommand::List))? {
            Outcome::Slow(list) => Ok(*list),
            other => Err(Error::mismatched_answer(address, &other)),
        }
    }

    /// Returns the members of the cluster, as the leader sees them.
    pub fn members(&mut self) -> Result<MemberList, Error> {
        self.ask_about_members(&Request::Members)
    }

    /// Like [`Client::members`], and tells the leader that `node` waits until it can be stopped.
    #[doc(hidden)]
    pub fn members_before_stop(&mut self, node: NodeId) -> Result<MemberList, Error> {
        self.ask_about_members(&Request::MembersBeforeStop { node })
    }

    /// Changes the members of the cluster, and returns the new members when the change is complete. At that time, a new
    /// node is still a learner. It becomes a voter later.
    ///
    /// The leader checks whether the cluster could still write after the change. If the check fails, the leader refuses
    /// the change with [`ErrorCode::BadArguments`]. `force` skips this check.
    pub fn change_members(&mut self, change: MemberChange, force: bool) -> Result<MemberList, Error> {
        self.ask_about_members(&Request::ChangeMembers { change, force })
    }

    /// Makes the leader hand over the lead to the voter `to`. With `None`, the leader chooses the voter that can lead
    /// soonest. Returns the status of the former leader, as soon as another node leads. No client request fails because
    /// of the transfer.
    pub fn transfer(&mut self, to: Option<NodeId>) -> Result<Status, Error> {
        let request = Request::Transfer { to };
        match self.call(&request)? {
            Outcome::Status(status) => Ok(*status),
            other => Err(self.on_mismatched_answer(&request, &other)),
        }
    }

    fn ask_about_members(&mut self, request: &Request) -> Result<MemberList, Error> {
        match self.call(request)? {
            Outcome::Members(list) => Ok(*list),
            other => Err(self.on_mismatched_answer(request, &other)),
        }
    }

    /// Returns which data the node at `address` stores, and how much space they take.
    pub fn storage(&self, address: &str) -> Result<StoredData, Error> {
        match self.ask_one(address, &Request::Storage)? {
            Outcome::Storage(storage) => Ok(*storage),
            other => Err(Error::mismatched_answer(address, &other)),
        }
    }

    /// Returns facts about the node at `address` for a support archive: its settings, its machine, and the last lines
    /// of its log. The report holds no keys, values or secrets.
    pub fn report(&self, address: &str) -> Result<Report, Error> {
        match self.ask_one(address, &Request::Report)? {
            Outcome::Report(report) => Ok(*report),
            other => Err(Error::mismatched_answer(address, &other)),
        }
    }

    fn ask_for_status(&self, address: &str, request: &Request) -> Result<Status, Error> {
        match self.ask_one(address, request)? {
            Outcome::Status(status) => Ok(*status),
            other => Err(Error::mismatched_answer(address, &other)),
        }
    }

    /// Opens a new connection to the node at `address`, and sends `request` on it. The request must name no key, and
    /// the node must answer it at once.
    #[doc(hidden)]
    pub fn ask_one(&self, address: &str, request: &Request) -> Result<Outcome, Error> {
        self.ask_about_node(address, request, self.settings().deadline())
    }
}
