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

#[cfg(test)]
mod tests {
    use super::*;

    /// The heading of the table for an effect, and the title of its first column.
    fn table_of(effect: Effect) -> (&'static str, &'static str) {
        match effect {
            Effect::Applied(_) => ("Supported flags", "subject"),
            Effect::Ignored(_) => ("Ignored flags and feature gates", "reason"),
            Effect::RefusedWithoutData(_) => ("Rejected flags", "reason"),
        }
    }

    /// The groups keep the order in which their keys first appear.
    fn group<K: PartialEq, V>(pairs: Vec<(K, V)>) -> Vec<(K, Vec<V>)> {
        let mut groups: Vec<(K, Vec<V>)> = Vec::new();
        for (key, value) in pairs {
            match groups.iter().position(|(known, _)| *known == key) {
                Some(index) => groups[index].1.push(value),
                None => groups.push((key, vec![value])),
            }
        }
        groups
    }

    /// One table for each effect. Flags with the same subject or reason share a row.
    fn tables() -> String {
        let mut entries = Vec::new();
        for (title, dashes, flags) in sections() {
            for flag in flags {
                let label = match flag.effect {
                    Effect::Applied(_) => title,
                    Effect::Ignored(why) | Effect::RefusedWithoutData(why) => why,
                };
                entries.push((table_of(flag.effect), (label, spellings(dashes, flag).join("`, `"))));
            }
        }
        let mut text = String::new();
        for ((heading, column), rows) in group(entries) {
            text += &format!("\n## {heading}\n\n| {column} | names |\n|---|---|\n");
            for (label, names) in group(rows) {
                text += &format!("| {label} | `{}` |\n", names.join("`, `"));
            }
        }
        text
    }

    #[test]
    fn the_page_of_the_manual_is_the_table() {
        let path = "../../manual/etcd-flags.md";
        let page = std::fs::read_to_string(path).unwrap();
        let expected = page.split("\n## Supported flags").next().unwrap().to_string() + &tables();
        if std::env::var_os("RAFTKV_REGENERATE").is_some() {
            return std::fs::write(path, expected).unwrap();
        }
        assert!(page == expected, "{path} is out of date; run this test with RAFTKV_REGENERATE=1");
    }
}
