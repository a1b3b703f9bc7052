//! Reads a node's configuration file. Errors name a line and never quote it, because the file may be a key by mistake.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use clap::Arg;
use clap::error::ContextKind;
use toml::{Spanned, Value};

use super::{Sourced, Sources, is_list, is_path, options, partial};
use crate::arguments::pasted::about_typographic_quote;
use crate::arguments::shell_syntax::ShellSyntax;
use raftkv_args::invisible::Invisible;
use raftkv_base::text::decode_file;

const FILE_BYTES_MAX: u64 = 1024 * 1024;
const FORM: &str = "write one option a line, with quotes around text, as in listen = \"127.0.0.1:5001\"";

pub fn read(path: &Path) -> Result<Sources, String> {
    let mut content = Vec::new();
    match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)) {
        Ok(bytes) if bytes as u64 <= FILE_BYTES_MAX => parse_file(&content, path),
        Ok(_) => Err(format!("{}: a configuration has at most 1 MiB", path.display())),
        Err(error) => Err(format!("the configuration {} can't be read: {error}", path.display())),
    }
}

/// Relative paths in `content` start at the folder of `path`.
pub fn parse_file(content: &[u8], path: &Path) -> Result<Sources, String> {
    let text = decode_file(content).map_err(|why| format!("{}: {why}", path.display()))?;
    let location = |offset: usize| {
        format!("{}:{}", path.display(), 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count())
    };
    let table: BTreeMap<Spanned<String>, Value> = toml::from_str(&text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        format!("{}: this is not TOML: {}", location(offset), cause(&text, offset, error.message()))
    })?;
    let (command, mut sources) = (partial(), Sources::default());
    for (key, value) in table {
        let (source, name) = (location(key.span().start), key.get_ref().to_lowercase().replace('_', "-"));
        let option = options(&command).find(|(known, _)| *known == name && name != "config");
        let Some((_, option)) = option else {
            let why = Invisible::in_text(key.get_ref())
                .map_or_else(|| about_unknown(&name, &value), |invisible| invisible.with_column("the option's name"));
            return Err(format!("{source}: {why}"));
        };
        if value.as_str().is_some_and(|text| text.starts_with("~/")) {
            return Err(format!("{source}: only a shell knows ~; write the whole path"));
        }
        let kind = if is_list(option) { "a list of strings" } else { "one string or whole number" };
        // TOML has its own quotes and comments.
        let syntax = value.as_str().and_then(ShellSyntax::find).filter(|syntax| syntax.is_expansion());
        let values = values(option, value).ok_or_else(|| format!("{source}: {name} needs {kind}"))?;
        let folder = is_path(option).then(|| path.parent().unwrap_or(path).to_path_buf());
        if let Some(other) = sources.0.insert(name.clone(), Sourced { values, source, syntax, folder }) {
            return Err(format!("{}: {name} stands in the file twice", other.source));
        }
    }
    Ok(sources)
}

/// Why the parser has stopped at the byte `offset`. The parser's message about a type quotes the value.
fn cause(text: &str, offset: usize, message: &str) -> String {
    if let Some(invisible) = invisible_near(text, offset) {
        return invisible.with_column("the line");
    }
    let at_fault = text.get(offset..).and_then(|rest| rest.chars().next());
    if let Some(cause) = at_fault.and_then(|character| about_typographic_quote(character, "the line")) {
        return cause;
    }
    // The parser has no kinds of errors, so only its message tells.
    let general = if raftkv_api::sentences::is_toml_type_error(message) { "a value is out of range" } else { message };
    format!("{general}; {FORM}")
}

/// An invisible character on the line with the byte `offset`. A later comment doesn't count, because it may hold anything.
fn invisible_near(text: &str, offset: usize) -> Option<Invisible> {
    let (before, after) = text.split_at_checked(offset)?;
    let start = before.rfind('\n').map_or(0, |line_end| line_end + 1);
    let end = offset + after.find(['#', '\n']).unwrap_or(after.len());
    Invisible::in_text(&text[start..end])
}

fn about_unknown(name: &str, value: &Value) -> String {
    if value.is_table() {
        return format!("a configuration has no sections; {FORM}");
    }
    let error = partial().try_get_matches_from([format!("--{name:.40}")]).err();
    let advice = match error.as_ref().and_then(|error| error.get(ContextKind::SuggestedArg)) {
        Some(similar) if similar.to_string() != "--json" => {
            format!("a similar one is {}", similar.to_string().trim_start_matches('-'))
        }
        _ => "raftkv help node lists the options".to_string(),
    };
    format!("the name is no option of this file; {advice}")
}

fn values(option: &Arg, value: Value) -> Option<Vec<OsString>> {
    let is_path = is_path(option);
    let one = |value: Value| match value {
        Value::String(text) => Some(text.into()),
        Value::Integer(number) if !is_path => Some(number.to_string().into()),
        Value::Boolean(flag) if !is_path => Some(flag.to_string().into()),
        _ => None,
    };
    match value {
        Value::Array(items) if is_list(option) => items.into_iter().map(one).collect(),
        value => one(value).map(|value| vec![value]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(line: &str) -> Option<String> {
        let parsed = parse_file(format!("# A\u{a0}comment.\n{line}\n").as_bytes(), Path::new("n.toml"));
        parsed.and_then(|file| Sources::default().add(file)).err()
    }

    #[test]
    fn an_invisible_character_is_named_wherever_it_breaks_a_line() {
        for line in [
            "~id = 1",
            "i~d = 1",
            "id~= 1",
            "id =~1",
            "id = 1~",
            "id = 1 ~# a",
            "~",
            "\"id~\" = 1",
            "listen = \"a~:1\"",
        ] {
            for (character, code_point) in [("\u{a0}", "U+00A0"), ("\u{200b}", "U+200B"), ("\u{1b}", "U+001B")] {
                let why = fault(&line.replace('~', character)).unwrap();
                assert!(why.starts_with("n.toml:2: ") && why.contains(code_point), "{line}: {why}");
            }
        }
    }

    #[test]
    fn an_invisible_character_is_not_blamed_where_it_is_valid() {
        assert_eq!(fault("cluster = \"a\u{200b}\""), None);
        assert!(fault("cluster = a # b\u{a0}c").unwrap().contains("quotes around text"));
    }
}
