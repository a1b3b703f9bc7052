//! Keeps a client in the home of its first connection. Pure.
//!
//! A change of a user's home ends the user's logins, and the client logs in again by itself. The same names would then stand for
//! other keys: a watch would miss the switch, and a lock could get a second holder. So the client fails, as for another cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use raftkv_api as api;
use raftkv_api::access::Home;
use raftkv_api::release::{RELEASES, Release};
use raftkv_api::{ErrorCode, Status};

use super::Error;

/// An older node names no home in its answer to a login.
const FIRST_NAMING_RELEASE: Release = Release::new(0, 4, 0);

pub(super) fn names_homes(node: &Status) -> bool {
    !RELEASES.iter().any(|(release, _)| *release < FIRST_NAMING_RELEASE && release.to_string() == node.version)
}

/// The home on the first connection that a client or one of its clones has used.
#[derive(Clone, Debug, Default)]
pub(super) struct FirstHome(Arc<OnceLock<Home>>);

#[derive(Debug, Default)]
pub(super) struct KnownHomes {
    first: FirstHome,
    /// The home of the last login at each address. A login may reach a node of another cluster, which the client then leaves.
    by_address: BTreeMap<String, Home>,
}

impl KnownHomes {
    pub(super) fn on_login(&mut self, address: &str, home: Home) {
        self.by_address.insert(address.to_string(), home);
    }

    /// Call this once the node at `address` has shown by its `status` that it belongs to the client's cluster.
    pub(super) fn check(&self, address: &str, status: &Status) -> Result<(), Error> {
        if !names_homes(status) {
            return Ok(());
        }
        self.first.check(self.by_address.get(address).expect("each connection begins with a login"))
    }
}

impl FirstHome {
    pub(super) fn check(&self, home: &Home) -> Result<(), Error> {
        let first = self.0.get_or_init(|| home.clone());
        if first == home {
            return Ok(());
        }
        let message = format!(
            "the user's home has changed from {} to {}, so the same names stand for other keys; nothing was done; change the \
             home back, or restart this program to use the new home",
            name_of(first),
            name_of(home)
        );
        Err(Error::Refused(api::Error::new(ErrorCode::BadArguments, message)))
    }
}

fn name_of(home: &Home) -> String {
    if home.is_none() { "none".to_string() } else { format!("\"{}\"", home.0.escape_ascii()) }
}
