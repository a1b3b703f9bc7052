//! The Unix user to whom a data directory belongs.
//!
//! Operators run commands as root, and the node runs as a service's user. So root's thread takes that user's rights before it
//! touches the directory, and its new threads inherit them. Each file then has the right owner from its creation, also if the
//! process is killed. The user can replace each name by a link at any moment. The checks here refuse the links that they see, but
//! the protection comes from the kernel: a later link leads only where its user can go anyway.
//!
//! | file | content |
//! |---|---|
//! | `rights` | chooses the user for a path, and takes its rights |
//! | `node` | the milder rules for a node and its logs, which stay root's where a command would refuse |
//! | `trial` | checks that the user could do the work |
//! | `location` | resolves a path, and notices each link of another user than root |
//! | `entries` | checks the node's files for links, and gives root's files to the directory's user |
//! | `credentials` | the user, groups and capabilities of one thread |
//! | `denial` | explains a denied access, with the command that repairs it |
//! | `accounts` | the names and groups of users |
//! | `unsupported` | stands in for `rights` and `node` on other systems than Linux, whose threads share their credentials |

mod accounts;
#[cfg(target_os = "linux")]
mod credentials;
mod denial;
#[cfg(target_os = "linux")]
mod entries;
#[cfg(target_os = "linux")]
mod location;
#[cfg(target_os = "linux")]
mod node;
#[cfg(target_os = "linux")]
mod rights;
#[cfg(all(test, target_os = "linux"))]
mod tests;
#[cfg(target_os = "linux")]
mod trial;
#[cfg(not(target_os = "linux"))]
mod unsupported;

#[cfg(target_os = "linux")]
pub use credentials::as_root;
pub use denial::explain_denial;
pub(crate) use denial::{check_readable, check_writable, explained_error, try_write};
#[cfg(target_os = "linux")]
pub use rights::OwnerRights;
#[cfg(not(target_os = "linux"))]
pub use unsupported::{OwnerRights, as_root};
