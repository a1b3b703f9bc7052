//! The options that all client commands share.

use std::ops::RangeInclusive;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use raftkv_api::ReadBy;
use raftkv_args::addresses::Servers;
use raftkv_args::tls::{CERTS_VARIABLE, ClientTlsArgs};
use raftkv_base::address::is_loopback;
use raftkv_base::{LeaseId, parse_time, time_text};
use raftkv_client::{Client, ClientSettings};

use crate::arguments::units::Unit;
use crate::input::interrupt::Interrupt;
use raftkv_args::login::{self, LoginArgs, SecretFile};

/// The environment variable with the default for `--server`. An empty value counts as unset.
pub const SERVERS_VARIABLE: &str = "RAFTKV_SERVERS";

/// `raftkv delete` and `raftkv role grant` need `--prefix`. So a command whose argument already is a prefix accepts the option too.
#[derive(Args, Clone, Copy, Debug)]
pub struct PrefixFlag {
    /// Has no effect, because the argument is a prefix
    #[arg(id = "prefix_flag", long = "prefix", hide = true)]
    _is_given: bool,
}

#[derive(Args, Clone, Debug)]
pub struct ServerArgs {
    #[command(flatten)]
    pub list: ServerList,

    #[command(flatten)]
    pub answers: AnswerArgs,
}

#[derive(Args, Clone, Debug)]
pub struct ServerList {
    /// Nodes to ask, separated by commas. One is enough, because each node names the others. The default port is 5001
    #[arg(long = "server", value_name = "HOST:PORT,...", env = SERVERS_VARIABLE, hide_env_values = true)]
    #[arg(default_value = "127.0.0.1:5001", value_parser = servers)]
    pub servers: Vec<Servers>,

    #[command(flatten)]
    tls: ClientTlsArgs,

    #[command(flatten)]
    _login: LoginArgs,
}

impl ServerList {
    pub fn client(&self, settings: ClientSettings) -> Client {
        let client = Client::with_tls(Servers::addresses(&self.servers), settings, self.tls.certificates());
        let Some(credentials) = login::credentials() else { return client };
        if let Some(address) = self.unprotected_address() {
            login::warn_about_plain_text(&address);
        }
        match SecretFile::find() {
            Some(file) => client.with_renewable_credentials(credentials, Arc::new(file)),
            None => client.with_credentials(credentials),
        }
    }

    /// An address that the client reaches over a network without TLS.
    pub fn unprotected_address(&self) -> Option<String> {
        let mut addresses = Servers::addresses(&self.servers).into_iter();
        addresses.find(|address| !is_loopback(address)).filter(|_| self.tls.certificates().is_none())
    }

    /// Makes each `raftkv` within `command` ask the same cluster.
    pub fn pass_to(&self, command: &mut Command) {
        command.env(SERVERS_VARIABLE, Servers::addresses(&self.servers).join(","));
        command.env(CERTS_VARIABLE, self.tls.folder());
        login::withhold_from(command);
    }
}

#[derive(Args, Clone, Debug)]
pub struct AnswerArgs {
    /// Time limit for the whole command, including retries, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = Unit::MS.within(1..=3_600_000))]
    #[arg(allow_negative_numbers = true)]
    pub timeout_ms: u64,

    /// Print each answer as a JSON object on its own line. Bytes that are not UTF-8 appear as {"hex": "..."}
    #[arg(long)]
    pub json: bool,
}

#[derive(Args, Clone, Copy, Debug)]
pub struct ReadArgs {
    /// The node that answers reads. With any, it is the first node that the command reaches. Reads are linearizable in
    /// both cases
    #[arg(long = "read", value_name = "leader|any", default_value = "leader")]
    pub read_by: ReadBy,
}

// For commands that make all nodes do long work, and wait for the results. This is no doc comment, because clap would show
// it as the description of these commands.
#[derive(Args, Debug)]
pub struct AllNodesArgs {
    #[command(flatten)]
    list: ServerList,

    /// Time limit for the whole command, in milliseconds. The nodes finish their work even if the command gives up
    /// [default: none]
    #[arg(long, value_name = "MS", value_parser = Unit::MS.within(1..=1_000_000_000))]
    #[arg(allow_negative_numbers = true)]
    timeout_ms: Option<u64>,

    /// Print one line of JSON for each node
    #[arg(long)]
    pub json: bool,
}

// For commands that move all data. Their duration depends on the data, so the time limit holds for each answer. This is no
// doc comment, because clap would show it as the description of these commands.
#[derive(Args, Clone, Debug)]
pub struct TransferArgs {
    #[command(flatten)]
    list: ServerList,

    /// Give up when the cluster has not answered for this long, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = Unit::MS.within(1..=3_600_000))]
    #[arg(allow_negative_numbers = true)]
    timeout_ms: u64,
}

impl TransferArgs {
    pub fn client(&self, interrupt: &Interrupt) -> Client {
        let settings = ClientSettings {
            timeout: Duration::from_millis(self.timeout_ms),
            interrupt: Some(interrupt.flag()),
            ..ClientSettings::default()
        };
        self.list.client(settings)
    }

    pub fn pass_to(&self, command: &mut Command) {
        self.list.pass_to(command);
    }
}

impl AllNodesArgs {
    /// Returns a client, and the end of the time for the command.
    pub fn begin(&self) -> (Client, Option<Instant>) {
        let limit = self.timeout_ms.map(Duration::from_millis);
        let mut settings = ClientSettings::default();
        // The time limit of one request. Most of the command's time is waiting for the nodes' disks.
        settings.timeout = limit.map_or(settings.timeout, |limit| settings.timeout.min(limit));
        let client = self.list.client(settings);
        (client, limit.map(|limit| Instant::now() + limit))
    }
}

impl AnswerArgs {
    pub fn settings(&self) -> ClientSettings {
        ClientSettings { timeout: Duration::from_millis(self.timeout_ms), ..ClientSettings::default() }
    }
}

impl ServerArgs {
    pub fn client(&self) -> Client {
        self.list.client(self.answers.settings())
    }

    pub fn certificates(&self) -> Option<raftkv_tls::Certificates> {
        self.list.tls.certificates()
    }

    pub fn reader(&self, read: ReadArgs) -> Client {
        let settings = ClientSettings { read_by: read.read_by, ..self.answers.settings() };
        self.list.client(settings)
    }
}

/// The error names the variable too, because the user may have set it long ago and does not see it in the command.
fn servers(text: &str) -> Result<Servers, String> {
    Servers::parse_for_login(text).map_err(|why| format!("{why} (--server or RAFTKV_SERVERS)"))
}

/// Parses a whole number in `range`.
pub fn number_within(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| {
        let known = text.parse::<u64>().ok().filter(|number| range.contains(number));
        known.ok_or_else(|| format!("use a whole number from {} to {}", range.start(), range.end()))
    }
}

/// Parses a time with a unit in `range`.
pub fn time_within(range: RangeInclusive<Duration>) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    move |text| {
        let time = if text.trim() == "0" { Some(Duration::ZERO) } else { parse_time(text.trim()) };
        time.filter(|time| range.contains(time)).ok_or_else(|| {
            let [least, most] = [*range.start(), *range.end()].map(time_text);
            format!("use numbers with the units ms, s, m, h, d and w, such as 30s or 1h30m; from {least} to {most}")
        })
    }
}

pub fn lease_id(text: &str) -> Result<LeaseId, String> {
    if let Some(advice) = raftkv_wire::about_hexadecimal_lease(text.trim()) {
        return Err(advice);
    }
    text.trim().parse().map(LeaseId).map_err(|_| "use the number that raftkv lease grant has printed".to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_beyond_loopback_is_unprotected() {
        let unprotected = |servers| {
            let command = ServerList::augment_args(clap::Command::new("test"));
            let matches = command.get_matches_from(["test", "--certs=", "--server", servers]);
            <ServerList as clap::FromArgMatches>::from_arg_matches(&matches).unwrap().unprotected_address()
        };
        assert_eq!(unprotected("localhost,127.0.0.1,[::1]:7"), None);
        assert_eq!(unprotected("localhost,db1").as_deref(), Some("db1:5001"));
    }

    #[test]
    fn a_number_outside_its_range_is_told_the_range() {
        assert_eq!(number_within(1..=9)("9"), Ok(9));
        assert!(number_within(1..=9)("0").unwrap_err().contains("from 1 to 9"));
    }
}
