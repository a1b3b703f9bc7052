//! The options of a node from variables and from a file, and `raftkv config`.
//!
//! Both sources become further arguments. So each option has one definition, one parser and one set of checks.

mod file;
mod secrets;
mod variables;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::error::Error;
use std::ffi::OsString;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, Subcommand};
pub use file::parse_file;
use raftkv_base::NodeOption;
use raftkv_server::node::start::listen::about_open_port;
use raftkv_server::node::start::load_tls;
use serde_json::{Value, json};
pub(crate) use variables::variable_of;

use super::args::NodeArgs;
use super::options_error::OptionsError;
use crate::Exit;
use crate::arguments::shell_syntax::ShellSyntax;
use crate::output::table::aligned;
use crate::output::{emit, emit_json, print_error};
use raftkv_args::addresses::{has_password, refuse_password};
use raftkv_args::invisible::Invisible;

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
    /// Prints the options that are set, and their sources. Exits with status 10 if an option or a certificate is
    /// invalid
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
    /// Syntax in the values that their author expected a shell to replace.
    syntax: Option<ShellSyntax>,
    /// The folder at which relative paths start. `None`: the working directory.
    folder: Option<PathBuf>,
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

fn is_list(option: &Arg) -> bool {
    matches!(option.get_action(), ArgAction::Append)
}

fn is_path(option: &Arg) -> bool {
    option.get_value_names().is_some_and(|names| names[0] == "FILE" || names[0] == "DIR")
}

impl Sourced {
    fn arguments(&self, name: &str) -> impl Iterator<Item = OsString> {
        self.values.iter().map(move |value| [format!("--{name}=").into(), value.clone()].into_iter().collect())
    }

    /// Checks the option alone, so that the error can name its source. Completes the paths.
    fn checked(mut self, name: &str) -> Result<Sourced, String> {
        let wrong = |why: String| format!("{}: {name}: {why}", self.source);
        if self.values.iter().any(|value| value.is_empty()) {
            return Err(wrong("it is empty; remove it, or give it a value".to_string()));
        }
        self.values.iter().try_for_each(|value| secrets::check_value(name, value)).map_err(wrong)?;
        let invisible = self.values.iter().find_map(|value| Invisible::in_text(value.to_str()?));
        let invisible = invisible.map(|invisible| wrong(invisible.with_column("the value")));
        if let Err(error) = partial().try_get_matches_from(self.arguments(name)) {
            let why = error.source().map_or(error.kind().to_string(), ToString::to_string);
            // The parser splits a list at its commas, and may quote a part of a password.
            let with_password = self.values.iter().filter_map(|value| value.to_str()).find(|value| has_password(value));
            let why = with_password.and_then(|value| refuse_password(value).err()).unwrap_or(why);
            let syntax = self.syntax.map(|syntax| syntax.explain(&self.source));
            return Err(invisible.or(syntax).unwrap_or_else(|| wrong(why)));
        }
        if let Some(folder) = self.folder.take() {
            self.values = self.values.iter().map(|value| folder.join(value).into()).collect();
        }
        if let Some(cause) = invisible {
            print_error(&format!("warning: {cause}{}", self.caution(name)));
        }
        self.check_syntax(name)?;
        Ok(self)
    }

    /// Refuses a new path that would put the data in a wrong folder. Other values only get a warning, because a cluster
    /// may have run with them: it then has that name, or its data in that folder.
    fn check_syntax(&self, name: &str) -> Result<(), String> {
        let Some(syntax) = self.syntax else { return Ok(()) };
        let cause = syntax.explain(&self.source);
        let names_path = options(&partial()).any(|(known, option)| known == name && is_path(option));
        let exists = names_path && self.values_exist();
        if names_path && !exists && syntax.misplaces_a_path() {
            return Err(cause);
        }
        print_error(&format!("warning: {cause}. The node takes the value literally{}", self.caution(name)));
        Ok(())
    }

    fn values_exist(&self) -> bool {
        self.values.iter().all(|path| Path::new(path).exists())
    }

    /// The danger in correcting the value, as the end of a warning.
    fn caution(&self, name: &str) -> &'static str {
        match name {
            "data-dir" if self.values_exist() => ". That folder exists: move its data before you change the value",
            "cluster" => ". A cluster that has formed must keep its name",
            _ => "",
        }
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
        let of_certs = arguments.get(1..).filter(|words| words.first().is_some_and(|command| command == "certs"));
        secrets::check_words(own.or(of_certs).unwrap_or_default())?;
        arguments.windows(2).filter(|pair| pair[0] == "--certs").try_for_each(secrets::check_words)?;
        // The real parser reports wrong usage.
        let Some(Ok(given)) = own.map(|own| partial().try_get_matches_from(own)) else { return Ok(Sources::default()) };
        let mut sources = Sources::from_command_line(&given);
        variables::check_names(arguments)?;
        sources.add(variables::read())?;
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

    /// The name and the arguments of each option that a variable sets.
    pub(crate) fn arguments_in_variables() -> Result<Vec<(String, Vec<OsString>)>, String> {
        let mut sources = Sources::default();
        variables::check_names(&[])?;
        sources.add(variables::read())?;
        Ok(sources.0.iter().map(|(name, sourced)| (name.clone(), sourced.arguments(name).collect())).collect())
    }

    fn from_command_line(given: &ArgMatches) -> Sources {
        let sourced = |(name, option): (&str, &Arg)| {
            let id =
                Some(option.get_id().as_str()).filter(|id| given.value_source(id) == Some(ValueSource::CommandLine))?;
            let values = given.get_raw(id)?.map(OsString::from).collect();
            Some((name.to_string(), Sourced { values, source: COMMAND_LINE.into(), syntax: None, folder: None }))
        };
        Sources(options(&partial()).filter_map(sourced).collect())
    }

    /// Adds the options of a source that counts less than all earlier ones.
    fn add(&mut self, weaker: Sources) -> Result<(), String> {
        for (name, sourced) in weaker.0 {
            if let Entry::Vacant(vacant) = self.0.entry(name) {
                let sourced = sourced.checked(vacant.key())?;
                vacant.insert(sourced);
            }
        }
        Ok(())
    }

    /// Whether the operator has set the option, even to its default value.
    pub fn has(&self, option: NodeOption) -> bool {
        self.0.contains_key(option.long())
    }

    fn further(&self) -> impl Iterator<Item = (&String, &Sourced)> {
        self.0.iter().filter(|(_, sourced)| sourced.source != COMMAND_LINE)
    }

    /// Adds the source of each option at fault, unless the command line shows it.
    pub fn explain(&self, OptionsError { sentence, options: at_fault }: OptionsError) -> String {
        debug_assert!(at_fault.iter().all(|name| options(&partial()).any(|(known, _)| known == *name)), "{at_fault:?}");
        let sourced = self.further().filter(|(name, _)| at_fault.contains(&name.as_str()));
        sourced.fold(sentence, |sentence, (name, sourced)| format!("{sentence} (--{name} is from {})", sourced.source))
    }

    /// The name, the values and the source of each option.
    fn rows(&self) -> Vec<(String, Vec<String>, &str)> {
        let text = |value: &std::ffi::OsStr| value.to_string_lossy().into_owned();
        let row = |(name, option): (&str, &Arg)| match self.0.get(name) {
            Some(Sourced { values, source, .. }) => {
                (name.into(), values.iter().map(|value| text(value)).collect(), source.as_str())
            }
            None => (name.into(), option.get_default_values().iter().map(|value| text(value)).collect(), "default"),
        };
        options(&partial()).map(row).collect()
    }
}

pub fn run(args: &ConfigArgs, sources: &Sources) -> Exit {
    let (ConfigVerb::Check(shown) | ConfigVerb::Show(shown)) = &args.verb;
    let mut rows = sources.rows();
    // The id may come from the host's name.
    if let Some((_, values, _)) = rows.iter_mut().find(|(name, ..)| name == "id") {
        *values = vec![shown.node.id.to_string()];
    }
    if let ConfigVerb::Check(_) = args.verb {
        rows.retain(|(name, ..)| sources.0.contains_key(name));
        match warnings(&shown.node) {
            Ok(warnings) => warnings.iter().for_each(|warning| print_error(&format!("warning: {warning}"))),
            Err(error) => {
                print_error(&sources.explain(error));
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
fn warnings(args: &NodeArgs) -> Result<Vec<String>, OptionsError> {
    let (settings, mut warnings) = (args.settings()?, Vec::new());
    if settings.data_dir.is_file() {
        let why = format!("--data-dir {} is a file, and no folder", settings.data_dir.display());
        return Err(OptionsError::new(&["data-dir"], why));
    }
    let tls = load_tls(&settings, &args.more_settings()?, &mut warnings);
    // The error names the file at fault.
    let tls = tls.map_err(|error| OptionsError::new(&[], error.to_string()))?;
    for (option, address) in [("--listen", Some(&args.listen)), ("--http", args.http.http.as_ref())] {
        let Some(address) = address.map(ToString::to_string) else { continue };
        let bound = address.to_socket_addrs().ok().and_then(|mut all| all.next());
        warnings.extend(bound.and_then(|bound| about_open_port(option, &address, bound, tls.as_ref())));
    }
    Ok([settings.warnings, warnings, tls.map_or(Vec::new(), |tls| tls.certificates.problems())].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_gets_the_sources_of_the_options_at_fault_and_of_no_option_that_its_text_resembles() {
        let sources = parse_file(b"id = 1\ncluster = 'a --id'", Path::new("n.toml")).unwrap();
        let error = OptionsError::new(&["cluster", "listen"], "a --id is no name".to_string());
        assert_eq!(sources.explain(error), "a --id is no name (--cluster is from n.toml:2)");
    }
}
