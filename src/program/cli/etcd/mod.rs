//! `raftkv etcd`, and the program under the name `etcd`: translates etcd's flags into the settings of an ordinary node, and
//! runs that node. The exit statuses are etcd's: 2 for a wrong flag, and 1 for any other failure.
//!
//! | file | content |
//! |---|---|
//! | `flags` | the table of flags, and their three sources |
//! | `node_options` | the timings, and the options of `raftkv node` that etcd lacks |
//! | `logging` | etcd's log formats and outputs |
//! | `logins` | the validity and the key of tokens, and the cost of hashes |
//! | `tls`, `ciphers` | the certificates of clients and peers; the versions of TLS and the cipher suites |
//! | `storage` | the quota, compaction, and the limits of requests |
//! | `ports` | the URLs on which the node listens |
//! | `takeover` | takes over etcd's data in the data directory |
//! | `rehearsal` | runs the checks of a start on a snapshot of etcd |
//! | `cluster` | this member's id, and the other members |
//! | `failure` | the exit status after a failure |
//! | `readiness` | tells the log and systemd when the node can serve |

mod ciphers;
mod cluster;
mod failure;
mod flags;
mod logging;
mod logins;
mod node_options;
mod ports;
mod readiness;
mod rehearsal;
mod storage;
mod takeover;
mod tls;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use failure::Failure;
use flags::Flags;
use flags::command_line::{self, NoStart};
pub use flags::help::reference_section;
use node_options::{OPTION_NAMES, word};
use raftkv_auth::secrets::TokenRules;
use raftkv_disk::OwnerRights;
use raftkv_etcd::ETCD_VERSION;
use raftkv_server::node::settings::checks;
use raftkv_server::node::settings::{MoreSettings, Settings};
use rehearsal::RehearsalArgs;
use tls::EtcdTls;

use crate::data_dir::image_workdir;
use crate::node::args::NodeArgs;
use crate::node::http_args::HttpArgs;
use crate::output::{emit, journal, print_error};
use crate::{COMMIT, Exit, VERSION, node};

/// Runs one node with etcd's flags, variables or YAML file. Under the name etcd, the program does the same
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv etcd --name first --data-dir first.etcd     a cluster of one member, for clients at localhost:2379
  raftkv etcd --config-file /etc/etcd/etcd.yaml
  raftkv etcd --rehearse=before.db --name first      checks a migration beside the running etcd
  raftkv etcd --help                                 all flags; see also raftkv manual swap

Exit status: 0 after a clean stop, 2 wrong flag, 1 any other failure. With RAFTKV_EXIT_TEMPFAIL=on, a temporary \
failure, such as an address in use, gives 75.")]
pub struct EtcdArgs {
    /// The flags of etcd 3.4 to 3.7
    #[arg(value_name = "FLAG", trailing_var_arg = true, allow_hyphen_values = true)]
    pub flags: Vec<OsString>,
}

/// The settings of the node. They begin as those of `raftkv node`, and each step of the start fills in its part.
pub struct Setup {
    pub settings: Settings,
    pub more: MoreSettings,
    pub http: HttpArgs,
}

/// All that follows from the flags and the files that they name, without a port and without the data.
struct Configuration {
    setup: Setup,
    tls: EtcdTls,
    args: NodeArgs,
    token_rules: TokenRules,
}

impl Configuration {
    /// A start and its rehearsal share these checks. Only `load_tls` may change a file.
    fn read(flags: &Flags, load_tls: fn(&Flags, &Path) -> Result<EtcdTls, String>) -> Result<Configuration, String> {
        for warning in flags::checks::check(flags)? {
            log::warn!("{warning}");
        }
        if flags.path("wal-dir").is_some() {
            log::warn!("--wal-dir is ignored, except for a takeover of etcd's log: raftkv's log is in --data-dir");
        }
        logins::check_hash_cost(flags)?;
        let token_rules = logins::token_rules(flags)?;
        let args = node_options::read(flags)?;
        let mut setup = Setup { settings: args.settings()?, more: args.more_settings()?, http: args.http.clone() };
        let tls = load_tls(flags, &setup.settings.data_dir)?;
        tls::apply(flags, &tls, &mut setup)?;
        cluster::check(flags)?;
        storage::apply(flags, &mut setup)?;
        ports::apply(flags, &tls, &mut setup)?;
        args.access.check_audit_log(OPTION_NAMES)?;
        Ok(Configuration { setup, tls, args, token_rules })
    }
}

/// The flags in the program's `arguments`, if the program is to start as etcd.
pub fn flags_in(arguments: &[OsString]) -> Option<&[OsString]> {
    let (program, rest) = arguments.split_first()?;
    let name = Path::new(program).file_name().unwrap_or_default().to_string_lossy();
    if name.split(['-', '_']).next() == Some("etcd") {
        return Some(rest);
    }
    rest.split_first().filter(|(command, _)| *command == "etcd").map(|(_, flags)| flags)
}

/// Why the parser refuses these flags.
#[cfg(test)]
pub fn wrong_flag_in(words: &[OsString]) -> Option<String> {
    match RehearsalArgs::take(words).map_err(NoStart::WrongFlag).and_then(|(_, words)| command_line::parse(&words)) {
        Ok(_) | Err(NoStart::Help | NoStart::Version) => None,
        Err(NoStart::WrongFlag(why) | NoStart::StrayWord(why)) => Some(why),
    }
}

pub fn run(words: &[OsString]) -> ExitCode {
    journal::enable();
    let parsed = RehearsalArgs::take(words).map_err(NoStart::WrongFlag);
    let parsed = parsed.and_then(|(rehearsal, words)| Ok((rehearsal, command_line::parse(&words)?)));
    let ended = match parsed {
        Ok((rehearsal, flags)) => start_or_rehearse(flags, rehearsal),
        Err(NoStart::Help) => Ok(emit(flags::help::text().as_bytes())),
        Err(NoStart::Version) => Ok(emit(version().as_bytes())),
        Err(NoStart::StrayWord(why)) => Err(why.into()),
        Err(NoStart::WrongFlag(why)) => {
            print_error(&why);
            return Exit::Usage.into();
        }
    };
    match ended {
        Ok(Exit::Done) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(failure) => {
            logging::fatal(&failure.why);
            failure.exit_status()
        }
    }
}

fn start_or_rehearse(flags: Flags, rehearsal: Option<RehearsalArgs>) -> Result<Exit, Failure> {
    let flags = flags.complete(std::env::vars_os())?;
    image_workdir::choose_working_directory(&flags.data_dir())?;
    match rehearsal {
        Some(args) => Ok(rehearsal::run(&args, &flags)?),
        None => run_node(flags),
    }
}

/// Tools parse etcd's four lines.
fn version() -> String {
    let commit = COMMIT.get().copied().unwrap_or("unknown");
    let system = std::env::consts::OS.replace("macos", "darwin");
    let architecture = std::env::consts::ARCH.replace("x86_64", "amd64").replace("aarch64", "arm64");
    format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: {commit}\nGo Version: none\nGo OS/Arch: {system}/{architecture}\nraftkv {}\n",
        *VERSION
    )
}

/// The takeover changes the data directory, so each check that needs no data comes before it.
fn run_node(flags: Flags) -> Result<Exit, Failure> {
    logging::begin(&flags)?;
    let stop = node::prepare_process()?;
    let Configuration { mut setup, tls, args, token_rules } = Configuration::read(&flags, tls::load)?;
    let ports = ports::bind(&flags, &tls, &mut setup)?;
    let rights = OwnerRights::assume_with_etcd_log(&setup.settings.data_dir, flags.path("wal-dir")).map_err(word)?;
    rights.notes().iter().for_each(|note| log::warn!("{note}"));
    let directory = takeover::run(&flags, &tls, &setup)?;
    cluster::apply(&flags, &tls, &mut setup)?;
    checks::members(&setup.settings).map_err(word)?;
    // A member that could not join has ended by now, and etcd can still start on its empty directory.
    directory.prepare_for_node().map_err(word)?;
    let audit_log = args.access.open_audit_log(&setup.settings, &mut setup.more)?;
    let mut node = node::start_node(&setup.settings, &setup.more)?;
    node.access.shared.served.set_token_rules(token_rules);
    ports.serve(&mut node)?;
    stop.started(node.stopper());
    cluster::stop_when_removed(&node)?;
    readiness::announce_later(flags, node.access.clone())?;
    let exit = node::wait(node, audit_log);
    // The cluster may have reached the level for this move meanwhile, and a runbook's next step is a wipe or a copy.
    if exit == Exit::Done {
        raftkv_disk::relocate(directory.path()).map_err(word)?;
    }
    Ok(exit)
}
