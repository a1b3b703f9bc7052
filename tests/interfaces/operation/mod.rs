//! TLS, HTTP, the page and the configuration, on real nodes. curl, OpenSSL and Chromium are the other side.

pub mod browser;
mod config;
mod dismissal;
mod http;
mod http_limits;
mod monitoring;
mod net_threads;
mod packages;
mod page;
mod page_problems;
pub mod page_routes;
mod probes;
mod production;
mod resumption;
mod revocation;
mod slow;
mod systemd;
mod tls;
mod tls_clients;
mod unauthenticated;
