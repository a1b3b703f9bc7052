//! Shows the table of flags.

use super::table::{EXPERIMENTAL, Effect, Flag, GATES, GROUPS};

const USAGE: &str = "\
Usage:
  etcd [flags]               runs a node of raftkv with etcd's flags; so does raftkv etcd [flags]
  etcd --config-file FILE    reads the flags from a YAML file
  etcd --version

Each flag has a variable: ETCD_DATA_DIR stands for --data-dir. raftkv manual swap explains the differences from etcd.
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
        Effect::Refused(why) => ("stops the start", why),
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

#[cfg(test)]
mod tests {
    use super::*;

    fn tables() -> String {
        let mut text = String::new();
        for (title, dashes, flags) in sections() {
            text += &format!("\n## {title}\n\n| name | etcd's default | here it | explanation |\n|---|---|---|---|\n");
            for flag in flags {
                let (effect, explanation) = describe(flag.effect);
                let default = if flag.default.is_empty() { String::new() } else { format!("`{}` ", flag.default) };
                text +=
                    &format!("| `{}` | {default}| {effect} | {explanation} |\n", spellings(dashes, flag).join("`, `"));
            }
        }
        text
    }

    #[test]
    fn the_page_of_the_manual_is_the_table() {
        let path = "../manual/etcd-flags.md";
        let page = std::fs::read_to_string(path).unwrap();
        let expected = page.split("\n## ").next().unwrap().to_string() + &tables();
        if std::env::var_os("RAFTKV_REGENERATE").is_some() {
            return std::fs::write(path, expected).unwrap();
        }
        assert!(page == expected, "{path} is out of date; run this test with RAFTKV_REGENERATE=1");
    }
}
