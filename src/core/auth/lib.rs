//! Users, roles and quotas, and the one check of permissions. `raftkv manual security` is for users. Pure: the callers bring the
//! time and the random bytes.
//!
//! A client logs in at any node, and its connection gets a *caller*: the number of its credential. Each request carries that number.
//! [`Authorizer::decide`] finds the caller's rights in an [`Access`], and compares them with the needs of the request. `api::access`
//! lists these needs.
//!
//! | request | judged | by the rules of |
//! |---|---|---|
//! | a write | by the leader before the log, and by each node when it applies the write | that entry |
//! | a read | when it reads | the state that it reads |
//! | about a node or the members | when it arrives | that node's applied state |
//!
//! | file | content |
//! |---|---|
//! | `state` | the replicated users and roles |
//! | `changes`, `reports` | the commands that change them; the answers that describe them |
//! | `items` | their form in snapshots and backups |
//! | `rights`, `key_set`, `key_index` | what one user may do, in a form that is quick to ask |
//! | `authorizer`, `denial` | the decision; the sentences of refusals |
//! | `lockout` | the changes that remove root's last way to log in |
//! | `quotas` | the bounds and the use of prefixes |
//! | `secrets` | hashes of passwords, and tokens |
//! | `token_expiry` | the end of a signed login |
//! | `logins` | the order and the pace in which a node checks passwords |
//! | `rates` | the users' limits on requests |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

mod authorizer;
mod changes;
mod denial;
mod items;
mod key_index;
mod key_set;
mod lockout;
pub mod logins;
mod quotas;
mod rates;
mod reports;
mod rights;
pub mod secrets;
mod state;
#[cfg(test)]
mod tests;
pub mod token_expiry;

pub use authorizer::{Authorizer, LeaseFacts, NoLeases};
pub use denial::keys_text;
pub use lockout::may_lock_out;
pub use quotas::{ExceededQuota, QuotaBound, QuotaDelta, Quotas};
pub use rates::Rates;
pub use reports::{RoleGrant, rule_text};
pub use rights::{BACKUP, BUILT_IN_ROLES, HOME, ROOT, Rights};
pub use state::Access;
