//! The options of a node from variables and from a file, and `raftkv config`.
//!
//! Both sources become further arguments. So each option has one definition, one parser and one set of checks.

mod file;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::error::Error;
use std::ffi::OsString;
use std::net::ToSocketAddrs;
use std::path::Path;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, Subcommand};
pub use file::parse_file;
use raftkv_base::limits::CLUSTER_NAME_BYTES_MAX;
use raftkv_server::node::start::listen::about_open_port;
use raftkv_server::node::start::load_tls;
use raftkv_tls::check_file_name;
use serde_json::{Value, json};

use super::args::NodeArgs;
use crate::Exit;
use crate::output::table::aligned;
use crate::output::{complain, emit, emit_json};

pub const VARIABLE_PREFIX: &str = "RAFTKV_NODE_";
const COMMAND_LINE: &str = "command line";

/// Checks or shows the configuration of a node, without starting it
#[derive(Args, Debug)]
#[command(after_help = "\
Both commands take the options and the variables of raftkv node.

Examples:
  raftkv config check --config /etc/raftkv/raftkv.toml
  RAFTKV_NODE_HEARTBEAT_MS=20 raftkv config show --config node.toml --id 2")]
pub struct ConfigArgs {
    #[command(subcommand)]
    verb: ConfigVerb,
}

#[derive(Subcommand, Debug)]
enum ConfigVerb {
    /// Prints the options that are set, and their sources. Exits with status 10 if they or the certificates are faulty
    #[command(after_help = None::<&str>)]
    Check(ShownArgs),
    /// Prints all options, and the source of each value
    #[command(after_help = None::<&str>)]
    Show(ShownArgs),
}

#[derive(Args, Debug)]
struct ShownArgs {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    node: NodeArgs,
}

/// The values of one option, and where they stand.
#[derive(Debug)]
pub struct Sourced {
    values: Vec<OsString>,
    source: String,
}

/// The options that are set, by their long names.
#[derive(Debug, Default)]
pub struct Sources(BTreeMap<String, Sourced>);

/// Accepts any part of a node's options.
fn partial() -> Command {
    ShownArgs::augment_args(Command::new("node").no_binary_name(true)).mut_args(|option| option.required(false))
}

fn options(command: &Command) -> impl Iterator<Item = (&str, &Arg)> {
    let options = command.get_arguments().filter(|option| option.get_action().takes_values());
    options.filter_map(|option| Some((option.get_long()?, option)))
}

/// Whether the last word names a cluster or a data directory. Such a name may look like a key in base64. A name with
/// several lines, or one that is too long for a cluster, still counts as a key, because its error would repeat it.
fn ends_with_free_name(words: &[OsString]) -> bool {
    let Some((last, earlier)) = words.split_last() else { return false };
    let last = last.to_string_lossy();
    let (option, name) = match last.split_once('=') {
        Some((option, name)) if option.starts_with("--") => (option.into(), name),
        _ => (earlier.last().map(|word| word.to_string_lossy()).unwrap_or_default(), &*last),
    };
    let is_free = option == "--data-dir" || (option == "--cluster" && name.len() <= CLUSTER_NAME_BYTES_MAX);
    is_free && name.starts_with('M') && !name.contains('\n')
}

fn is_list(option: &Arg) -> bool {
    matches!(option.get_action(), ArgAction::Append)
}

fn variable_of(name: &str) -> String {
    format!("{VARIABLE_PREFIX}{}", name.to_uppercase().replace('-', "_"))
}

impl Sourced {
    fn arguments(&self, name: &str) -> impl Iterator<Item = OsString> {
        self.values.iter().map(move |value| [format!("--{name}=").into(), value.clone()].into_iter().collect())
    }

    /// Parses the option alone, so that the error can name its source.
    fn check(&self, name: &str) -> Result<(), String> {
        let wrong = |why: String| format!("{}: {name}: {why}", self.source);
        if self.values.iter().any(|value| value.is_empty()) {
            return Err(wrong("it is empty; remove it, or give it a value".to_string()));
        }
        self.values
            .iter()
            .try_for_each(|value| check_file_name(Path::new(value)))
            .map_err(|error| wrong(error.to_string()))?;
        let parsed = partial().try_get_matches_from(self.arguments(name));
        parsed.map(drop).map_err(|error| wrong(error.source().map_or(error.kind().to_string(), ToString::to_string)))
    }
}

impl Sources {
    /// If `arguments` are those of a node, appends the options that only the variables or the file name.
    pub fn complete(arguments: &mut Vec<OsString>) -> Result<Sources, String> {
        let own = match arguments.get(1).and_then(|command| command.to_str()) {
            Some("node") => arguments.get(2..),
            Some("config") if arguments.get(2).is_some_and(|verb| verb == "check" || verb == "show") => {
                arguments.get(3..)
            }
            _ => None,
        };
        // No parser may see a key, because its error would repeat it.
        let after_certs = arguments.windows(2).filter(|pair| pair[0] == "--certs").map(|pair| &pair[1]);
        let of_certs = arguments.get(1..).filter(|words| words.first().is_some_and(|command| command == "certs"));
        let words = own.or(of_certs).unwrap_or_default();
        (0..words.len())
            .filter(|&last| !ends_with_free_name(&words[..=last]))
            .map(|place| &words[place])
            .chain(after_certs)
            .try_for_each(|word| check_file_name(Path::new(word)))
            .map_err(|error| error.to_string())?;
        // The real parser reports wrong usage.
        let Some(Ok(given)) = own.map(|own| partial().try_get_matches_from(own)) else { return Ok(Sources::default()) };
        let mut sources = Sources::of_command_line(&given);
        sources.add(of_variables())?;
        if let Some(config) = sources.0.get("config") {
            sources.add(file::read(Path::new(&config.values[0]))?)?;
        }
        let mut further = sources.further().peekable();
        if (further.peek().is_some() || sources.0.contains_key("config")) && !sources.0.contains_key("id") {
            return Err("the node has no id; name it with --id, in RAFTKV_NODE_ID, or as id in the file".to_string());
        }
        arguments.pop_if(|last| last == "--");
        arguments.extend(further.flat_map(|(name, sourced)| sourced.arguments(name)));
        Ok(sources)
    }

    fn of_command_line(given: &ArgMatches) -> Sources {
        let sourced = |(name, option): (&str, &Arg)| {
            let id =
                Some(option.get_id().as_str()).filter(|id| given.value_source(id) == Some(ValueSource::CommandLine))?;
            Some((
                name.to_string(),
                Sourced { values: given.get_raw(id)?.map(OsString::from).collect(), source: COMMAND_LINE.into() },
            ))
        };
        Sources(options(&partial()).filter_map(sourced).collect())
    }

    /// Adds the options of a source that counts less than all earlier ones.
    fn add(&mut self, weaker: Sources) -> Result<(), String> {
        for (name, sourced) in weaker.0 {
            if let Entry::Vacant(place) = self.0.entry(name) {
                sourced.check(place.key())?;
                place.insert(sourced);
            }
        }
        Ok(())
    }

    fn further(&self) -> impl Iterator<Item = (&String, &Sourced)> {
        self.0.iter().filter(|(_, sourced)| sourced.source != COMMAND_LINE)
    }

    /// Adds the source of each option that `sentence` names.
    pub fn explain(&self, sentence: &str) -> String {
        let is_named =
            |name: &str| sentence.split([' ', ',', ';', ')', '(']).any(|word| word.strip_prefix("--") == Some(name));
        let named = self.further().filter(|(name, _)| is_named(name));
        named.fold(sentence.to_string(), |sentence, (name, sourced)| {
            format!("{sentence} (--{name} is from {})", sourced.source)
        })
    }

    /// The name, the values and the source of each option.
    fn rows(&self) -> Vec<(String, Vec<String>, &str)> {
        let text = |value: &std::ffi::OsStr| value.to_string_lossy().into_owned();
        let row = |(name, option): (&str, &Arg)| match self.0.get(name) {
            Some(Sourced { values, source }) => {
                (name.into(), values.iter().map(|value| text(value)).collect(), source.as_str())
            }
            None => (name.into(), option.get_default_values().iter().map(|value| text(value)).collect(), "default"),
        };
        options(&partial()).map(row).collect()
    }
}

/// An empty variable counts as unset. An unknown one is no error, because Kubernetes sets such variables for a service.
fn of_variables() -> Sources {
    let (command, mut sources) = (partial(), Sources::default());
    for (variable, value) in std::env::vars_os() {
        let (source, text) = (variable.to_string_lossy().into_owned(), value.to_string_lossy());
        if !source.to_uppercase().starts_with(VARIABLE_PREFIX) || text.trim().is_empty() {
            continue;
        }
        let Some((name, option)) = options(&command).find(|(name, _)| variable_of(name) == source) else {
            complain(&format!(
                "{source} is no option of a node, and has no effect; raftkv manual configuration has the names"
            ));
            continue;
        };
        let values = match is_list(option) {
            true => text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(OsString::from).collect(),
            false => vec![value.to_str().map_or(value.clone(), |text| text.trim().into())],
        };
        sources.0.insert(name.to_string(), Sourced { values, source });
    }
    sources
}

pub fn run(args: &ConfigArgs, sources: &Sources) -> Exit {
    let (ConfigVerb::Check(shown) | ConfigVerb::Show(shown)) = &args.verb;
    let mut rows = sources.rows();
    if let ConfigVerb::Check(_) = args.verb {
        rows.retain(|(name, ..)| sources.0.contains_key(name));
        match warnings(&shown.node) {
            Ok(warnings) => warnings.iter().for_each(|warning| complain(&format!("warning: {warning}"))),
            Err(why) => {
                complain(&sources.explain(&why));
                return Exit::NodeConfiguration;
            }
        }
    }
    if shown.json {
        let fields =
            rows.into_iter().map(|(name, values, source)| (name, json!({ "values": values, "source": source })));
        return emit_json(&Value::Object(fields.collect()));
    }
    let cells = |(name, values, source): (String, Vec<String>, &str)| {
        [
            name,
            if values.is_empty() { "-".to_string() } else { raftkv_wire::sentence(&values.join(",")) },
            raftkv_wire::sentence(source),
        ]
    };
    let head = ["OPTION", "VALUE", "FROM"].map(String::from);
    emit(aligned(&[head].into_iter().chain(rows.into_iter().map(cells)).collect::<Vec<_>>()).as_bytes())
}

/// Makes the checks of a start that need neither the ports nor the data, which a running node holds.
fn warnings(args: &NodeArgs) -> Result<Vec<String>, String> {
    let (settings, mut warnings) = (args.settings()?, Vec::new());
    if settings.data_dir.is_file() {
        return Err(format!("--data-dir {} is a file, and no folder", settings.data_dir.display()));
    }
    let tls = load_tls(&settings, &args.more_settings()?, &mut warnings).map_err(|error| error.to_string())?;
    for (option, address) in [("--listen", Some(&args.listen)), ("--http", args.http.http.as_ref())] {
        let Some(address) = address.map(ToString::to_string) else { continue };
        let bound = address.to_socket_addrs().ok().and_then(|mut all| all.next());
        warnings.extend(bound.and_then(|bound| about_open_port(option, &address, bound, tls.as_ref())));
    }
    Ok([settings.warnings, warnings, tls.map_or(Vec::new(), |tls| tls.certificates.problems())].concat())
}
