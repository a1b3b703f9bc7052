//! Reads the `ETCD_*` variables. The log never shows the value of an unknown variable, because charts keep passwords there.

use std::collections::BTreeMap;
use std::ffi::OsString;

use super::table::{self, Flag};
use super::{Flags, Given};

const PREFIX: &str = "ETCD_";

type Variables = BTreeMap<String, OsString>;

pub fn of_etcd(environment: impl IntoIterator<Item = (OsString, OsString)>) -> Variables {
    let named = environment.into_iter().map(|(name, value)| (name.to_string_lossy().into_owned(), value));
    named.filter(|(name, value)| name.starts_with(PREFIX) && !value.is_empty()).collect()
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
            flags.warnings.push(format!("unrecognized environment variable {variable}"));
            continue;
        };
        if let Some(Given { source, .. }) = flags.given.get(flag.name) {
            return Err(format!(
                "conflicting environment variable is shadowed: {variable} and {source} are both set; remove one"
            ));
        }
        let value = value.to_str().ok_or_else(|| format!("{variable} is not UTF-8"))?;
        flags.set(flag, value, variable.clone())?;
    }
    Ok(())
}

/// The variables that stand for flags. Their values may be invalid.
pub fn unchecked(variables: &Variables) -> impl Iterator<Item = (&'static Flag, Given)> {
    variables.iter().filter_map(|(variable, value)| {
        Some((flag_of(variable)?, Given { value: value.to_string_lossy().into_owned(), source: variable.clone() }))
    })
}
