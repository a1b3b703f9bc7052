//! Splits a command line into words and options, as etcdctl and redis-cli do: options may stand before the command.

use clap::{Arg, Command};

use super::options::{self, Arity};
use super::own_command;

/// The program for which a line was written, as far as its options show that. The greatest value counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    #[default]
    Unknown,
    /// The line has an option that etcdctl and redis-cli share.
    Either,
    Etcdctl,
    RedisCli,
}

#[derive(Clone, Debug, Default)]
pub struct Typed {
    pub origin: Origin,
    /// The line has `--cert`. Only then does `--key` name a file.
    pub has_certificate: bool,
    /// The words of the foreign command, once it is known.
    pub command: Vec<String>,
    /// The other words that are no options.
    pub words: Vec<String>,
    /// The options that no translation has taken yet.
    pub options: Vec<TypedOption>,
    pub after_dashes: Vec<String>,
    /// The line has an option of another program, an option before the command, or the name of another program.
    pub has_foreign_syntax: bool,
    /// Where the unknown options stand among the arguments.
    pub unknown_option_positions: Vec<usize>,
    /// Where the words stand among the arguments, including the command and the words after `--`.
    pub word_positions: Vec<usize>,
    /// The translation would lose a part of the line, so it must not be suggested.
    pub loses_input: bool,
    /// Tips about the parts that have no translation.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypedOption {
    /// With its dashes.
    pub name: String,
    pub value: Option<String>,
    /// The option has raftkv's meaning. `--key` and `-e`, for example, have other meanings in the other programs.
    pub is_own: bool,
}

impl TypedOption {
    pub fn is_taken_by(&self, command: &Command) -> bool {
        let means_the_same = self.is_own || options::SAME_IN_RAFTKV.contains(&self.name.as_str());
        means_the_same && self.has_namesake_in(command)
    }

    pub fn has_namesake_in(&self, command: &Command) -> bool {
        option_of(command, &self.name).is_some()
    }
}

fn option_of<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|option| {
        let mut long_names = option.get_long().into_iter().chain(option.get_all_aliases().unwrap_or_default());
        long_names.any(|long| name == format!("--{long}"))
            || option.get_short().is_some_and(|letter| name == format!("-{letter}"))
    })
}

impl Typed {
    pub fn parse(arguments: &[String]) -> Typed {
        let mut before_dashes = arguments.iter().take_while(|argument| *argument != "--");
        let has_certificate = before_dashes.any(|argument| argument.split('=').next() == Some("--cert"));
        let mut typed = Typed { has_certificate, ..Typed::default() };
        let mut rest = arguments.iter();
        while let Some(argument) = rest.next() {
            let is_first_word = typed.words.is_empty();
            let position = arguments.len() - rest.len() - 1;
            if argument == "--" {
                typed.word_positions.extend(position + 1..arguments.len());
                typed.after_dashes = rest.by_ref().cloned().collect();
            } else if is_first_word && ["etcdctl", "etcdutl", "redis-cli", "valkey-cli"].contains(&argument.as_str()) {
                typed.has_foreign_syntax = true;
                typed.add_origin(if argument.starts_with("etcd") { Origin::Etcdctl } else { Origin::RedisCli });
            } else if is_first_word && options::MODES_OF_REDIS.contains(&argument.as_str()) {
                typed.add_word(argument, position);
            } else if is_option(argument) || (is_first_word && argument.starts_with('-')) {
                typed.add_option(argument, position, &mut rest);
            } else {
                typed.add_word(argument, position);
            }
        }
        // etcdctl's commands have only small letters.
        if typed.origin == Origin::Either && typed.words.first().is_some_and(|word| *word != word.to_lowercase()) {
            typed.origin = Origin::RedisCli;
        }
        typed
    }

    pub fn add_origin(&mut self, origin: Origin) {
        self.origin = self.origin.max(origin);
    }

    pub fn may_be_etcdctl(&self) -> bool {
        matches!(self.origin, Origin::Either | Origin::Etcdctl)
    }

    fn add_word(&mut self, word: &str, position: usize) {
        self.words.push(word.to_string());
        self.word_positions.push(position);
    }

    fn add_option<'a>(&mut self, argument: &str, position: usize, rest: &mut impl Iterator<Item = &'a String>) {
        let (name, attached) = argument.split_once('=').map_or((argument, None), |(name, value)| (name, Some(value)));
        // redis-cli has its options before the command, or beside a mode.
        let is_before_command = self.words.first().is_none_or(|word| word.starts_with('-'));
        // `-h` counts as redis-cli's host, because a request for help needs no tips.
        let is_host = name == "-h";
        let is_foreign = is_host || (name == "--key" && self.has_certificate);
        let own = own_command(&self.words).and_then(|(command, _)| option_of(command, name)).filter(|_| !is_foreign);
        let arity = match own {
            Some(option) if option.get_action().takes_values() => Some(Arity::Value),
            Some(_) => Some(Arity::Flag),
            None if is_before_command || is_host => options::of_redis(name).or_else(|| options::of_etcd(name)),
            None => options::of_etcd(name),
        };
        let arity = arity.or_else(|| options::of_secret(name));
        self.has_foreign_syntax |= arity.is_some() && own.is_none();
        if arity.is_some() && own.is_none() {
            self.add_origin(options::origin_of(name));
        }
        if options::keeps_last_value(name) {
            self.take_flag(name);
        }
        let value = match attached {
            None if arity == Some(Arity::Value) => rest.next().cloned(),
            attached => attached.map(str::to_string),
        };
        match (arity, value) {
            (Some(Arity::Flag), Some(switch)) => self.switch_flag(name, &switch, own.is_some()),
            (Some(arity), value) => {
                self.loses_input |= arity == Arity::Value && value.is_none();
                self.options.push(TypedOption { name: name.to_string(), value, is_own: own.is_some() });
            }
            (None, _) => {
                self.unknown_option_positions.push(position);
                // The next word may be the option's value. The value may also follow the letter, as in `-aPASSWORD`.
                self.loses_input = true;
                let name = if name.starts_with("--") { name.to_string() } else { name.chars().take(2).collect() };
                self.options.push(TypedOption { name, value: None, is_own: false });
            }
        }
    }

    /// Go's flags are turned on and off as in `--name=true` and `--name=0`. The last setting counts.
    fn switch_flag(&mut self, name: &str, switch: &str, is_own: bool) {
        self.take_flag(name);
        self.add_origin(Origin::Etcdctl);
        match switch {
            "1" | "t" | "T" | "true" | "True" | "TRUE" => {
                self.options.push(TypedOption { name: name.to_string(), value: None, is_own });
            }
            "0" | "f" | "F" | "false" | "False" | "FALSE" => {}
            _ => self.loses_input = true,
        }
    }

    /// The word at this position after the command, or else its `name`.
    pub fn word_or(&self, position: usize, name: &str) -> String {
        self.words.get(position).map_or(name, String::as_str).to_string()
    }

    /// Removes the option, and returns its value.
    pub fn take_value(&mut self, name: &str) -> Option<String> {
        let position = self.options.iter().position(|option| option.name == name)?;
        self.options.remove(position).value
    }

    /// Removes an option with a number. `None`: it is absent, or has a number below 1, which etcdctl takes for no number.
    pub fn take_positive(&mut self, name: &str) -> Option<String> {
        let text = self.take_value(name)?;
        // Go also reads 010 as 8, and 0x10 as 16.
        let number = text.parse::<i64>().ok().filter(|number| number.to_string() == text);
        self.loses_input |= number.is_none();
        number.filter(|number| *number > 0).map(|_| text)
    }

    pub fn has_option(&self, name: &str) -> bool {
        self.options.iter().any(|option| option.name == name)
    }

    /// Removes the option, and returns whether it was there.
    pub fn take_flag(&mut self, name: &str) -> bool {
        let count = self.options.len();
        self.options.retain(|option| option.name != name);
        self.options.len() < count
    }

    /// Adds an option of raftkv, unless it is there already.
    pub fn add_own(&mut self, name: &str, value: Option<&str>) {
        if !self.has_option(name) {
            self.options.push(TypedOption { name: name.to_string(), value: value.map(str::to_string), is_own: true });
        }
    }

    /// Replaces the value of the option, if the option is there.
    pub fn convert(&mut self, name: &str, conversion: fn(&str) -> String) {
        for option in self.options.iter_mut().filter(|option| option.name == name) {
            option.value = option.value.as_deref().map(conversion);
        }
    }

    pub fn note(&mut self, note: &str) {
        if self.notes.iter().all(|known| known != note) {
            self.notes.push(note.to_string());
        }
    }
}

/// A negative number and a lone dash are words.
fn is_option(argument: &str) -> bool {
    argument.strip_prefix('-').is_some_and(|name| name.starts_with(|first: char| first == '-' || first.is_alphabetic()))
}
