//! `raftkv restore`: makes the data directory of a new cluster from a backup.

use std::io;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use raftkv_api::access::AccessMode;
use raftkv_api::restored_revision::{RevisionFloor, SHORT_REVISION_MAX, is_restored_after};
use raftkv_args::addresses::{Address, parse_id};
use raftkv_backup::continuous::ReplayPosition;
use raftkv_backup::{BackupFile, FromEtcd, RestoreError, Restored, Restoring};
use raftkv_base::limits::SEGMENT_BYTES_MIN;
use raftkv_base::words::shell_word;
use raftkv_base::{NodeId, Revision, counted};
use raftkv_clock::unix_ms;
use raftkv_disk::{DataDir, NewDirectory, OwnerRights, WalSettings, Wanted, as_root};
use serde_json::json;

use super::file::{Refusal, open_for};
use super::key_args::KeyArgs;
use super::restore_points::{UsersArgs, point_json, point_text};
use crate::Exit;
use crate::arguments::client::number_within;
use crate::data_dir::image_workdir;
use crate::input::interrupt::Interrupt;
use crate::node::args::check_cluster_name;
use crate::output::progress::Progress;
use crate::output::{confirm, emit, emit_json, local_error_json, print_error};
use crate::when::When;

/// etcd's clients take revisions as signed numbers, and the new cluster needs headroom for its writes.
const REVISION_ABOVE_MAX: u64 = 1 << 62;
/// Each printed command for a node of the new cluster has this option. Neither a backup nor a data directory records whether its
/// cluster had TLS. A needless option only fails the start, whereas a missing one would open the data to everybody.
pub const TLS_OPTION: &str = "--certs CERTS_DIR";

// The option that `restore` shares with `recover`. This is no doc comment, because clap would show it as their description.
#[derive(Args, Debug)]
pub struct RevisionArgs {
    /// Begin the new cluster's revisions above N. Give the highest revision that clients may have seen. Only a cluster
    /// that was restored before can need this; see raftkv manual backups
    #[arg(long, value_name = "N", value_parser = number_within(0..=REVISION_ABOVE_MAX), allow_negative_numbers = true)]
    revision_above: Option<u64>,
}

impl RevisionArgs {
    pub fn floor(&self) -> RevisionFloor {
        RevisionFloor { now_ms: unix_ms(SystemTime::now()), above: Revision(self.revision_above.unwrap_or(0)) }
    }
}

/// Makes the data directory of a new cluster of one node from a backup
#[derive(Args, Debug)]
#[command(after_help = "\
The new node leads its cluster alone, and begins to serve as soon as it starts. Its revisions begin far above the \
backup's revision, and clients can't read at earlier revisions. The time since the backup counts against the TTLs of \
keys. See raftkv manual backups.

Examples:
  raftkv restore monday.backup --data-dir d1
  raftkv restore --key-file backup.key monday.backup --data-dir d1 --address 10.0.0.1:5001
  ssh otherhost raftkv backup - | raftkv restore - --data-dir d1 --cluster test
  raftkv restore /var/backups/changes --to 10m --data-dir d1
  raftkv restore etcd.snapshot --data-dir d1

Exit status: 0 the directory is complete, 1 the backup or the directory can't be used, and nothing has changed.")]
pub struct RestoreArgs {
    /// A file that raftkv backup has written, a directory of backup --follow, or a snapshot of etcd; - reads standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// With a directory: the moment to restore, as a revision, a duration such as 10m, or a date [default: the latest]
    #[arg(long, value_name = "WHEN")]
    to: Option<When>,

    #[command(flatten)]
    users: UsersArgs,

    /// The data directory of the new node. It must be empty, or not exist yet
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,

    /// The id of the new node: 1 to 4294967295
    #[arg(long, default_value = "1", value_parser = parse_id)]
    id: NodeId,

    /// The address at which clients and peers reach the new node
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5001")]
    address: Address,

    /// The name of the new cluster [default: the old cluster's name. A cluster from a snapshot of etcd is
    /// named raftkv]
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,

    #[command(flatten)]
    revision: RevisionArgs,

    #[command(flatten)]
    keys: KeyArgs,

    /// Print the result as one JSON object
    #[arg(long)]
    json: bool,
}

pub fn run(args: RestoreArgs) -> Exit {
    let interrupt = match Interrupt::watch() {
        Ok(interrupt) => interrupt,
        Err(exit) => return exit,
    };
    let exit = match restore(&args, &interrupt) {
        Ok(new) => new.say(&args),
        Err(why) => fail(&why, args.json),
    };
    interrupt.reraise();
    exit
}

struct NewCluster {
    name: String,
    restored: Restored,
    etcd: Option<FromEtcd>,
    position: Option<ReplayPosition>,
}

/// After an error, the directory is as it was before.
fn restore(args: &RestoreArgs, interrupt: &Interrupt) -> Result<NewCluster, Refusal> {
    let refused = |message: String| Refusal { code: "refused", message };
    if args.address.is_unspecified() {
        return Err(refused(format!("nobody can dial {}; name this machine with --address HOST:PORT", args.address)));
    }
    image_workdir::choose_working_directory(&args.data_dir).map_err(refused)?;
    let rights = OwnerRights::assume(&args.data_dir).map_err(|error| refused(error.to_string()))?;
    rights.notes().iter().for_each(|note| print_error(note));
    // This comes first, because it needs no passphrase.
    let directory = NewDirectory::create(&args.data_dir).map_err(|error| refused(error.to_string()))?;
    let interrupted = || refused("interrupted; nothing was restored".to_string());
    let opened = as_root(|| open_for(args.users.purpose(), &args.file, args.to, &args.keys, &args.data_dir));
    let BackupFile { name: file, bytes, image, etcd, position, .. } =
        opened.map_err(|refusal| if interrupt.is_set() { interrupted() } else { refusal })?;
    let name = args.cluster.clone().unwrap_or_else(|| image.head().cluster_name.clone());
    check_cluster_name(&name).map_err(refused)?;
    let wanted = Wanted { node: args.id, cluster_name: name.clone() };
    let data_dir = DataDir::open(&directory.unfinished(), &wanted).map_err(|error| refused(error.to_string()))?;
    let failed = |error| match error {
        _ if interrupt.is_set() => interrupted(),
        RestoreError::Image(error) => Refusal::new(&file, error),
        RestoreError::Directory(error) => refused(error.to_string()),
    };
    let address = args.address.to_string();
    // The log stays empty here. The first start gives it a segment of the size in its own options.
    let settings = WalSettings { segment_bytes: SEGMENT_BYTES_MIN, ..WalSettings::default() };
    let mut floor = args.revision.floor();
    if let Some(position) = &position {
        floor.above = floor.above.max(position.highest_revision);
    }
    let restored = Restoring::begin(image, data_dir, &address, settings, floor)
        .map(|restoring| restoring.with_age(floor.now_ms))
        .and_then(|restoring| finish(restoring, 2 * bytes, Progress::new("restore"), interrupt))
        .map_err(failed)?;
    directory.publish().map_err(|error| refused(error.to_string()))?;
    Ok(NewCluster { name, restored, etcd, position })
}

/// Shows the progress, and tells if the new cluster demands a login. Ends with an error after Ctrl-C.
/// The files are closed when this returns, so that they can move.
pub fn finish(
    mut restoring: Restoring<impl Read>,
    bytes_total: u64,
    mut progress: Progress,
    interrupt: &Interrupt,
) -> Result<Restored, RestoreError> {
    loop {
        if interrupt.is_set() {
            return Err(io::Error::from(io::ErrorKind::Interrupted).into());
        }
        progress.at(restoring.bytes_done(), bytes_total);
        if let Some(restored) = restoring.step()? {
            if restoring.access_mode() == AccessMode::On {
                print_error(
                    "authentication is on in the new cluster, with the users and passwords of the old one; for a lost \
                     password, see raftkv manual security#a-lost-root-password",
                );
            }
            if is_restored_after(restored.revision, raftkv_clock::unix_ms(SystemTime::now())) {
                print_error(
                    "the new revisions are ahead of this machine's clock; a later restore of an earlier backup needs \
                     --revision-above",
                );
            }
            if restored.revision > SHORT_REVISION_MAX {
                print_error(
                    "the new revisions have more than 14 digits, which clients in Lua round; see raftkv manual backups",
                );
            }
            return Ok(restored);
        }
    }
}

impl NewCluster {
    fn say(&self, args: &RestoreArgs) -> Exit {
        let Restored { cluster, revision, keys } = self.restored;
        let start = start_command(args.id, &args.address.to_string(), &args.data_dir, &self.name);
        let next_step = how_to_start(&start, &args.data_dir);
        let complete = format!("the restore is complete; {next_step}");
        if args.json {
            let mut object = json!({
                "cluster": self.name,
                "cluster_id": cluster.to_string(),
                "revision": revision.0,
                "keys": keys,
                "start": start,
            });
            if let Some(FromEtcd { leases, warnings }) = &self.etcd {
                object["leases"] = json!(leases);
                object["warnings"] = json!(warnings);
            }
            if let Some(position) = &self.position {
                object["restored"] = point_json(position.point);
                object["restored"]["cluster_id"] = json!(position.cluster().to_string());
            }
            return confirm(emit_json(&object), &complete);
        }
        let (name, keys) = (&self.name, counted(keys, "key", "keys"));
        let as_of =
            self.position.as_ref().map(|position| format!(" as of {}", point_text(position.point))).unwrap_or_default();
        let about =
            format!("{keys} restored{as_of}; the new cluster {name} ({cluster}) begins with revision {revision}");
        confirm(emit(format!("{about}\n{next_step}\n").as_bytes()), &complete)
    }
}

/// The command that starts the new node, for a shell.
pub fn start_command(id: NodeId, address: &str, data_dir: &Path, cluster: &str) -> String {
    let (data_dir, cluster) = (shell_word(&data_dir.to_string_lossy()), shell_word(cluster));
    format!("raftkv node --id {id} --listen {address} --data-dir {data_dir} --cluster {cluster} {TLS_OPTION}")
}

/// The next step for the owner of `data_dir`.
pub fn how_to_start(command: &str, data_dir: &Path) -> String {
    if is_of_service(data_dir) {
        "start its node as the owner of the directory, for the packaged service with: systemctl start raftkv"
            .to_string()
    } else {
        format!(
            "start its node; replace CERTS_DIR with its folder of certificates, or leave out --certs if the old cluster had no \
             TLS: {command}"
        )
    }
}

/// A directory of another user probably belongs to a service. A printed command would start its node without the service's
/// configuration.
pub fn is_of_service(data_dir: &Path) -> bool {
    data_dir.metadata().is_ok_and(|about| about.uid() != rustix::process::getuid().as_raw())
}

fn fail(Refusal { code, message }: &Refusal, json: bool) -> Exit {
    if json {
        emit_json(&local_error_json(code, message));
    } else {
        print_error(message);
    }
    Exit::Refused
}
