//! Reads the `ETCD_*` variables. The log never shows the value of an unknown variable, because charts keep passwords there.

use std::collections::BTreeMap;
use std::ffi::OsString;

use super::table::{self, Effect, Flag};
use super::{Flags, Given};
use raftkv_args::invisible::Invisible;

const PREFIX: &str = "ETCD_";

type Variables = BTreeMap<String, OsString>;

pub fn of_etcd(environment: impl IntoIterator<Item = (OsString, OsString)>) -> Variables {
    let named = environment.into_iter().map(|(name, value)| (name.to_string_lossy().into_owned(), value));
    named.filter(|(name, value)| normalized(name).starts_with(PREFIX) && !value.is_empty()).collect()
}

/// A name from a file of variables can have the file's byte-order mark, or a pasted invisible character.
fn normalized(name: &str) -> String {
    name.chars().filter(char::is_ascii_graphic).collect::<String>().to_ascii_uppercase()
}

/// etcd ignores a misspelt name too. To apply it here could lead to another data directory than etcd's.
fn unrecognized(variable: &str) -> String {
    let meant = normalized(variable);
    let warning = format!("unrecognized environment variable {}", variable.escape_debug());
    match (flag_of(&meant), Invisible::in_text(variable)) {
        (Some(_), Some(invisible)) => format!("{warning}; {}; write {meant}", invisible.about("its name")),
        (Some(_), None) => format!("{warning}; write {meant}, in capitals"),
        (None, _) => warning,
    }
}

/// Images and install scripts set `ETCD_VERSION` for their own use.
fn flag_of(variable: &str) -> Option<&'static Flag> {
    let name = variable.strip_prefix(PREFIX).filter(|name| *name != "VERSION" && !name.contains(char::is_lowercase))?;
    table::find(&name.to_ascii_lowercase().replace('_', "-"))
}

/// An unknown variable is no error: Kubernetes sets such names for a service that is called etcd.
pub fn add(flags: &mut Flags, variables: &Variables) -> Result<(), String> {
    for (variable, value) in variables {
        let Some(flag) = flag_of(variable) else {
            flags.warnings.push(unrecognized(variable));
            continue;
        };
        let value = value.to_str().ok_or_else(|| format!("{variable} is not UTF-8"))?;
        if let Some(given) = flags.given.get(flag.name) {
            if is_for_other_version(flag, given, variable, value) {
                continue;
            }
            return Err(format!(
                "conflicting environment variable is shadowed: {variable} and {} are both set; remove one",
                given.source
            ));
        }
        if value.ends_with('\r') {
            flags
                .warnings
                .push(format!("{variable} ends with a carriage return; save its file with LF instead of CRLF"));
        }
        flags.set_typed(flag, value, variable.clone())?;
    }
    Ok(())
}

/// Most versions of etcd know a flag either with or without `experimental-`, so one environment may have both names.
fn is_for_other_version(flag: &Flag, given: &Given, variable: &str, value: &str) -> bool {
    let is_experimental = |spelling: &str| spelling.to_ascii_lowercase().contains("experimental");
    let agrees = matches!(flag.effect, Effect::Ignored(_)) || flag.kind.are_equal(&given.value, value);
    is_experimental(&given.source) != is_experimental(variable) && agrees
}

/// The variables that stand for flags. Their values may be invalid.
pub fn unchecked(variables: &Variables) -> impl Iterator<Item = (&'static Flag, Given)> {
    variables.iter().filter_map(|(variable, value)| {
        let value = value.to_string_lossy().into_owned();
        Some((flag_of(variable)?, Given { value, items: Vec::new(), source: variable.clone() }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_names_small_letters_an_invisible_character_and_a_carriage_return() {
        for (name, value, cause) in [
            ("etcd_name", "a", "write ETCD_NAME"),
            ("\u{feff}ETCD_NAME", "a", "U+FEFF"),
            ("\u{a0}ETCD_NAME", "a", "U+00A0"),
            ("ETCD_NAME", "a\u{200b}", "U+200B"),
            ("ETCD_NAME", "a\r", "CRLF"),
        ] {
            let mut flags = Flags::default();
            add(&mut flags, &of_etcd([(name.into(), value.into())])).unwrap();
            assert!(flags.warnings.concat().contains(cause), "{name}");
        }
    }
}
