//! The services that Redis's protocol needs from its node.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::KeyRange;
use raftkv_api::access::{Caller, Identity};
use raftkv_api::redis::Cursor;

use crate::commands::databases::Scope;
use crate::pubsub::channels::Channels;

/// The services that the plan of a command needs, on a connection or in a script.
pub trait PlanHost {
    /// The time of day, for the commands that name a date.
    fn unix_ms(&self) -> i64;
    fn random_below(&self, bound: usize) -> usize;
    /// Notes that a scan goes on with `key`. `previous` is the scan's last cursor.
    fn keep_cursor(&self, cursor: Cursor, key: &[u8], previous: Cursor);
    fn key_of_cursor(&self, cursor: Cursor) -> Option<Bytes>;
    /// The number of subscriptions in the cluster that get a message of `channel`.
    fn receivers(&self, channel: &[u8]) -> usize;
    fn flush_policy(&self) -> FlushPolicy;
}

/// The operator's rule for a flush that reaches the keys of other protocols, because its client has no key prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FlushPolicy {
    /// The store refuses the flush, unless only Redis's clients have written its keys.
    #[default]
    OwnKeys,
    AllKeys,
}

/// The services of the node that all its connections share.
pub trait RespHost: PlanHost + fmt::Debug + Send + Sync {
    /// Counts a new connection, and returns its id.
    fn add_client(&self) -> i64;
    fn remove_client(&self);
    fn cluster_name(&self) -> &str;
    fn script(&self, name: &[u8]) -> Option<Bytes>;
    fn keep_script(&self, name: String, source: Bytes);
    fn forget_scripts(&self);
    fn with_channels(&self, work: &mut dyn FnMut(&mut Channels));
    /// `None`: the caller may not monitor the node.
    fn figures(&self, caller: Caller) -> Option<NodeFigures>;
    /// The keys in `range`, and those among them that will expire. The numbers may lag.
    fn count(&self, range: &KeyRange) -> (usize, usize);
    /// Changes the `counted` bytes of one unfinished `KEYS` to `bytes`. Returns whether the node has memory for that listing.
    fn count_listing(&self, counted: &mut usize, bytes: usize) -> bool;
}

/// For `INFO`.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeFigures {
    pub data_bytes: u64,
    pub history_bytes: u64,
    /// The open connections in Redis's protocol, and all since the start.
    pub clients: u64,
    pub clients_total: u64,
    /// The reads and writes of all clients at this port.
    pub requests_total: u64,
}

/// The connection's user, and the cluster's rules for logins. The node checks the rights of all requests. So `Resp`
/// needs this state only for the commands that it answers itself.
#[derive(Clone, Debug, Default)]
pub struct UserState {
    pub identity: Arc<Identity>,
    /// Whether the cluster has ever had a user.
    pub has_users: bool,
    /// Whether a client needs a user.
    pub is_enforced: bool,
    /// Whether the client has a verified certificate with a name.
    pub has_certificate: bool,
    /// The key prefix of each client of Redis whose user has no home.
    pub redis_prefix: Bytes,
}

/// The node's services for the user of one connection. A cursor reveals the position of a key, so only its own user may
/// use it.
#[derive(Debug)]
pub struct UserHost {
    pub node: Arc<dyn RespHost>,
    pub user: UserState,
}

impl UserHost {
    pub fn needs_login(&self) -> bool {
        let caller = self.user.identity.caller;
        self.user.is_enforced && (caller.is_anonymous() || caller == Caller::FAILED)
    }

    /// The client's whole key prefix: the user's home, and then the key prefix of `scope`.
    pub fn whole_key_prefix(&self, scope: &Scope) -> Bytes {
        let mut key_prefix = scope.key_prefix.0.clone();
        self.user.identity.home.enter_key(&mut key_prefix);
        key_prefix
    }

    pub fn with_channels<T: Default>(&self, mut work: impl FnMut(&mut Channels) -> T) -> T {
        let mut result = T::default();
        self.node.with_channels(&mut |channels| result = work(channels));
        result
    }

    /// The prefix of the user's cursors. It is unique, because no name has a zero byte.
    fn owner(&self) -> Vec<u8> {
        [self.user.identity.user.as_bytes(), &[0]].concat()
    }
}

impl PlanHost for UserHost {
    fn unix_ms(&self) -> i64 {
        self.node.unix_ms()
    }

    fn random_below(&self, bound: usize) -> usize {
        self.node.random_below(bound)
    }

    fn keep_cursor(&self, cursor: Cursor, key: &[u8], previous: Cursor) {
        self.node.keep_cursor(cursor, &[&self.owner(), key].concat(), previous);
    }

    fn key_of_cursor(&self, cursor: Cursor) -> Option<Bytes> {
        let (owned, owner) = (self.node.key_of_cursor(cursor)?, self.owner());
        owned.starts_with(&owner).then(|| owned.slice(owner.len()..))
    }

    fn receivers(&self, channel: &[u8]) -> usize {
        self.node.receivers(&[&self.user.identity.home.0, channel].concat())
    }

    fn flush_policy(&self) -> FlushPolicy {
        self.node.flush_policy()
    }
}
