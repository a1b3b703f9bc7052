//! Translates the commands and options of version 0.3.3 whose measurements have another name now. Pure.

use std::ffi::OsString;

/// A former command, the words that replace it, and its loads unless --only chooses others.
const COMMANDS: [(&str, &[&str], &[&str]); 5] = [
    ("everyday", &[], &["--only=everyday/"]),
    ("grpc", &[], &["--only=grpc"]),
    ("old", &["--old"], &["--only=write-64", "--only=values/"]),
    ("foreign", &["redis"], &[]),
    ("scripts", &["redis"], &[]),
];

/// The name of a load, and its former name.
const LOADS: [(&str, &str); 8] = [
    ("saturated/write-1", "write, 1 client"),
    ("saturated/write-64", "write, 64 clients"),
    ("saturated/write-256", "write, 256 clients"),
    ("saturated/write-deep", "write, 16 clients, 32 deep"),
    ("saturated/read-1", "read, 1 client"),
    ("saturated/read-64", "read, 64 clients"),
    ("saturated/read-deep", "read, 16 clients, 32 deep"),
    ("everyday/500-puts", "write, 500/s (open loop)"),
];

pub fn of_load(name: &str) -> Option<&'static str> {
    LOADS.into_iter().find_map(|(load, former)| (load == name).then_some(former))
}

/// The first of the `words` is the program.
pub fn translate(mut words: Vec<OsString>) -> Vec<OsString> {
    if let Some((_, replacement, loads)) =
        COMMANDS.iter().find(|(name, ..)| words.get(1).is_some_and(|word| word == name))
    {
        words.splice(1..2, replacement.iter().map(OsString::from));
        if !words.iter().any(|word| word.as_encoded_bytes().starts_with(b"--only")) {
            words.extend(loads.iter().map(OsString::from));
        }
    }
    let mut translated: Vec<OsString> = Vec::new();
    for word in words {
        let leaves_out_limit = word.eq_ignore_ascii_case("--without=limit")
            || (word.eq_ignore_ascii_case("limit") && translated.pop_if(|option| option == "--without").is_some());
        if leaves_out_limit {
            translated
                .extend(["--without=threaded-relay", "--without=bare-relay", "--without=echo"].map(OsString::from));
        } else {
            translated.push(word);
        }
    }
    translated
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Arguments;
    use crate::loads::cases::CASES;

    #[test]
    fn a_former_command_line_means_the_same_as_its_successor() {
        let words = |line: &str| Vec::from_iter(format!("compare {line}").split(' ').map(OsString::from));
        let parsed = |words: Vec<OsString>| format!("{:?}", Arguments::try_parse_from(words).unwrap());
        for (former, current) in [
            ("everyday --seconds 5", "--only everyday/ --seconds 5"),
            ("everyday --only idle", "--only idle"),
            ("old limit", "--old limit --only write-64 --only values/"),
            ("scripts --rounds 2", "redis --rounds 2"),
            ("leader --times 100", "leader --rounds 100"),
            ("--without LIMIT", "--without threaded-relay --without bare-relay --without echo"),
        ] {
            assert_eq!(parsed(translate(words(former))), parsed(words(current)), "{former}");
        }
    }

    #[test]
    fn each_former_name_belongs_to_a_load() {
        assert_eq!(CASES.iter().filter_map(|case| of_load(case.name)).count(), LOADS.len());
    }
}
