//! The subscriptions of a whole node. `connection::subscriptions` has the commands.
//!
//! | file | content |
//! |---|---|
//! | `channels` | the node's subscriptions, and the receivers of each notification |
//! | `counts` | the numbers of subscribers at the peers |

pub mod channels;
pub mod counts;
