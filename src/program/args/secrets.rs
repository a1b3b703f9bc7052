//! Reads passwords and tokens from files, variables and the terminal.
//!
//! No error quotes a secret. No error quotes the name of a file either, because a user may write the secret in its place.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use raftkv_api::access::Secret;
use raftkv_base::text::decode_file;

use super::hidden;
use super::invisible::{Invisible, warn_about_secret};

/// The longest secret fits, even in UTF-16.
const FILE_BYTES_MAX: u64 = 8 * 1024;

/// The only line of the file that `option` names.
pub fn from_file(path: &Path, option: &str) -> Result<Secret, String> {
    let mut content = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content));
    read.map_err(|error| format!("the file of {option} can't be read: {error}"))?;
    only_line(&content, option).map_err(|why| format!("the file of {option} can't be used: {why}"))
}

fn only_line(content: &[u8], option: &str) -> Result<Secret, String> {
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("it has more than {FILE_BYTES_MAX} bytes"));
    }
    let text = decode_file(content).map_err(|why| why.to_string())?;
    if let Some(invisible) = Invisible::in_text(&text) {
        warn_about_secret(text.as_bytes(), &format!("line {} of the file of {option}", invisible.line));
    }
    match text.trim_matches('\n') {
        "" => Err("it is empty".to_string()),
        line if line.contains('\n') => Err("it has several lines; keep only the line with the secret".to_string()),
        line => Ok(Secret::new(line)),
    }
}

/// An empty variable counts as unset. An env file with CRLF leaves a line end in the value, which is dropped.
pub fn from_variable(name: &str) -> Option<Secret> {
    let value = std::env::var_os(name)?;
    let mut value = value.as_encoded_bytes();
    while let [rest @ .., b'\r' | b'\n'] = value {
        value = rest;
    }
    (!value.is_empty()).then(|| Secret::new(value))
}

/// `way_out` names the other sources, for a process without a terminal.
pub fn from_terminal(question: &str, way_out: &str) -> Result<Secret, String> {
    let typed =
        hidden::ask(question).map_err(|error| format!("no terminal to ask for the password ({error}); {way_out}"))?;
    let typed = typed.filter(|typed| !typed.is_empty()).ok_or("no password was typed")?;
    warn_about_secret(&typed, "the typed password");
    Ok(Secret::new(typed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_gives_the_same_secret_however_it_was_saved() {
        let wide: Vec<u8> = "\u{feff}p\u{e4}ss \r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let texts = ["p\u{e4}ss ", "p\u{e4}ss \n", "p\u{e4}ss \r\n\r\n", "\u{feff}p\u{e4}ss \n"];
        for content in texts.map(str::as_bytes).into_iter().chain([&wide[..]]) {
            assert_eq!(only_line(content, "--test"), Ok(Secret::new("p\u{e4}ss ")));
        }
        for (content, why) in [(&b"\n"[..], "empty"), (b"a\nb\n", "several lines"), (b"p\xe4ss", "encoding")] {
            assert!(only_line(content, "--test").unwrap_err().contains(why), "{why}");
        }
    }
}
