//! `--rehearse`: runs the checks of a start on a snapshot of etcd, beside the running etcd. It binds no port, takes no lock,
//! and changes no file.
//!
//! | file | content |
//! |---|---|
//! | `arguments` | takes the rehearsal's own words out of the command line |
//! | `differences` | the differences from etcd that concern these flags and data |

mod arguments;
mod differences;

use std::path::{Path, PathBuf};

pub use arguments::{RehearsalArgs, refuse_other_source};
use log::LevelFilter;
use parking_lot::Mutex;
use raftkv_base::counted;
use raftkv_server::node::settings::memory;
use raftkv_takeover::{DirectoryContent, Rehearsal, RehearsalSettings, TakeoverError, rehearse, rehearse_directory};
use raftkv_tls::ClientVerdict;

use super::flags::Flags;
use super::node_options::word;
use super::tls::checks::judge_client;
use super::tls::{self, EtcdTls};
use super::{Configuration, Setup, logging, ports, takeover};
use crate::Exit;
use crate::output::emit;
use crate::output::readable::{self, Style};

/// The warnings that the checks would write into the log of a real start.
static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// An error says why the start would be refused, or why a file of the rehearsal can't be read.
pub fn run(args: &RehearsalArgs, flags: &Flags) -> Result<Exit, String> {
    collect_warnings();
    let (Configuration { setup, tls, .. }, data, content) =
        check_start(&args.snapshot, flags).map_err(|why| format!("the rehearsal fails: {why}"))?;
    let mut lines = vec![describe_data(&args.snapshot, &data), describe_directory(&setup.settings.data_dir, content)];
    let clients = judge_clients(&tls, &args.clients, &data)?;
    lines.extend(section("clients", clients.iter().map(|client| client.line.clone()).collect()));
    let warnings = [WARNINGS.lock().clone(), setup.settings.warnings.clone(), data.warnings.clone()].concat();
    lines.extend(section("warnings", warnings));
    lines.extend(section("differences from etcd", differences::list(flags, &setup, &data)));
    lines.extend([String::new(), conclusion(content, &data, &clients)]);
    lines.extend(expectations(&setup, &data, Style::for_stdout()));
    Ok(emit((lines.join("\n") + "\n").as_bytes()))
}

fn collect_warnings() {
    let mut builder = env_logger::Builder::new();
    builder.filter_level(LevelFilter::Warn).format(|_, record| {
        WARNINGS.lock().push(record.args().to_string());
        Ok(())
    });
    builder.init();
}

/// Follows the order of the real start.
fn check_start(snapshot: &Path, flags: &Flags) -> Result<(Configuration, Rehearsal, DirectoryContent), String> {
    logging::check(flags)?;
    let mut configuration = Configuration::read(flags, tls::load_without_writing)?;
    let Configuration { setup, tls, .. } = &mut configuration;
    ports::check(flags, tls, setup)?;
    let temporary_folder = std::env::temp_dir();
    tempfile::tempfile_in(&temporary_folder)
        .map_err(|error| format!("no file can be made in {}: {error}; set TMPDIR", temporary_folder.display()))?;
    let settings = RehearsalSettings {
        snapshot,
        temporary_folder: &temporary_folder,
        name: flags.text("name"),
        peer_urls: &flags.urls("initial-advertise-peer-urls"),
        segment_bytes: setup.settings.tuning.segment_bytes,
    };
    let data = rehearse(&settings).map_err(|error| match error {
        TakeoverError::Image(error) => format!("{}: {error}", snapshot.display()),
        other => word(other),
    })?;
    let warnings = takeover::check(flags, tls, setup, &data.requirements)?;
    setup.settings.warnings.extend(warnings);
    let certificates = tls.clients.iter().chain(&tls.peers).map(|side| &side.certificates);
    setup.settings.warnings.extend(certificates.flat_map(|certificates| certificates.problems()));
    let content = rehearse_directory(&setup.settings.data_dir, flags.path("wal-dir"), &data);
    Ok((configuration, data, content.map_err(word)?))
}

fn describe_data(snapshot: &Path, data: &Rehearsal) -> String {
    let counts = [
        counted(data.keys, "key", "keys"),
        counted(data.leases, "lease", "leases"),
        counted(data.user_names.len() as u64, "user", "users"),
        counted(data.members.len() as u64, "member", "members"),
    ];
    format!("{}: revision {}, {}", snapshot.display(), data.revision, counts.join(", "))
}

fn describe_directory(path: &Path, content: DirectoryContent) -> String {
    let finding = match content {
        DirectoryContent::EtcdData => "has etcd's database and log, and room for the takeover",
        DirectoryContent::Node => "has raftkv's data already, so the start would take nothing over",
        DirectoryContent::Nothing => {
            "has NO data of etcd, so the member would start empty; check --data-dir and the working directory"
        }
    };
    format!("{}: {finding}", path.display().to_string().escape_debug())
}

struct JudgedClient {
    line: String,
    is_refused: bool,
}

fn judge_clients(tls: &EtcdTls, chains: &[PathBuf], data: &Rehearsal) -> Result<Vec<JudgedClient>, String> {
    let judge = |chain: &PathBuf| {
        let verdict = judge_client(tls, chain).map_err(|why| format!("--rehearse-client: {why}"))?;
        let is_refused = verdict.as_ref().is_some_and(|verdict| verdict.refusal.is_some());
        Ok(JudgedClient { line: format!("{}: {}", chain.display(), describe_verdict(verdict, data)), is_refused })
    };
    chains.iter().map(judge).collect()
}

fn describe_verdict(verdict: Option<ClientVerdict>, data: &Rehearsal) -> String {
    let Some(ClientVerdict { common_name, refusal }) = verdict else {
        return "not tried, because no client URL has https://".to_string();
    };
    let is_user = |name: &str| data.user_names.iter().any(|user| user == name.as_bytes());
    match (refusal, common_name) {
        (Some(why), _) => format!("REFUSED: {why}"),
        (None, Some(name)) if data.requirements.has_authentication && !is_user(&name) => {
            format!("admitted, but no user has its common name {name:?}, so it needs a password")
        }
        (None, Some(name)) => format!("admitted, with the common name {name:?}"),
        (None, None) => "admitted, without a common name".to_string(),
    }
}

/// Repeats the findings that change no exit status, because a reader may see only the last lines.
fn conclusion(content: DirectoryContent, data: &Rehearsal, clients: &[JudgedClient]) -> String {
    let mut conclusion = "no check refuses the start".to_string();
    if content == DirectoryContent::Nothing {
        conclusion += "; this member would start EMPTY";
    }
    if !data.absent_founders.is_empty() {
        conclusion += &format!("; the takeover would WAIT for {}", data.absent_founders.join(", "));
    }
    let refused_count = clients.iter().filter(|client| client.is_refused).count() as u64;
    if refused_count > 0 {
        conclusion += &format!("; {} would be REFUSED", counted(refused_count, "client", "clients"));
    }
    conclusion
}

fn section(title: &str, items: Vec<String>) -> Vec<String> {
    if items.is_empty() {
        return Vec::new();
    }
    [String::new(), format!("{title}:")].into_iter().chain(items.iter().map(|item| format!("- {item}"))).collect()
}

fn expectations(setup: &Setup, data: &Rehearsal, style: Style) -> [String; 2] {
    let limit = memory::with_limits(&setup.more).memory_bytes_max;
    let available = limit.map_or(String::new(), |bytes| format!(" of {}", style.size(bytes)));
    let election = setup.settings.tuning.election_timeout_max;
    let pause = if data.requirements.dialed_urls.is_empty() { data.pause } else { data.pause + election };
    let pause = match style {
        Style::Terminal => readable::duration(pause),
        Style::Pipe => format!("{:.1} s", pause.as_secs_f64()),
    };
    [
        format!(
            "memory: about {}{available} after the takeover, plus the history and the clients",
            style.size(data.memory_bytes)
        ),
        format!("pause: about {pause} from the start of the last member to the first write"),
    ]
}
