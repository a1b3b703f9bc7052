//! Refuses a key that stands in place of an option's value, before any message can show it.
//!
//! The command line, the variables and the file share one rule for each option. Errors never quote the value.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftkv_base::limits::CLUSTER_NAME_BYTES_MAX;
use raftkv_tls::check_file_name;

/// The length of a line in a PEM file.
const PEM_LINE_BYTES: usize = 64;

/// Checks one value of the option with this long name.
pub fn check_value(option: &str, value: &OsStr) -> Result<(), String> {
    let text = value.to_string_lossy();
    // Stores for secrets and env files add quotes, and replace line ends.
    let bare: String = text.replace("\\n", "").chars().filter(|c| !c.is_whitespace() && !"\"'".contains(*c)).collect();
    // The operator chooses these names freely, so they may resemble a key.
    let is_free = match option {
        "cluster" => text.len() <= CLUSTER_NAME_BYTES_MAX,
        "data-dir" => !text.contains('\n'),
        _ => false,
    };
    let is_pem = ["-----BEGIN", "LS0tLS1CRUdJT"].iter().any(|start| bare.contains(start));
    if is_free && !is_pem && !bare.split('=').any(is_key) {
        return Ok(());
    }
    check_file_name(Path::new(&bare)).map_err(|error| error.to_string())
}

/// Checks the words of a command line before a parser sees them. A word that belongs to no option gets the strict rule.
pub fn check_words(words: &[OsString]) -> Result<(), String> {
    let mut option_before = None;
    for word in words {
        let option = word.to_str().and_then(|word| word.strip_prefix("--"));
        match option.and_then(|option| option.split_once('=')) {
            Some((name, value)) => {
                // The first line of a PEM file begins with hyphens too.
                check_value("", format!("--{name}").as_ref())?;
                check_value(name, value.as_ref())?;
            }
            None => check_value(option_before.unwrap_or_default(), word)?,
        }
        option_before = option;
    }
    Ok(())
}

/// Whether `text` is a private key in base64. In DER, such a key is a sequence that begins with a version, or with
/// another sequence if the key is encrypted. One line counts only if it holds the whole key, as for Ed25519.
fn is_key(text: &str) -> bool {
    let head = text.get(..12).and_then(|head| STANDARD.decode(head).ok()).unwrap_or_default();
    let content = match head.as_slice() {
        [0x30, 46, content @ ..] => content,
        _ if text.len() <= PEM_LINE_BYTES => return false,
        [0x30, 0..=0x7f, content @ ..] | [0x30, 0x81, _, content @ ..] | [0x30, 0x82, _, _, content @ ..] => content,
        _ => return false,
    };
    matches!(content, [0x02, 1, 0 | 1, ..] | [0x30, ..])
}
