//! Recognizes the formats that people give in place of TOML. The sentences quote nothing from the file.

/// How the file must look.
pub const FORM: &str = "write one option a line, as in listen = \"127.0.0.1:5001\"";

/// Names the format of a faulty file, and the way out. The fault is in the line with the byte `offset`.
pub fn foreign(text: &str, offset: usize) -> Option<String> {
    let lines = || text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let first = lines().next()?;
    let line_start = text.get(..offset).and_then(|before| before.rfind('\n')).map_or(0, |end| end + 1);
    let faulty = text[line_start..].lines().next().unwrap_or_default().trim();
    let format = if first.starts_with('{') || first.starts_with("[{") || first == "[" {
        "JSON"
    } else if first.starts_with('<') {
        "XML"
    } else if text.contains("-----BEGIN") {
        return Some("it looks like a PEM file; name the folder of the certificates with --certs".to_string());
    } else if lines().any(|line| is_section(line) || line.starts_with(';')) {
        return Some(format!("it looks like an INI file, but a configuration is TOML and has no sections; {FORM}"));
    } else if is_assignment_of_variable(faulty) {
        return Some(format!("it looks like an env file; set its variables in the node's environment, or {FORM}"));
    } else if first.starts_with("---") || first.starts_with("%YAML") || is_yaml(faulty) {
        "YAML"
    } else {
        return None;
    };
    Some(format!("it looks like {format}, but a configuration is TOML; {FORM}"))
}

/// Whether the byte `offset` lies in a value without quotes, which an INI file without sections would have.
pub fn is_in_bare_value(text: &str, offset: usize) -> bool {
    let Some((before, after)) = text.split_at_checked(offset) else { return false };
    let value = before.rsplit('\n').next().and_then(|line| line.split_once('='));
    let Some((_, begun)) = value else { return false };
    let first = begun.trim_start().chars().chain(after.chars()).next();
    first.is_none_or(|first| !"\"'[{".contains(first))
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

fn is_section(line: &str) -> bool {
    line.strip_prefix('[').is_some_and(|rest| rest.starts_with(char::is_alphabetic) && rest.contains(']'))
}

fn is_assignment_of_variable(line: &str) -> bool {
    let Some((name, _)) = line.split_once('=') else { return false };
    name.starts_with("export ") || name.starts_with("RAFTKV_") || (is_name(name) && name == name.to_uppercase())
}

fn is_yaml(line: &str) -> bool {
    let is_mapping = |(name, value): (&str, &str)| is_name(name) && (value.is_empty() || value.starts_with(' '));
    line.starts_with("- ") || line.split_once(':').is_some_and(is_mapping)
}
