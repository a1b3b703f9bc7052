//! Reads a command line as Go's package `flag` does: `-name`, `--name`, `--name=value` and `--name value`.

use std::ffi::OsString;

use super::values::Kind;
use super::{Flags, table};
use raftkv_args::addresses::without_password;
use raftkv_args::invisible::Invisible;

/// Why a command line starts no node.
#[derive(Debug, PartialEq, Eq)]
pub enum NoStart {
    Help,
    Version,
    WrongFlag(String),
    /// A word is no flag. etcd has another exit status for this mistake.
    StrayWord(String),
}

pub fn parse(words: &[OsString]) -> Result<Flags, NoStart> {
    let words: Option<Vec<&str>> = words.iter().map(|word| word.to_str()).collect();
    let mut words = words.ok_or_else(|| NoStart::WrongFlag("an argument is not UTF-8".to_string()))?.into_iter();
    let mut flags = Flags::default();
    while let Some(word) = words.next().filter(|word| *word != "--") {
        let bare = word.strip_prefix("--").or(word.strip_prefix('-')).filter(|bare| !bare.is_empty());
        let bare = bare.ok_or_else(|| stray(word))?;
        let (name, attached) = bare.split_once('=').map_or((bare, None), |(name, value)| (name, Some(value)));
        let flag = table::find(name).ok_or_else(|| unknown(name))?;
        let value = match attached {
            Some(value) => value,
            None if matches!(flag.kind, Kind::Switch | Kind::Any) => "true",
            None => words.next().ok_or_else(|| NoStart::WrongFlag(format!("flag needs an argument: -{name}")))?,
        };
        flags.set_typed(flag, value, format!("--{name}")).map_err(NoStart::WrongFlag)?;
    }
    if let Some(word) = words.next() {
        return Err(stray(word));
    }
    if flags.is_on("version") { Err(NoStart::Version) } else { Ok(flags) }
}

fn unknown(name: &str) -> NoStart {
    if name == "h" || name == "help" {
        return NoStart::Help;
    }
    let distances = table::all().map(|flag| (strsim::damerau_levenshtein(name, flag.name), flag.name));
    let advice = match (Invisible::in_text(name), distances.min()) {
        (Some(invisible), _) => invisible.about("it"),
        (None, Some((distance, similar))) if distance <= name.len() / 4 => format!("a similar flag is --{similar}"),
        _ => "--help lists the flags".to_string(),
    };
    NoStart::WrongFlag(format!("flag provided but not defined: -{name}; {advice}"))
}

fn stray(word: &str) -> NoStart {
    let word = &*without_password(word);
    if let Some(invisible) = Invisible::in_text(word) {
        return NoStart::StrayWord(format!("'{word}' is not a valid flag; {}", invisible.about("it")));
    }
    NoStart::StrayWord(match word {
        "gateway" | "grpc-proxy" => format!("raftkv has no {word}; run etcd's own program for it"),
        "true" | "false" => format!("'{word}' is not a valid flag; write a switch as --NAME={word}"),
        _ => format!("'{word}' is not a valid flag"),
    })
}
