//! `raftkv member`: shows the members of the cluster, and changes them one at a time.
//!
//! | file | content |
//! |---|---|
//! | this one | the arguments, and the changes |
//! | `promotion` | the wait until a new node votes |
//! | `losses` | warns about the settings that a change drops |
//! | `listing` | the table and the JSON |

use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use raftkv_api as api;
use raftkv_api::{ErrorCode, MemberChange, MemberList};
use raftkv_args::addresses::{Address, Peer, parse_id, without_password};
use raftkv_base::NodeId;
use raftkv_client::{Client, ClientSettings, Error};

use crate::arguments::client::{ServerArgs, ServerList};
use crate::arguments::units::Unit;
use crate::input::interrupt::Interrupt;
use crate::output::{emit, emit_json, print_error};
use crate::{Exit, output};

pub mod listing;
mod losses;
mod promotion;

use listing::Listing;
use promotion::{Ended, await_vote};

const WITHOUT_QUORUM: &str = "A change of the members needs a quorum. Only if too many nodes are lost for good, raftkv recover makes a new \
                              cluster from a survivor; see raftkv manual on-call#disaster-recovery";

/// Shows or changes the members of the cluster
#[derive(Args, Debug)]
#[command(after_help = "\
Without authentication, you need none of these commands to add a node: a node that starts with --join adds itself.
If a node has lost its volume, start it with an empty directory and --auto-rejoin.

Examples:
  raftkv member list
  raftkv member replace 2 4              node 4 takes the place of node 2, which may be dead
  raftkv member remove 4 --server one:5001

raftkv manual members has more.")]
pub struct MemberArgs {
    #[command(subcommand)]
    command: MemberCommand,
}

#[derive(Subcommand, Debug)]
enum MemberCommand {
    List(ListArgs),
    Add(AddArgs),
    /// Removes a member, even if it is dead or is the leader
    #[command(after_help = "\
The removed node stops serving clients, and the cluster never accepts its data directory again. Without TLS, a node \
with an empty directory may reuse the id. With TLS, the cluster refuses the id, so give a new node another id.

Example:
  raftkv member remove 4")]
    Remove(OneArgs),
    Replace(ReplaceArgs),
    /// Makes a learner a voter
    #[command(after_help = "\
A joining node needs no such command: it becomes a voter once it has caught up, has enough memory, and all \
voters respond.

Example:
  raftkv member promote 4")]
    Promote(OneArgs),
    /// Makes a voter a learner, which gets the data but counts in no majority
    #[command(after_help = "Example:\n  raftkv member demote 4")]
    Demote(OneArgs),
    Move(MoveArgs),
}

/// Shows all members in a table
#[derive(Args, Debug)]
#[command(after_help = "\
Columns:
  ROLE      voter: counts in majorities. learner: gets the data, but does not count
            joining: a learner that will become a voter automatically. leaving: a change removes this voter
            (leads): the leader. (replaces 2): node 2 leaves when this node becomes a voter
  LAG       committed log entries that this member does not have on its disk yet
  VERSION   the version that the node runs; - if it does not answer
  PROBLEM   what is wrong with the member; empty if nothing is

Examples:
  raftkv member list
  raftkv member list --json | jq '.members[] | select(.problem)'")]
struct ListArgs {
    #[command(flatten)]
    server: ServerArgs,
}

/// Adds a new node, and waits until it is a voter
#[derive(Args, Debug)]
#[command(override_usage = "raftkv member add [OPTIONS] <ID=HOST:PORT>")]
#[command(after_help = "\
Start the node with an empty directory and --join, before or after this command. Without authentication, the \
command is optional, because a node with --join adds itself.

Examples:
  raftkv member add 4=four:5001
  raftkv member add 4=four:5001 --no-wait")]
struct AddArgs {
    /// The id of the new node, and the address at which the other nodes reach it
    #[arg(value_name = "ID=HOST:PORT")]
    member: String,
    /// The address, if it is a word of its own
    #[arg(hide = true)]
    address: Option<String>,
    #[command(flatten)]
    joining: JoiningArgs,
}

/// Replaces a member with a new node in one step, and waits until the new node is a voter
#[derive(Args, Debug)]
#[command(override_usage = "raftkv member replace [OPTIONS] <OLD> <NEW[=HOST:PORT]>")]
#[command(after_help = "\
The old node may be dead. It stays a member until the new one has the data.

Examples:
  raftkv member replace 2 4              node 4 has joined already
  raftkv member replace 2 4=four:5001    node 4 may start later")]
struct ReplaceArgs {
    /// The id of the node that leaves
    #[arg(value_parser = id)]
    old: NodeId,
    /// The id of the new node, with its address if it is no member yet
    #[arg(value_name = "NEW[=HOST:PORT]")]
    new: String,
    /// The address, if it is a word of its own
    #[arg(hide = true)]
    address: Option<String>,
    #[command(flatten)]
    joining: JoiningArgs,
}

/// Changes the address of a member
#[derive(Args, Debug)]
#[command(override_usage = "raftkv member move [OPTIONS] <ID> <HOST:PORT>")]
#[command(after_help = "\
A node that starts at a new address usually tells the cluster by itself. Use this command if that node can't reach \
any other node, if it rejoins with --join, or if it runs as etcd.

Example:
  raftkv member move 2 two.example.org:5001")]
struct MoveArgs {
    /// The id of the member
    #[arg(value_name = "ID")]
    member: String,
    /// The address at which the other nodes reach it from now on
    #[arg(value_name = "HOST:PORT")]
    address: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

// The options of three commands. This is no doc comment, because clap would show it.
#[derive(Args, Debug)]
struct OneArgs {
    /// The id of the member
    #[arg(value_parser = id)]
    id: NodeId,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Args, Debug)]
struct ChangeArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Make the change even if the leader expects that the cluster will have no quorum afterwards
    #[arg(long)]
    force: bool,
}

#[derive(Args, Debug)]
struct JoiningArgs {
    #[command(flatten)]
    list: ServerList,
    /// Time limit for the whole command, in milliseconds. The new node keeps joining even if the command gives up
    /// [default: none]
    #[arg(long, value_name = "MS", value_parser = Unit::MS.within(1..=1_000_000_000))]
    #[arg(allow_negative_numbers = true)]
    timeout_ms: Option<u64>,
    /// Print the members as one JSON object
    #[arg(long)]
    json: bool,
    /// Don't wait until the new node votes
    #[arg(long)]
    no_wait: bool,
    /// Make the change even if the leader expects that the cluster will have no quorum afterwards
    #[arg(long)]
    force: bool,
}

pub fn run(args: MemberArgs) -> Exit {
    match args.command {
        MemberCommand::List(ListArgs { server }) => match Listing::ask(&mut server.client()) {
            Ok(listing) => show(&listing, server.answers.json),
            Err(error) => fail(&error, server.answers.json),
        },
        MemberCommand::Add(AddArgs { member, address, joining }) => match peer(&member, address.as_deref()) {
            Ok(Peer { id, address }) => joining.run(MemberChange::Add { id, address: text(&address) }, id, None),
            Err(why) => misused(&why),
        },
        MemberCommand::Replace(ReplaceArgs { old, new, address, joining }) => {
            match replacement(&new, address.as_deref()) {
                Ok((new, address)) => joining.run(MemberChange::Replace { old, new, address }, new, Some(old)),
                Err(why) => misused(&why),
            }
        }
        MemberCommand::Move(MoveArgs { member, address, change }) => match peer(&member, address.as_deref()) {
            Ok(Peer { id, address }) => change.run(MemberChange::Move { id, address: text(&address) }),
            Err(why) => misused(&why),
        },
        MemberCommand::Remove(OneArgs { id, change }) => {
            let has_tls = change.server.certificates().is_some();
            let exit = change.run(MemberChange::Remove { id });
            if has_tls && exit == Exit::Done {
                print_error(&format!(
                    "the key of node {id} keeps a client's access until you revoke it: raftkv certs revoke DIR node{id}. \
                     A node that takes its place needs a new id: raftkv certs add DIR ID=HOST"
                ));
            }
            exit
        }
        MemberCommand::Promote(OneArgs { id, change }) => change.run(MemberChange::Promote { id }),
        MemberCommand::Demote(OneArgs { id, change }) => change.run(MemberChange::Demote { id }),
    }
}

// ---- the arguments -------------------------------------------------------------------------------------------

fn id(text: &str) -> Result<NodeId, String> {
    parse_id(text.trim())
}

fn text(address: &Address) -> Arc<str> {
    address.to_string().into()
}

/// A node and its address: `4=four:5001`, or `4` and `four:5001`.
fn peer(member: &str, address: Option<&str>) -> Result<Peer, String> {
    let words = match address {
        Some(address) => format!("{}={address}", member.trim().trim_end_matches(['=', ':'])),
        None => member.to_string(),
    };
    let named = |why: String| format!("'{}' can't be used: {why}", raftkv_wire::sentence(&without_password(&words)));
    let peer: Peer = words.parse().map_err(named)?;
    if peer.address.is_unspecified() {
        return Err(named(
            "its address stands for every interface, so nobody can dial it; name the node's host".into(),
        ));
    }
    Ok(peer)
}

/// The node that replaces another node. A member needs no address.
fn replacement(new: &str, address: Option<&str>) -> Result<(NodeId, Option<Arc<str>>), String> {
    if address.is_none() && !new.contains(['=', ':']) {
        return id(new).map(|id| (id, None));
    }
    peer(new, address).map(|Peer { id, address }| (id, Some(text(&address))))
}

fn misused(why: &str) -> Exit {
    print_error(why);
    Exit::Usage
}

// ---- the changes ---------------------------------------------------------------------------------------------

impl ChangeArgs {
    fn run(self, wanted: MemberChange) -> Exit {
        let (mut client, json) = (self.server.client(), self.server.answers.json);
        match change(&mut client, wanted, self.force) {
            // The answer of a leader that has removed itself lacks the progress of the others.
            Ok(answer) => show(&Listing::ask(&mut client).unwrap_or_else(|_| Listing::new(&client, answer)), json),
            Err(error) if error.is(ErrorCode::NoLeader) => {
                output::fail(&error, &format!("{}. {WITHOUT_QUORUM}", sentence(&error)), json)
            }
            Err(error) => fail(&error, json),
        }
    }
}

fn change(client: &mut Client, wanted: MemberChange, force: bool) -> Result<MemberList, Error> {
    // After this answer, the client asks the leader itself. A node that is removed could not pass on the answer to the change.
    let list = client.members()?;
    if !force && let Some((id, address)) = new_address(&wanted) {
        check_reach(&list, id, address)?;
    }
    let changed = client.change_members(wanted.clone(), force)?;
    if let Some(warning) = losses::warning(&wanted, &list, &changed) {
        print_error(&warning);
    }
    Ok(changed)
}

/// The node that gets an address, and the address.
fn new_address(change: &MemberChange) -> Option<(NodeId, &str)> {
    match change {
        MemberChange::Add { id, address } | MemberChange::Move { id, address } => Some((*id, address)),
        MemberChange::Replace { new, address, .. } => Some((*new, address.as_deref()?)),
        _ => None,
    }
}

/// Refuses an address that means each machine itself, if the other members are on several machines.
fn check_reach(list: &MemberList, id: NodeId, address: &str) -> Result<(), Error> {
    let is_local = |address: &str| address.parse::<Address>().is_ok_and(|address| address.is_loopback());
    let elsewhere = list.members.iter().find(|member| member.id != id && !is_local(&member.address));
    match elsewhere.filter(|_| is_local(address)) {
        None => Ok(()),
        Some(other) => Err(Error::Refused(api::Error::new(
            ErrorCode::BadArguments,
            format!(
                "{address} means this machine only, but node {} is at {}; name the address at which the other nodes reach \
                 node {id}, or use --force if all are on one machine",
                other.id, other.address
            ),
        ))),
    }
}

fn show(listing: &Listing, json: bool) -> Exit {
    if json { emit_json(&listing.json()) } else { emit(listing.text().as_bytes()) }
}

fn fail(error: &Error, json: bool) -> Exit {
    output::fail(error, &sentence(error), json)
}

fn sentence(error: &Error) -> String {
    match error {
        Error::OutcomeUnknown { address, why } => {
            format!("{address}: {why}; raftkv member list shows whether the change takes effect")
        }
        error => output::sentence(error),
    }
}

impl JoiningArgs {
    /// Makes the change, and waits until `new` votes and `old` is no member any more.
    fn run(self, wanted: MemberChange, new: NodeId, old: Option<NodeId>) -> Exit {
        let interrupt = match Interrupt::watch() {
            Ok(interrupt) => interrupt,
            Err(exit) => return exit,
        };
        let limit = self.timeout_ms.map(Duration::from_millis);
        let until = limit.map(|limit| Instant::now() + limit);
        let mut settings = ClientSettings { interrupt: Some(interrupt.flag()), ..ClientSettings::default() };
        settings.timeout = limit.map_or(settings.timeout, |limit| settings.timeout.min(limit));
        let mut client = self.list.client(settings);
        let exit = match change(&mut client, wanted, self.force) {
            Err(error) => fail(&error, self.json),
            Ok(answer) => {
                let waited = if self.no_wait { Ok(()) } else { await_vote(&mut client, new, old, until) };
                let exit = waited.err().map_or(Exit::Done, |Ended { exit, why }| {
                    print_error(&why);
                    exit
                });
                match interrupt.is_set() {
                    true => exit,
                    false => {
                        let listing = Listing::ask(&mut client).unwrap_or_else(|_| Listing::new(&client, answer));
                        exit.max(show(&listing, self.json))
                    }
                }
            }
        };
        interrupt.reraise();
        exit
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::{MemberRole, MemberStatus};

    use super::*;

    fn said(member: &str, address: Option<&str>) -> String {
        peer(member, address).map_or_else(|why| format!("error: {why}"), |peer| peer.to_string())
    }

    #[test]
    fn a_node_and_its_address_are_one_word_or_two() {
        for (member, address) in [
            ("4=four:5001", None),
            ("4:four:5001", None),
            (" 4 = four:5001 ", None),
            ("4=http://four:5001/", None),
            ("4", Some("four:5001")),
            ("4=", Some("four:5001")),
            ("4:", Some(" four:5001")),
        ] {
            assert_eq!(said(member, address), "4=four:5001", "{member:?} {address:?}");
        }
    }

    #[test]
    fn the_error_for_a_wrong_node_argument_names_the_mistake() {
        for (member, address, says) in [
            ("4", None, "write ID=HOST:PORT"),
            ("four:5001", None, "'four' is not an id"),
            ("4=four", None, "write four:5001"),
            ("4", Some("four"), "write four:5001"),
            ("4=0.0.0.0:5001", None, "nobody can dial it"),
            ("4=redis://user:secret@four:5001", None, "no user and password"),
        ] {
            let said = said(member, address);
            assert!(said.starts_with("error: ") && said.contains(says), "{member:?} {address:?}: {said}");
            assert!(!said.contains("secret"), "{said}");
        }
    }

    #[test]
    fn a_replacement_needs_an_address_only_if_it_is_new() {
        let four = NodeId::new(4).unwrap();
        assert_eq!(replacement("4", None), Ok((four, None)));
        assert_eq!(replacement("4=four:5001", None), Ok((four, Some("four:5001".into()))));
        assert_eq!(replacement("4", Some("four:5001")), Ok((four, Some("four:5001".into()))));
        assert!(replacement("x", None).unwrap_err().contains("'x' is not an id"));
    }

    #[test]
    fn a_loopback_address_is_refused_if_other_members_are_elsewhere() {
        let member = |id, address: &str| MemberStatus::new(NodeId::new(id).unwrap(), address.into(), MemberRole::Voter);
        let members = vec![member(1, "localhost:5001"), member(4, "four:5001")];
        let (mut list, four) = (
            {
                let mut list = MemberList::default();
                list.members = members;
                list
            },
            NodeId::new(4).unwrap(),
        );
        assert_eq!(check_reach(&list, four, "127.0.0.1:5004"), Ok(()));
        list.members.push(member(5, "five:5001"));
        let why = check_reach(&list, four, "127.0.0.1:5004").unwrap_err().message();
        assert!(why.contains("node 5 is at five:5001") && why.contains("--force"), "{why}");
        assert_eq!(check_reach(&list, four, "six:5001"), Ok(()));
    }
}
