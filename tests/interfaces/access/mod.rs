//! Users, rights and the audit log in each protocol, on real nodes.

mod audit;
mod bounds;
pub mod guarded;
mod http;
mod http_users;
mod lagging;
mod matrix;
mod order;
mod ordered_password;
mod page;
mod redis;
mod turning_on;
mod unknown_users;
