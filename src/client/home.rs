//! Keeps a client in the home of its first login. Pure.
//!
//! A change of a user's home ends the user's logins, and the client logs in again by itself. The same names would then stand for
//! other keys: a watch would miss the switch, and a lock could get a second holder. So the client fails, as for another cluster.

use std::collections::BTreeMap;

use raftkv_api as api;
use raftkv_api::access::Home;
use raftkv_api::release::{RELEASES, Release};
use raftkv_api::{ErrorCode, Status};

use super::Error;

/// An older node names no home in its answer to a login.
const FIRST_NAMING_RELEASE: Release = Release::new(0, 4, 0);

#[derive(Debug, Default)]
pub(super) struct KnownHomes {
    /// The home on the first connection that the client has used.
    first: Option<Home>,
    /// The home of the last login at each address. A login may reach a node of another cluster, which the client then leaves.
    by_address: BTreeMap<String, Home>,
}

impl KnownHomes {
    pub(super) fn on_login(&mut self, address: &str, home: Home) {
        self.by_address.insert(address.to_string(), home);
    }

    /// Call this once the node at `address` has shown by its `status` that it belongs to the client's cluster.
    pub(super) fn check(&mut self, address: &str, status: &Status) -> Result<(), Error> {
        if RELEASES.iter().any(|(release, _)| *release < FIRST_NAMING_RELEASE && release.to_string() == status.version)
        {
            return Ok(());
        }
        let home = self.by_address.get(address).expect("each connection begins with a login");
        let first = self.first.get_or_insert_with(|| home.clone());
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
