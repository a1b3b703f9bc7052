//! etcd's flags, from the command line, from `ETCD_*` variables, or from a YAML file.
//!
//! | file | content |
//! |---|---|
//! | `table` | every flag, with its type, its default and its effect |
//! | `values` | Go's syntax of values |
//! | `command_line`, `variables`, `file` | the three sources |
//! | `yaml` | reads a YAML document within bounds |
//! | `checks` | the flags that stop the start or are ignored, and etcd's own validation |
//! | `help` | the table as `--help`, and as a section of the full reference |

pub mod checks;
pub mod command_line;
mod file;
pub mod help;
mod table;
#[cfg(test)]
mod tests;
pub mod values;
mod variables;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use raftkv_base::profile::url_texts;
use raftkv_base::url::Url;
use table::Flag;
use values::Kind;

use raftkv_args::addresses::without_password;
use raftkv_args::invisible::Invisible;

const CHECKED: &str = "the value was checked when it was set";

/// etcd can't tell this value of `--initial-cluster` from no value. The sample files of its packages have it.
const DEFAULT_CLUSTER: &str = "default=http://localhost:2380";

/// The getters take a flag's newest name, without dashes. They return etcd's default for a flag that is not given.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    given: BTreeMap<&'static str, Given>,
    /// The flags for URLs that stand on the command line with an empty value. They keep their earlier value or their default.
    without_urls: BTreeSet<&'static str>,
    /// The default of `--initial-cluster`, which follows from other flags.
    own_cluster: String,
    /// Lines about the sources. They wait here, because the flags configure the log.
    warnings: Vec<String>,
}

#[derive(Clone, Debug)]
struct Given {
    value: String,
    /// The items of a YAML list. They may contain commas.
    items: Vec<String>,
    /// The flag, the variable or the key, as the user wrote it.
    source: String,
}

fn row(name: &str) -> &'static Flag {
    table::find(name).or(table::find_file_only(name)).expect("the program asks only for flags of the table")
}

impl Flags {
    /// Adds the variables to the flags of the command line. A file replaces both, as in etcd.
    pub fn complete(mut self, environment: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Flags, String> {
        let variables = variables::of_etcd(environment);
        variables.keys().try_for_each(|name| super::rehearsal::refuse_other_source(name))?;
        let in_variable = variables.get("ETCD_CONFIG_FILE").map(Path::new);
        if let Some(path) = self.path("config-file").or(in_variable) {
            let mut of_file = file::read(path)?;
            let of_command_line = self.given.into_iter().map(|(name, given)| (row(name), given));
            of_file.supersede(of_command_line.chain(variables::unchecked(&variables)))?;
            self = of_file;
        } else {
            variables::add(&mut self, &variables)?;
            checks::advertised_clients(&self)?;
        }
        Ok(self.with_own_cluster())
    }

    /// Reports the flags and variables that this file replaces.
    fn supersede(&mut self, others: impl Iterator<Item = (&'static Flag, Given)>) -> Result<(), String> {
        for (flag, Given { value, source, .. }) in others {
            if flag.name == "config-file" || flag.kind.are_equal(self.text(flag.name), &value) {
                continue;
            }
            let fact = format!("{source} has no effect beside a configuration file");
            if flag.is_about_security() && !flag.kind.are_equal(flag.default, &value) {
                return Err(format!("{fact}, and is about security; move it into the file, or remove it"));
            }
            self.warnings.push(fact);
        }
        Ok(())
    }

    fn with_own_cluster(mut self) -> Flags {
        if self.text("name") != row("name").default && self.text("initial-cluster") == DEFAULT_CLUSTER {
            self.given.remove("initial-cluster");
        }
        let urls = self.urls("initial-advertise-peer-urls");
        let entries: Vec<String> = urls.iter().map(|url| format!("{}={url}", self.text("name"))).collect();
        self.own_cluster = entries.join(",");
        self
    }

    /// The last value of a flag counts. Feature gates add up, and a list of URLs outlasts an empty value or one of its own URLs.
    fn set(&mut self, flag: &'static Flag, value: &str, source: String) -> Result<(), String> {
        let refusal = |why| format!("invalid value {:?} for {source}: {why}", without_password(value));
        flag.kind.check(value).map_err(|why| refusal(values::safe_reason(value, why)))?;
        let value = match flag.kind {
            Kind::Urls if value.is_empty() => {
                self.without_urls.insert(flag.name);
                return Ok(());
            }
            Kind::Urls
                if self.is_given(flag.name) && url_texts(&self.urls(flag.name)).iter().any(|url| url == value) =>
            {
                return Ok(());
            }
            Kind::Gates if self.is_given(flag.name) => format!("{},{value}", self.text(flag.name)),
            _ => value.to_string(),
        };
        self.given.insert(flag.name, Given { value, items: Vec::new(), source });
        Ok(())
    }

    /// Like [`Flags::set`], and names an invisible character in the value. The file names such a character with its line.
    fn set_typed(&mut self, flag: &'static Flag, value: &str, source: String) -> Result<(), String> {
        let Some(invisible) = Invisible::in_text(value) else { return self.set(flag, value, source) };
        let cause = invisible.with_column(&format!("the value of {source}"));
        self.set(flag, value, source).map_err(|why| format!("{why}; {cause}"))?;
        self.warnings.push(cause);
        Ok(())
    }

    fn set_names(&mut self, flag: &'static Flag, items: Vec<String>, source: String) {
        self.given.insert(flag.name, Given { value: items.join(","), items, source });
    }

    pub fn is_given(&self, name: &str) -> bool {
        self.given.contains_key(row(name).name)
    }

    pub fn text(&self, name: &str) -> &str {
        let flag = row(name);
        match self.given.get(flag.name) {
            Some(given) => &given.value,
            None if name == "initial-cluster" => &self.own_cluster,
            None => flag.default,
        }
    }

    pub fn is_on(&self, name: &str) -> bool {
        values::switch(self.text(name)).expect(CHECKED)
    }

    pub fn number(&self, name: &str) -> i64 {
        values::number(self.text(name)).expect(CHECKED)
    }

    pub fn duration(&self, name: &str) -> Duration {
        values::duration(self.text(name)).expect(CHECKED)
    }

    pub fn list(&self, name: &str) -> Vec<&str> {
        let flag = row(name);
        match (self.given.get(flag.name), flag.kind) {
            (Some(given), _) if !given.items.is_empty() => given.items.iter().map(String::as_str).collect(),
            (_, Kind::Names) if self.text(name).is_empty() => Vec::new(),
            (_, Kind::Names | Kind::Hosts) => self.text(name).split(',').collect(),
            _ => values::list(self.text(name)),
        }
    }

    /// Sorted, and without duplicates.
    pub fn urls(&self, name: &str) -> Vec<Url> {
        values::urls(self.text(name)).expect(CHECKED)
    }

    /// `None`: the value is empty.
    pub fn path(&self, name: &str) -> Option<&Path> {
        Some(self.text(name)).filter(|text| !text.is_empty()).map(Path::new)
    }

    pub fn data_dir(&self) -> PathBuf {
        self.path("data-dir").map_or_else(|| format!("{}.etcd", self.text("name")).into(), Path::to_path_buf)
    }

    #[cfg(test)]
    pub fn from_line(line: &str) -> Flags {
        let words: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        command_line::parse(&words).unwrap().with_own_cluster()
    }
}
