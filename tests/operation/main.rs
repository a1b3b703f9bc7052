//! TLS, HTTP, the page and the configuration, on real nodes. curl, OpenSSL and Chromium are the other side.

mod browser;
#[path = "../common/mod.rs"]
mod common;
mod config;
mod http;
mod http_limits;
mod monitoring;
mod page;
mod site;
mod strangers;
mod tls;
