//! `raftkv recover`: makes a new cluster of one surviving node, after a cluster has lost its majority for good.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, ValueHint};
use raftkv_api::ErrorCode;
use raftkv_api::release::{HOLD_VARIABLE, RELEASES, Release, UpgradeHold};
use raftkv_api::restored_revision::RevisionFloor;
use raftkv_backup::{ImageReader, ImageSource, RestoreError, Restoring};
use raftkv_base::limits::{PEER_PROTOCOL_LEVEL, SEGMENT_BYTES_MIN};
use raftkv_base::words::shell_word;
use raftkv_base::{ClusterId, Members, NodeId, counted};
use raftkv_client::{Client, ClientSettings, Seen};
use raftkv_disk::{
    DataDir, Identity, ImageHead, OpenError, OwnerRights, ReadSoFar, ReplacedDirectory, WalSettings, Wanted,
    is_fenced_against_etcd,
};
use raftkv_workers::recovered_state::{LostEntries, RecoveredState};

use super::image_workdir;
use super::inspect::members_text;
use crate::Exit;
use crate::backup::restore::{RevisionArgs, TLS_OPTION, finish, how_to_start, is_of_service, start_command};
use crate::input::confirmation;
use crate::input::interrupt::Interrupt;
use crate::output::progress::Progress;
use crate::output::readable::Style;
use crate::output::{emit, print_error};

/// How long the other members of the old cluster may take to answer.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(2);

const WARNING: &str = "
This makes a new cluster of this node alone. Before you go on:
- Writes that were acknowledged, but are not on this node, are lost.
- If several nodes have survived, choose the one whose last entry has the highest term, and among equal terms the
  highest number. raftkv inspect DIR shows both.
- Never go on while a majority of the old cluster can come back. Start those nodes instead: then nothing is lost.
- Never start the other old nodes with their old directories again. They refuse the new cluster, and a majority of
  them would go on as the old one.
";

/// Neither the terms nor the old majority can choose between two histories.
const WARNING_OF_TWO_HISTORIES: &str = "
Two histories exist. This makes a new cluster of this node's history alone. Before you go on:
- The acknowledged writes that only the other history has are lost; see raftkv manual on-call#two-histories.
- Stop the other old nodes, and never start them with their old directories again. A majority of them would go on
  with the other history.
";

/// Makes a new cluster of one surviving node, after a majority was lost for good
#[derive(Args, Debug)]
#[command(after_help = "\
Stop the node first. The command shows what the node has and what may be missing, and changes nothing before you have \
answered yes. The old files stay in a subdirectory of the data directory. See raftkv manual on-call#disaster-recovery.

Examples:
  raftkv recover --new-cluster --data-dir d1
  raftkv recover --new-cluster --data-dir d1 < /dev/null     only shows what the node has

Exit status: 0 the directory now holds the new cluster, 1 refused. After a refusal, nothing has changed unless the \
message says so.")]
pub struct RecoverArgs {
    /// Confirm that you give up the old cluster
    #[arg(long, required = true)]
    new_cluster: bool,

    /// The data directory of the survivor
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    data_dir: PathBuf,

    /// Go on without a question
    #[arg(long)]
    yes: bool,

    /// Recover even if the log is damaged. This discards the first lost entry and all later entries
    #[arg(long)]
    accept_loss: bool,

    #[command(flatten)]
    revision: RevisionArgs,
}

pub fn run(args: &RecoverArgs) -> Exit {
    recover(args).unwrap_or_else(|why| {
        print_error(&why);
        Exit::Refused
    })
}

/// An error is a sentence for the user.
fn recover(args: &RecoverArgs) -> Result<Exit, String> {
    assert!(args.new_cluster, "the option is required");
    image_workdir::choose_working_directory(&args.data_dir)?;
    let rights = OwnerRights::assume(&args.data_dir).map_err(explain)?;
    rights.notes().iter().for_each(|note| print_error(note));
    let directory = ReplacedDirectory::open(&args.data_dir).map_err(explain)?;
    if directory.is_half_done() {
        print_error("an earlier recovery was interrupted while it replaced the files; this one finishes it");
        directory.finish().map_err(|error| half_done(&error))?;
        return say(&directory, &args.data_dir);
    }
    let (old, cluster) = member_of_cluster(&directory)?;
    directory.check_movable(&old).map_err(explain)?;
    let survivor = load(&directory, cluster, args)?;
    check_is_needed(&survivor, &old)?;
    check_others_are_gone(&survivor, &old)?;
    show(&survivor, &old);
    if !args.yes {
        confirmation::ask("Make a new cluster from this node?")?;
    }
    let interrupt = Interrupt::watch().map_err(|_| "nothing has changed".to_string())?;
    let made = make_new(&directory, survivor, &old, args.revision.floor(), &interrupt);
    if interrupt.is_set() {
        print_error("interrupted; nothing has changed");
        drop(directory);
        interrupt.reraise();
        return Ok(Exit::Refused);
    }
    made.map_err(|error| format!("nothing has changed: {error}"))?;
    directory.publish().map_err(|error| half_done(&error))?;
    say(&directory, &args.data_dir)
}

/// The way out of most damage is meant for a node that can't start.
pub(crate) fn explain(error: OpenError) -> String {
    match error {
        OpenError::Damaged(damage) => format!(
            "damaged data: {}; recover another node that has survived, or restore a backup; nothing has changed",
            damage.location_and_cause()
        ),
        other => other.to_string(),
    }
}

/// The disk has failed while the files were replaced.
pub(crate) fn half_done(error: &OpenError) -> String {
    format!("{error}; the files are half replaced, and none is lost: run the same command again to finish")
}

fn member_of_cluster(directory: &ReplacedDirectory) -> Result<(Identity, ClusterId), String> {
    let no_data = "this node has never belonged to a cluster, so it has no data to recover";
    let identity = directory.identity().map_err(explain)?.ok_or(no_data)?;
    let cluster = directory.cluster(&identity).map_err(explain)?.ok_or(no_data)?;
    Ok((identity, cluster))
}

fn load(directory: &ReplacedDirectory, cluster: ClusterId, args: &RecoverArgs) -> Result<RecoveredState, String> {
    let disk = directory.disk().map_err(explain)?;
    let lost = if args.accept_loss { LostEntries::GiveUp } else { LostEntries::Refuse };
    let mut progress = Progress::new("recover");
    let report = &mut |read: ReadSoFar| progress.at(read.bytes_done, read.bytes_total);
    RecoveredState::load(&disk, cluster, lost, report).map_err(explain)
}

/// A node that is a majority by itself needs no recovery.
fn check_is_needed(survivor: &RecoveredState, old: &Identity) -> Result<(), String> {
    let members = &survivor.about.members.1;
    if members.is_joint() || members.voters.iter().any(|voter| voter.id != old.node) {
        return Ok(());
    }
    Err(format!(
        "node {} is the only voter of its cluster, so nothing is lost: start it with raftkv node as before",
        old.node
    ))
}

/// A majority that still runs has all the data. A second cluster beside it would take a part of its clients.
fn check_others_are_gone(survivor: &RecoveredState, old: &Identity) -> Result<(), String> {
    let members = &survivor.about.members.1;
    let others = members.voters.iter().filter(|voter| voter.id != old.node);
    let addresses = others.map(|voter| voter.address.to_string()).collect();
    let settings =
        ClientSettings { timeout: OTHERS_TIMEOUT, dial_timeout: OTHERS_TIMEOUT, ..ClientSettings::default() };
    let id = members.cluster.to_string();
    let is_there = |seen: Seen| match seen.status {
        Ok(status) => {
            status.cluster.ends_with(&id).then(|| (status.id, format!("its log ends with entry {}", status.last)))
        }
        // This node does not name its cluster, so it counts as the member with its address.
        Err(error) if error.is(ErrorCode::TlsRequired) || error.is(ErrorCode::LoginRequired) => {
            let voter = members.voters.iter().find(|voter| *voter.address == seen.address)?;
            let required = if error.is(ErrorCode::TlsRequired) { "TLS" } else { "a login" };
            Some((voter.id, format!("it requires {required}")))
        }
        Err(_) => None,
    };
    let alive: Vec<_> =
        Client::new(addresses, settings).cluster_status().nodes.into_iter().filter_map(is_there).collect();
    let named: Vec<String> = alive.iter().map(|(id, _)| id.to_string()).collect();
    if alive.len() > members.voters.len() / 2 {
        return Err(format!(
            "nothing has changed: nodes {} of this cluster run, and they are a majority, so nothing is lost; if this node is \
             of no use there, start it with an empty directory and --auto-rejoin, or run raftkv member remove {}",
            named.join(", "),
            old.node
        ));
    }
    if alive.is_empty() {
        return Ok(());
    }
    let logs = alive.iter().map(|(id, fact)| format!("node {id} still runs, and {fact}"));
    Err(format!(
        "nothing has changed: {}; the log here ends with entry {}. Stop the nodes of the old cluster, and recover the directory \
         whose last entry has the highest term, and among those the longest log; raftkv inspect DIR shows both",
        logs.collect::<Vec<_>>().join("; "),
        survivor.about.last.index
    ))
}

/// Prints what the survivor has, and what may be missing.
fn show(survivor: &RecoveredState, old: &Identity) {
    let about = &survivor.about;
    let style = Style::for_stderr();
    let written = survivor.written_ms.map_or("unknown".to_string(), |ms| {
        format!("{} ({}); a start of the node counts, too", style.date(ms), style.ago(ms, SystemTime::now()))
    });
    let facts = [
        ("node", old.node.to_string()),
        ("cluster", format!("{} ({})", old.cluster_name, about.members.1.cluster)),
        ("members", members_text(&about.members.1)),
        ("last entry", format!("{}, of term {}", about.last.index, about.last.term)),
        ("last write", written),
        ("data", format!("{}, revision {}", counted(about.records, "key", "keys"), about.revision)),
        ("directory", condition(survivor)),
    ];
    let facts: String =
        facts.map(|(name, value)| raftkv_wire::sentence(&format!("{name:<12} {value}")) + "\n").concat();
    let warning = if survivor.has_history_conflict { WARNING_OF_TWO_HISTORIES } else { WARNING };
    // If nobody reads this, the question fails, too.
    let _ = io::stderr().lock().write_all(format!("{facts}{warning}").as_bytes());
}

fn condition(survivor: &RecoveredState) -> String {
    let given_up = survivor.given_up.map(|(first, last)| format!("entries {first} to {last} are given up"));
    let end = survivor.end_uncertain.then(|| "the log has lost its end, and nobody knows how much".to_string());
    let details: Vec<String> = given_up.into_iter().chain(end).collect();
    match survivor.is_damaged {
        false => "no damage".to_string(),
        true if details.is_empty() => "damaged, but no entry is lost".to_string(),
        true => format!("damaged: {}", details.join("; ")),
    }
}

/// Makes the directory of the new cluster beside the old files, with the same code as `raftkv restore`.
pub(crate) fn make_new(
    directory: &ReplacedDirectory,
    survivor: RecoveredState,
    old: &Identity,
    floor: RevisionFloor,
    interrupt: &Interrupt,
) -> Result<(), RestoreError> {
    let RecoveredState { about, records, written_ms, .. } = survivor;
    let address = address_of(&about.members.1, old.node);
    let head = ImageHead { taken_ms: written_ms.unwrap_or(floor.now_ms), cluster_name: old.cluster_name.clone() };
    let image = ImageReader::open(ImageSource::new(&head, about, records))?;
    let wanted = Wanted { node: old.node, cluster_name: old.cluster_name.clone() };
    let data_dir = DataDir::open(&directory.unfinished(), &wanted)?;
    // The log stays empty here. The first start gives it a segment of the size in its own options.
    let settings = WalSettings { segment_bytes: SEGMENT_BYTES_MIN, ..WalSettings::default() };
    let restoring = Restoring::begin(image, data_dir, &address, settings, floor)?;
    finish(restoring, 0, Progress::new("recover"), interrupt).map(|_| ())
}

/// The address of the survivor in its log. A removed node is not there, and announces its address at its next start.
pub(crate) fn address_of(members: &Members, node: NodeId) -> String {
    members.get(node).map_or("127.0.0.1:5001".to_string(), |member| member.address.to_string())
}

/// The hold that keeps the way back for data of this feature level. No file records a hold. So it follows from this command's
/// variable, or from data that are still at the level of an older release.
fn hold_to_keep(level: u32) -> Option<Release> {
    let older = RELEASES.iter().filter(|(_, known)| *known == level && level < PEER_PROTOCOL_LEVEL);
    let names = std::env::var(HOLD_VARIABLE).into_iter().chain(older.map(|(release, _)| release.to_string()));
    let mut holds = names.filter_map(|name| name.parse::<UpgradeHold>().ok());
    holds.find(|hold| hold.level >= level).map(|hold| hold.release)
}

/// Prints the result, and the commands that come next.
fn say(directory: &ReplacedDirectory, data_dir: &Path) -> Result<Exit, String> {
    let (Identity { node, cluster_name, .. }, about) = directory.describe_new().map_err(explain)?;
    let (cluster, keys) = (about.members.1.cluster, counted(about.records, "key", "keys"));
    let address = address_of(&about.members.1, node);
    let hold = hold_to_keep(about.level);
    if let Some(release) = hold {
        print_error(&format!(
            "to keep the way back to raftkv {release}, start the nodes with {HOLD_VARIABLE}={release}"
        ));
    }
    // With env, the command also works after sudo, nohup or exec.
    let prefix = hold.map(|release| format!("env {HOLD_VARIABLE}={release} ")).unwrap_or_default();
    let command = start_command(node, &address, data_dir, &cluster_name);
    let start = how_to_start(&format!("{prefix}{command}"), data_dir);
    let join = format!("--cluster {} --join {address} {TLS_OPTION}", shell_word(&cluster_name));
    let [own_start, further_starts] = if is_fenced_against_etcd(data_dir) {
        [
            "start this member as etcd, with its usual flags".to_string(),
            "add others with etcdctl member add, each without its folder member".to_string(),
        ]
    } else if is_of_service(data_dir) {
        [start, "add others with raftkv member add; see raftkv manual on-call".to_string()]
    } else {
        [
            start,
            format!(
                "add others, each with an empty directory: {prefix}raftkv node --id ID --listen HOST:PORT --data-dir DIR {join}"
            ),
        ]
    };
    let lines = [
        format!("{keys} recovered; the new cluster {cluster_name} ({cluster}) begins with revision {}", about.revision),
        own_start,
        further_starts,
        format!(
            "the old files are in {}/before-recovery-*; delete them after checking the data",
            directory.path().display()
        ),
    ];
    Ok(emit(lines.map(|line| line + "\n").concat().as_bytes()))
}
