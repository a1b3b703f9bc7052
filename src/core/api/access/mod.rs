//! The vocabulary of users and permissions. The crate `raftkv-auth` holds their state, and decides.
//!
//! | file | content |
//! |---|---|
//! | `changes` | the commands that change or describe users, roles and quotas, and their answers |
//! | `codec` | their bytes |
//! | `needs` | the rights that each request needs |
//! | `home` | moves a request into a user's home, and its answer out of it |
//! | `limits` | the bounds |

mod changes;
mod codec;
mod home;
pub mod limits;
mod needs;
#[cfg(test)]
mod tests;

use std::fmt;

use bytes::Bytes;
pub use changes::{
    AccessChange, AccessQuery, AccessRefusal, AccessReport, AccessStatus, NewUser, Quota, QuotaInfo, RoleInfo, Rule,
    UserInfo, check_name,
};
pub use codec::{PackAccess, UnpackAccess};
pub use home::Home;
pub use needs::{LeaseUse, Need, Needs, Privilege, Right};

/// Each token of a program begins with this text.
pub const TOKEN_PREFIX: &str = "rkv_";
/// The signed logins of etcd's interface share this part of the prefix.
pub const TOKEN_STEM: &str = TOKEN_PREFIX.split_at(TOKEN_PREFIX.len() - 1).0;

/// Names the credential with which a client has logged in: a password, a certificate's name, or a token. Each credential has
/// its own number, and no number is used twice. So a caller ends with its credential.
///
/// Only nodes send this number. No protocol of clients has a field for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Caller(pub u64);

impl Caller {
    pub const ANONYMOUS: Caller = Caller(0);
    /// The node's own writes and health probes.
    pub const NODE: Caller = Caller(u64::MAX);
    /// An operator who has given a node a rescue password. It has the rights of root.
    pub const RESCUE: Caller = Caller(u64::MAX - 1);
    /// A connection without a user whose login has failed. It is refused in each mode, because its client may expect a home.
    pub const FAILED: Caller = Caller(u64::MAX - 2);

    #[inline]
    pub fn is_anonymous(self) -> bool {
        self == Caller::ANONYMOUS
    }
}

/// The owner of a lease or a session. A user who is removed and added again gets a new id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserId(pub u64);

impl UserId {
    pub const NOBODY: UserId = UserId(0);
}

/// A password, a token, a hash or a key. `Debug` shows nothing of it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(Bytes);

impl Secret {
    pub fn new(bytes: impl AsRef<[u8]>) -> Secret {
        Secret(Bytes::copy_from_slice(bytes.as_ref()))
    }

    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// The credentials of a client's login.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Credentials {
    /// Empty with a token.
    #[doc(hidden)]
    pub user: String,
    #[doc(hidden)]
    pub secret: Secret,
    /// Marks a signed token, and gives the Unix time for the check of its expiry. No protocol carries this field. Only the HTTP port
    /// sets it, because a login at another port would outlast the token.
    #[doc(hidden)]
    pub signed_received_s: Option<u64>,
    /// While authentication is off and no user has a home, an unknown user makes this login have no effect instead of failing. No
    /// protocol carries this field. The node sets it for Redis's user `default`, whose clients rely on this answer.
    #[doc(hidden)]
    pub is_optional: bool,
}

impl Credentials {
    /// A user's name and password. One of the user's tokens may stand for the password.
    pub fn password(user: impl Into<String>, password: impl AsRef<[u8]>) -> Credentials {
        Credentials { user: user.into(), secret: Secret::new(password), signed_received_s: None, is_optional: false }
    }

    /// A token from `raftkv user token add`.
    pub fn token(token: impl AsRef<[u8]>) -> Credentials {
        Credentials::password("", token)
    }
}

/// The user of a connection. The default is a client that has not logged in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    pub caller: Caller,
    pub user: String,
    pub home: Home,
}

/// Whether the cluster enforces permissions. The numbers are part of the disk and wire formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessMode {
    #[default]
    Off = 0,
    /// The cluster logs and counts the requests that it would refuse.
    Trial = 1,
    On = 2,
}

impl AccessMode {
    pub const ALL: [AccessMode; 3] = [AccessMode::Off, AccessMode::Trial, AccessMode::On];

    pub fn as_str(self) -> &'static str {
        ["off", "trial", "on"][self as usize]
    }
}

/// The numbers are those of etcd, and part of the disk and wire formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    Read = 0,
    Write = 1,
    ReadWrite = 2,
}

impl Permission {
    pub const ALL: [Permission; 3] = [Permission::Read, Permission::Write, Permission::ReadWrite];

    pub fn as_str(self) -> &'static str {
        ["read", "write", "readwrite"][self as usize]
    }

    #[inline]
    pub fn reads(self) -> bool {
        self != Permission::Write
    }

    #[inline]
    pub fn writes(self) -> bool {
        self != Permission::Read
    }
}
