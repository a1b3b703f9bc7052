//! `raftkv certs`: its arguments and its messages. `authority` writes the files.

mod authority;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use raftkv_args::addresses::{Servers, parse_id};
use raftkv_base::counted;
use raftkv_base::words::shell_word;
use raftkv_tls::{NODE_DOMAIN, node_name};

pub(crate) use self::authority::SelfSigned;
use self::authority::{Authority, CertificateSubject};
use super::Exit;
use super::arguments::units::Unit;
use super::output::{emit, print_error};

/// Makes, renews and revokes the certificates of a cluster
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv certs new-cluster certs --nodes 1=db1,2=db2,3=db3
  raftkv node --id 1 --certs certs/node1 --listen 10.0.0.1:5001 --advertise db1:5001 --peer 2=db2:5001 --peer 3=db3:5001
  raftkv status --server db1 --certs certs/client
  raftkv certs add certs 4=db4 billing        a further node, and a further client
  raftkv certs add-user certs root            logs in as the user root; see raftkv manual security")]
pub struct CertsArgs {
    #[command(subcommand)]
    verb: CertsVerb,
}

#[derive(Subcommand, Debug)]
enum CertsVerb {
    /// Makes a certificate authority, a directory for each node, and a directory for clients
    NewCluster {
        #[command(flatten)]
        issuing: IssuingArgs,
        /// The nodes, with the names or IP addresses that clients dial. Repeat an id for further names
        #[arg(long, required = true, value_name = "ID=HOST,...", value_delimiter = ',', value_parser = node)]
        nodes: Vec<CertificateSubject>,
    },
    /// Makes a directory for a further node or client, or adds a host to a node
    Add {
        #[command(flatten)]
        issuing: IssuingArgs,
        /// ID=HOST for a node, or the name of a client
        #[arg(required = true, value_name = "ID=HOST|NAME", value_delimiter = ',', value_parser = node_or_client)]
        subjects: Vec<CertificateSubject>,
    },
    /// Makes a directory whose certificate logs in as this user, without a password
    AddUser {
        #[command(flatten)]
        issuing: IssuingArgs,
        /// The name of the user, exactly as in raftkv user add
        #[arg(value_name = "USER", value_parser = user)]
        user: CertificateSubject,
    },
    /// Replaces each cert.pem with a certificate whose validity begins now. A directory without its key.pem gets a new key
    Renew(IssuingArgs),
    /// Revokes all certificates of a node or client, in the crl.pem of each directory
    Revoke {
        /// The directory of raftkv certs new-cluster
        dir: PathBuf,
        /// The name of its directory, such as node3
        name: String,
    },
}

#[derive(Args, Debug)]
struct IssuingArgs {
    /// The directory for the authority and all certificates
    dir: PathBuf,
    /// The validity of the certificates, in days
    #[arg(long, default_value_t = 730, value_parser = Unit::DAYS.within(1..=3650))]
    days: u64,
}

fn node(text: &str) -> Result<CertificateSubject, String> {
    let (id, hosts) = text.split_once('=').ok_or("write ID=HOST, as in 1=db1.example.com")?;
    let id = parse_id(id.trim())?;
    let hosts: Vec<String> = match hosts.trim().parse::<std::net::IpAddr>() {
        Ok(address) => vec![address.to_string()],
        Err(_) => hosts.parse::<Servers>()?.hosts().map(|host| host.trim_end_matches('.').to_lowercase()).collect(),
    };
    let is_reserved =
        |host: &&String| host.split_once('.').is_some_and(|(name, rest)| rest == NODE_DOMAIN && is_node(name));
    if let Some(host) = hosts.iter().find(is_reserved) {
        return Err(format!(
            "a certificate can't name {host}, because that name identifies a node; use another host name"
        ));
    }
    let is_usable = |host: &str| rustls::pki_types::ServerName::try_from(host).is_ok();
    if let Some(host) = hosts.iter().find(|host| !is_usable(host) || ["0.0.0.0", "::"].contains(&host.as_str())) {
        return Err(format!("a certificate can't name {host}; use the IP address or the ASCII name that clients dial"));
    }
    let always = [&node_name(id), "localhost", "127.0.0.1", "::1"].map(String::from);
    Ok(CertificateSubject { name: format!("node{id}"), hosts: hosts.into_iter().chain(always).collect() })
}

fn is_node(name: &str) -> bool {
    name.strip_prefix("node").is_some_and(|id| parse_id(id).is_ok())
}

fn node_or_client(text: &str) -> Result<CertificateSubject, String> {
    if text.contains('=') {
        return node(text);
    }
    let name = text.trim().to_lowercase();
    let is_word =
        name.starts_with(char::is_alphabetic) && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    let is_reserved = name == "authority" || is_node(&name);
    match is_word && name.len() <= 64 && !is_reserved {
        true => Ok(CertificateSubject { name, hosts: Default::default() }),
        false => Err(
            "write ID=HOST for a node. A client's name has a letter and up to 63 further letters, digits, - and _, \
                      and is not authority or nodeID"
                .to_string(),
        ),
    }
}

/// The name is also that of a folder, and a word of the authority's list.
fn user(name: &str) -> Result<CertificateSubject, String> {
    if !name.is_ascii() {
        return Err(
            "this command takes only names in ASCII; give this user a password or a token, or add a user with a \
                    name in ASCII"
                .to_string(),
        );
    }
    let is_word = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@:".contains(c));
    let lowercase = name.to_lowercase();
    if !is_word || name.len() > 64 || lowercase == "authority" || is_node(&lowercase) {
        return Err(
            "a certificate's user has a letter and up to 63 further letters, digits and - _ . @ :, and is not \
                    authority or nodeID"
                .to_string(),
        );
    }
    Ok(CertificateSubject { name: name.to_string(), hosts: Default::default() })
}

pub fn run(args: CertsArgs) -> Exit {
    match perform(args.verb) {
        Ok(report) => emit(report.as_bytes()),
        Err(error) => {
            print_error(&error.to_string());
            Exit::Refused
        }
    }
}

fn perform(verb: CertsVerb) -> io::Result<String> {
    match verb {
        CertsVerb::NewCluster { issuing, mut nodes } => {
            nodes.push(CertificateSubject { name: "client".to_string(), hosts: Default::default() });
            let issued = issue(&mut Authority::create(&issuing.dir)?, nodes, &issuing)?;
            let secret = issuing.dir.join("authority");
            Ok(format!(
                "{issued}Give each machine only its own folder. Keep {} secret: it makes further certificates.\n",
                secret.display()
            ))
        }
        CertsVerb::Add { issuing, subjects } => issue(&mut Authority::open(&issuing.dir)?, subjects, &issuing),
        CertsVerb::AddUser { issuing, user } => issue(&mut Authority::open(&issuing.dir)?, vec![user], &issuing),
        CertsVerb::Renew(issuing) => {
            let authority = &mut Authority::open(&issuing.dir)?;
            let issued = issue(authority, authority.subjects(), &issuing)?;
            Ok(format!("{issued}Copy each folder to its machine. Running nodes and clients need no restart.\n"))
        }
        CertsVerb::Revoke { dir, name } => {
            let mut authority = Authority::open(&dir)?;
            let mut name = parse_id(&name).map_or(name.trim_end_matches('/').to_string(), |id| format!("node{id}"));
            // Only the name of a user has capitals.
            if !authority.has_issued(&name) {
                name = name.to_lowercase();
            }
            authority.revoke(&name)?;
            // A client checks only the certificates of nodes.
            let receivers = if is_node(&name) { "all nodes and clients" } else { "all nodes" };
            Ok(format!("{name} is revoked. Copy crl.pem to {receivers}. A running node applies it within 2 s.\n"))
        }
    }
}

fn issue(
    authority: &mut Authority,
    subjects: Vec<CertificateSubject>,
    IssuingArgs { dir, days }: &IssuingArgs,
) -> io::Result<String> {
    let mut merged = BTreeMap::new();
    for subject in subjects {
        merged.entry(subject.name.clone()).or_insert(subject.clone()).hosts.extend(subject.hosts);
    }
    let issue_one = |(name, subject): (String, CertificateSubject)| {
        authority.issue(subject, *days)?;
        let days = counted(*days, "day", "days");
        Ok(format!("{name}: valid for {days}, with --certs {}\n", shell_word(&dir.join(&name).to_string_lossy())))
    };
    merged.into_iter().map(issue_one).collect()
}
