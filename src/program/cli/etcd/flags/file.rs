//! Reads etcd's configuration file. etcd passes over unknown keys. Here they get a warning, or stop the start if they may
//! be about security.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::rc::Rc;

use super::Flags;
use super::table::{self, Flag};
use super::values::{self, Kind};
use super::yaml::{self, YamlMapping, YamlValue};
use raftkv_args::invisible::Invisible;
use raftkv_base::text::decode_file;

/// etcd's sample has 4 KiB. The limit also bounds the memory that aliases can take.
const FILE_BYTES_MAX: u64 = 64 * 1024;

const CLIENT_SECTION: &str = "client-transport-security";
const PEER_SECTION: &str = "peer-transport-security";
const SECTIONS: [&str; 4] = [CLIENT_SECTION, PEER_SECTION, "socket-options", "discovery-config"];

/// The keys of both sections about TLS that are named as their flags. For peers, the flags begin with `peer-`.
const TLS_KEYS: [&str; 7] =
    ["cert-file", "key-file", "client-cert-file", "client-key-file", "client-cert-auth", "trusted-ca-file", "auto-tls"];

/// etcd passes over these keys. The first one would admit more peers if it counted as its flag.
const KEYS_WITHOUT_EFFECT: [&str; 2] =
    ["peer-skip-client-san-verification", "client-transport-security.skip-client-san-verification"];

/// A name with one of these parts may be about security.
const SECURITY_WORDS: [&str; 12] =
    ["cert", "tls", "ssl", "auth", "secur", "cipher", "crl", "trust", "allowed", "key-file", "ca-file", "crypt"];

pub fn read(path: &Path) -> Result<Flags, String> {
    let mut content = Vec::new();
    let flags = match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)) {
        Ok(bytes) if bytes as u64 <= FILE_BYTES_MAX => parse(&content),
        Ok(_) => Err(format!("it may have {} KiB", FILE_BYTES_MAX / 1024)),
        Err(error) => Err(error.to_string()),
    };
    flags.map_err(|why| format!("the configuration file {}: {why}", path.display()))
}

pub fn parse(content: &[u8]) -> Result<Flags, String> {
    let text = decode_file(content).map_err(|why| why.to_string())?;
    let mut invisible = invisible_characters(&text);
    match parse_text(&text) {
        Ok(mut flags) => {
            flags.warnings.extend(invisible.map(|found| format!("in the configuration file, {}", found.with_line())));
            Ok(flags)
        }
        Err(why) => Err(invisible.next().map_or(why.clone(), |found| format!("{why}; {}", found.with_line()))),
    }
}

/// YAML takes a no-break space for a letter. So such a line is often valid, but has another key or value than it shows.
fn invisible_characters(text: &str) -> impl Iterator<Item = Invisible> {
    text.lines().zip(1..).filter_map(|(line, number)| {
        let comment = line.match_indices('#').find(|(at, _)| *at == 0 || line[..*at].ends_with([' ', '\t']));
        Invisible::in_line(number, &line.as_bytes()[..comment.map_or(line.len(), |(at, _)| at)])
    })
}

fn parse_text(text: &str) -> Result<Flags, String> {
    let mut flags = Flags::default();
    let documents = yaml::parse(text)?;
    match documents.first().map(Rc::as_ref) {
        Some(YamlValue::Mapping(mapping)) => add_top_level(&mut flags, mapping)?,
        Some(other) if !is_empty(other) => return Err("it needs YAML, with lines such as `name: first`".to_string()),
        _ => {}
    }
    for document in documents.iter().skip(1).filter(|document| !is_empty(document)) {
        if has_keys_about_security(document) {
            return Err(
                "a second document would have no effect, and may be about security; remove it, or the --- before it"
                    .into(),
            );
        }
        flags.warnings.push("only the first document of the configuration file has an effect".to_string());
    }
    Ok(flags)
}

fn add_top_level(flags: &mut Flags, mapping: &YamlMapping) -> Result<(), String> {
    for (key, value) in entries(mapping) {
        if SECTIONS.contains(&key.as_str()) {
            add_section(flags, &key, value)?;
        } else if TLS_KEYS.contains(&key.trim_prefix("peer-")) {
            // etcd has run without this setting, so applying it could lock out the clients.
            on_unknown(flags, &key, value)
                .map_err(|why| format!("{why}. It belongs below {CLIENT_SECTION} or {PEER_SECTION}"))?;
        } else {
            add(flags, table::find(&key), &key, value)?;
        }
    }
    Ok(())
}

fn add_section(flags: &mut Flags, section: &str, content: &YamlValue) -> Result<(), String> {
    if is_empty(content) {
        return Ok(());
    }
    let YamlValue::Mapping(mapping) = content else { return Err(format!("{section} needs indented keys below it")) };
    for (key, value) in entries(mapping) {
        let name = match (section, key.as_str()) {
            (CLIENT_SECTION, "allowed-cn" | "allowed-hostname") => format!("client-cert-{key}"),
            (CLIENT_SECTION, known) if TLS_KEYS.contains(&known) => key.clone(),
            (PEER_SECTION, "allowed-cn" | "allowed-hostname") => format!("peer-cert-{key}"),
            (PEER_SECTION, _) => format!("peer-{key}"),
            ("socket-options", _) => format!("socket-{key}"),
            ("discovery-config", _) => format!("discovery-{key}"),
            _ => String::new(),
        };
        add(flags, table::find(&name).or(table::find_file_only(&name)), &format!("{section}.{key}"), value)?;
    }
    Ok(())
}

/// etcd reads keys in any case.
fn entries(mapping: &YamlMapping) -> impl Iterator<Item = (String, &YamlValue)> {
    mapping.iter().map(|(key, value)| (key.to_lowercase(), &**value))
}

fn is_empty(value: &YamlValue) -> bool {
    match value {
        YamlValue::Null => true,
        YamlValue::Scalar(text) => text.is_empty(),
        YamlValue::Sequence(items) => items.is_empty(),
        YamlValue::Mapping(mapping) => mapping.is_empty(),
    }
}

/// In etcd, an empty text replaces the default of a text, as on the command line. Other empty values leave the default.
fn keeps_default(flag: &Flag, value: &YamlValue) -> bool {
    let is_text = matches!((flag.kind, value), (Kind::Text | Kind::Choice(_), YamlValue::Scalar(_)));
    is_empty(value) && !is_text
}

fn add(flags: &mut Flags, flag: Option<&'static Flag>, key: &str, value: &YamlValue) -> Result<(), String> {
    if KEYS_WITHOUT_EFFECT.contains(&key) {
        flags.warnings.push(format!("the key {key} of the configuration file has no effect, as in etcd"));
        return Ok(());
    }
    let Some(flag) = flag else { return on_unknown(flags, key, value) };
    if keeps_default(flag, value) {
        return Ok(());
    }
    let source = format!("the key {key}");
    let single =
        |value: &YamlValue| as_flag_value(flag.kind, value).ok_or_else(|| format!("{key} needs a single value"));
    let all = |items: &[Rc<YamlValue>]| items.iter().map(|item| single(item)).collect::<Result<Vec<String>, String>>();
    let text = match (flag.kind, value) {
        (Kind::Names | Kind::Hosts, YamlValue::Sequence(items)) => {
            flags.set_names(flag, all(items)?, source);
            return Ok(());
        }
        (Kind::List | Kind::Urls, YamlValue::Sequence(items)) => all(items)?.join(","),
        _ => single(value)?,
    };
    // Programs that generate the file write this 0, and etcd takes it for the default.
    if flag.name == "self-signed-cert-validity" && text == "0" {
        return Ok(());
    }
    flags.set(flag, &text, source)
}

/// Writes a scalar as on the command line. etcd reads YAML 1.1, and durations in nanoseconds.
fn as_flag_value(kind: Kind, value: &YamlValue) -> Option<String> {
    let text = match value {
        YamlValue::Null => "",
        YamlValue::Scalar(text) => text,
        YamlValue::Sequence(_) | YamlValue::Mapping(_) => return None,
    };
    Some(match (kind, text.to_ascii_lowercase().as_str(), whole_number(text)) {
        (Kind::Switch, "y" | "yes" | "on" | "true", _) => "true".to_string(),
        (Kind::Switch, "n" | "no" | "off" | "false", _) => "false".to_string(),
        (Kind::Time, _, Some(number)) => format!("{number}ns"),
        (Kind::Signed | Kind::Unsigned, _, Some(number)) => number.to_string(),
        _ => text.to_string(),
    })
}

/// YAML has Go's integers, and reads other digits as a fraction. Helm writes large numbers with an exponent.
fn whole_number(text: &str) -> Option<i64> {
    let fraction = || text.replace('_', "").parse::<f64>().ok().filter(|number| number.fract() == 0.0);
    values::number(text).ok().or_else(|| fraction().map(|number| number as i64))
}

fn on_unknown(flags: &mut Flags, key: &str, value: &YamlValue) -> Result<(), String> {
    if is_empty(value) {
        return Ok(());
    }
    crate::etcd::rehearsal::refuse_other_source(key)?;
    let is_off = as_flag_value(Kind::Switch, value).is_some_and(|text| text == "false");
    if has_keys_about_security(value) || (may_be_about_security(key) && !is_off) {
        return Err(format!("the key {key:.80} is unknown here, and may be about security; correct it or remove it"));
    }
    flags.warnings.push(format!("the key {key:.80} of the configuration file is unknown, and has no effect"));
    Ok(())
}

fn has_keys_about_security(value: &YamlValue) -> bool {
    matches!(value, YamlValue::Mapping(mapping) if mapping.keys().any(|key| may_be_about_security(key)))
}

pub fn may_be_about_security(key: &str) -> bool {
    let key = key.to_lowercase().replace('_', "-");
    let is_similar = |flag: &Flag| strsim::damerau_levenshtein(&key, flag.name) <= (flag.name.len() / 4).min(2);
    SECURITY_WORDS.iter().any(|word| key.contains(word)) || table::SECURITY.iter().any(is_similar)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invisible_character_is_named_outside_of_comments() {
        let flags = parse("# a\u{a0}b\nname: a\u{200b} # c\u{a0}d\n".as_bytes()).unwrap();
        assert_eq!(flags.text("name"), "a\u{200b}");
        assert!(matches!(&flags.warnings[..], [only] if only.contains("line 2 has the invisible character U+200B")));
        for text in ["name: a\ndata-dir:\u{a0}d\n", "client-transport-security:\n\u{a0}\u{a0}cert-file: c\n"] {
            let why = parse(text.as_bytes()).unwrap_err();
            assert!(why.contains("line 2 has the invisible character U+00A0"), "{why}");
        }
    }
}
