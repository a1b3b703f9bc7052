//! Reads the options of a node from its variables, and warns about names that are almost right.

use std::ffi::OsString;

use raftkv_api::release::HOLD_VARIABLE;
use raftkv_args::addresses::has_password;

use super::{Sourced, Sources, VARIABLE_PREFIX, is_list, options, partial};
use crate::arguments::shell_syntax::ShellSyntax;
use crate::arguments::variables::{Spelling, foreign_variables, invisible_in_name, is_in_arguments, near_miss};
use crate::output::print_error;

/// Names that users of other stores try, and the options that they mean.
const GUESSES: [(&str, &str); 4] = [("port", "listen"), ("bind", "listen"), ("data", "data-dir"), ("dir", "data-dir")];

pub fn variable_of(name: &str) -> String {
    format!("{VARIABLE_PREFIX}{}", name.to_uppercase().replace('-', "_"))
}

/// An empty variable counts as unset. Spaces and line ends around a value don't count.
pub fn read() -> Sources {
    let (command, mut sources) = (partial(), Sources::default());
    for (name, option) in options(&command) {
        let source = variable_of(name);
        let Some(value) = std::env::var_os(&source) else { continue };
        let text = value.to_string_lossy();
        let text = text.trim();
        if text.is_empty() {
            continue;
        }
        // A password may contain a comma, and the error about a part would quote that part.
        let values = if is_list(option) && !has_password(text) {
            text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(OsString::from).collect()
        } else {
            vec![value.to_str().map_or(value.clone(), |_| text.into())]
        };
        let syntax = ShellSyntax::find(text);
        sources.0.insert(name.to_string(), Sourced { values, source, syntax, folder: None });
    }
    sources
}

/// An unknown variable is no error, because it may belong to another program. A misspelt hold is one, because the start would
/// make an upgrade final.
pub fn check_names(arguments: &[OsString]) -> Result<(), String> {
    let command = partial();
    let mut spellings = Vec::new();
    for (written, option) in options(&command).map(|(name, _)| (name, name)).chain(GUESSES) {
        spellings.push(Spelling { written: variable_of(written), meant: variable_of(option) });
        spellings.push(Spelling { written: format!("RAFTKV_{written}"), meant: variable_of(option) });
    }
    for written in ["RAFTKV_ETCD_COMPATIBLE_WITH", "ETCD_COMPATIBLE_WITH"] {
        spellings.push(Spelling { written: written.to_string(), meant: HOLD_VARIABLE.to_string() });
    }
    for (variable, value) in foreign_variables() {
        let meant = near_miss(&variable, &spellings);
        let is_for_node = variable.to_uppercase().starts_with(VARIABLE_PREFIX);
        let advice = match meant {
            Some(meant) if meant == variable => continue,
            Some(HOLD_VARIABLE)
                if std::env::var_os(HOLD_VARIABLE).is_none() && !is_in_arguments(&value, HOLD_VARIABLE, arguments) =>
            {
                let cause = invisible_in_name(&variable);
                return Err(format!("{variable} would hold no upgrade{cause}; name it {HOLD_VARIABLE}, or unset it"));
            }
            Some(meant) if is_for_node || !is_in_arguments(&value, meant, arguments) => format!("a node reads {meant}"),
            None if is_for_node => "raftkv manual commands#configuration has the names".to_string(),
            _ => continue,
        };
        let cause = invisible_in_name(&variable);
        print_error(&format!("warning: {variable} is no option of a node, and has no effect{cause}; {advice}"));
    }
    Ok(())
}
