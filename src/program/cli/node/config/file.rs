//! Reads a node's configuration file. Errors name a line and never quote it, because the file may be a key by mistake.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use clap::Arg;
use clap::error::ContextKind;
use raftkv_base::text::decode_file;
use toml::{Spanned, Value};

use super::{Sourced, Sources, format, is_list, is_path, options, partial};
use crate::arguments::shell_syntax::ShellSyntax;

const FILE_BYTES_MAX: u64 = 1024 * 1024;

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
            let why = format::foreign(&text, key.span().start)
                .unwrap_or_else(|| format!("{name:.40} is no option of this file; {}", advice(&name, &value)));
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
    format::foreign(text, offset).unwrap_or_else(|| {
        if format::is_in_bare_value(text, offset) {
            return format!(
                "unlike an INI file, TOML needs quotes around text, and # before a comment; {}",
                format::FORM
            );
        }
        let general = if message.starts_with("invalid type") { "a value is out of range" } else { message };
        format!("{general}; {}", format::FORM)
    })
}

fn advice(name: &str, value: &Value) -> String {
    let error = partial().try_get_matches_from([format!("--{name:.40}")]).err();
    match error.as_ref().and_then(|error| error.get(ContextKind::SuggestedArg)) {
        _ if value.is_table() => "the file has no sections".to_string(),
        Some(similar) if similar.to_string() != "--json" => {
            format!("a similar one is {}", similar.to_string().trim_start_matches('-'))
        }
        _ => "raftkv help node lists the options".to_string(),
    }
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
