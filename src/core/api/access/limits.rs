//! The bounds of users and permissions. `apply` checks all of them, so they are format constants.

/// The longest name of a user, a role or a token.
pub const NAME_BYTES_MAX: usize = 128;
/// bcrypt ignores further bytes, so a longer new password is refused.
pub const PASSWORD_BYTES_MAX: usize = 72;
/// The longest password, token or hash in a request. Older versions of etcd have accepted long passwords.
pub const SECRET_BYTES_MAX: usize = 1024;
pub const HOME_BYTES_MAX: usize = 256;
pub const USERS_MAX: usize = 10_000;
pub const ROLES_MAX: usize = 10_000;
pub const QUOTAS_MAX: usize = 10_000;
pub const USER_ROLES_MAX: usize = 64;
pub const USER_TOKENS_MAX: usize = 64;
pub const ROLE_RULES_MAX: usize = 1000;
/// The keys of all rules of one role. A role is one item of a snapshot.
pub const ROLE_BYTES_MAX: usize = 256 * 1024;
/// All users, roles and quotas together, as a snapshot stores them. One answer can list them.
pub const ACCESS_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The most bytes that a caller takes in a log entry.
pub const CALLER_BYTES_MAX: usize = 16;
/// A user other than root holds at most this many leases for each one that is still free. So it can't take them all.
pub const OWN_LEASES_PER_FREE: usize = 4;
/// In a full table, the new session of a user with more sessions than this replaces one of its own.
pub const USER_SESSIONS_SHARE: usize = 1024;
