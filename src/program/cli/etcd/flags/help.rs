//! Shows the table of flags.

use super::table::{EXPERIMENTAL, Effect, Flag, GATES, GROUPS};

const USAGE: &str = "\
Usage:
  etcd [flags]               runs a node of raftkv with etcd's flags; so does raftkv etcd [flags]
  etcd --config-file FILE    reads the flags from a YAML file
  etcd --rehearse=SNAPSHOT [--rehearse-client=CERTIFICATE]... [flags]
                             checks a migration on a file of etcdctl snapshot save, and changes nothing
  etcd --version

Each flag of etcd has a variable: ETCD_DATA_DIR stands for --data-dir. raftkv manual swap explains the differences from etcd.
";

/// The title of each group, the dashes before its names, and its flags.
fn sections() -> impl Iterator<Item = (&'static str, &'static str, &'static [Flag])> {
    GROUPS.into_iter().map(|(title, flags)| (title, "--", flags)).chain([("Feature gates", "", GATES)])
}

fn spellings(dashes: &str, flag: &Flag) -> Vec<String> {
    let mut spellings = vec![format!("{dashes}{}", flag.name)];
    if flag.was_experimental {
        spellings.push(format!("{dashes}{EXPERIMENTAL}{}", flag.name));
    }
    spellings
}

fn describe(effect: Effect) -> (&'static str, &'static str) {
    match effect {
        Effect::Applied(what) => ("takes effect", what),
        Effect::Ignored(why) => ("is ignored", why),
        Effect::RefusedWithoutData(why) => ("stops a start without data", why),
    }
}

pub fn text() -> String {
    let mut text = USAGE.to_string();
    for (title, dashes, flags) in sections() {
        text += &format!("\n{title}:\n");
        for flag in flags {
            let (effect, explanation) = describe(flag.effect);
            text +=
                &format!("  {} '{}'\n    {effect}: {explanation}\n", spellings(dashes, flag).join(", "), flag.default);
        }
    }
    text
}

/// The flags as a section of the full reference, in which `raftkv manual` finds each of them.
pub fn reference_section() -> String {
    let mut text = "\n## Flags and feature gates of raftkv etcd\n\n".to_string();
    for (_, dashes, flags) in sections() {
        for flag in flags {
            let (effect, explanation) = describe(flag.effect);
            text += &format!("- `{}`: {effect}: {explanation}.\n", spellings(dashes, flag).join("`, `"));
        }
    }
    text
}
