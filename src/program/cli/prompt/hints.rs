//! Hints for likely mistakes at the prompt, for example single quotes around a key. The command still runs exactly as
//! it was typed. Hints appear on standard error, and only at a terminal.

use raftkv_api::Request;
use raftkv_auth::secrets::token_digest;
use raftkv_wire::{LineCommand, looks_like_option};

use raftkv_args::invisible::Invisible;

/// Quotation marks that are ordinary characters in a command: a shell's single quote, and the curly quotes that word
/// processors insert.
const OTHER_QUOTES: [&str; 5] = ["'", "\u{2018}", "\u{2019}", "\u{201c}", "\u{201d}"];

pub fn hint(line: &str) -> Option<String> {
    if let Some(invisible) = Invisible::in_line(1, line.as_bytes()) {
        return Some(invisible.with_column("the line"));
    }
    // A refused line gets an error, which names the way out.
    raftkv_wire::check_options(line.as_bytes()).ok()?;
    let command = raftkv_wire::parse_line(line.as_bytes()).ok()?;
    // No hint may show a part of a login.
    if let LineCommand::Request { request: Request::Login(credentials), .. } = command.untraced() {
        let lacks_password = credentials.user.is_empty() && token_digest(credentials.secret.expose()).is_none();
        return lacks_password.then(|| "a single word after LOGIN is a token; write LOGIN name password".to_string());
    }
    let mut rest = raftkv_wire::without_modifiers(line.as_bytes())?;
    let mut next_word = || raftkv_wire::take_word(&mut rest).ok().flatten();
    let verb = next_word()?;
    let key = next_word().filter(|word| !word.quoted)?;
    let key = str::from_utf8(&key.bytes).ok()?;
    let value = str::from_utf8(rest.get(1..).unwrap_or_default()).ok()?;
    let is_put = verb.bytes.eq_ignore_ascii_case(b"PUT");
    if let Some(quote) = OTHER_QUOTES.iter().find(|quote| key.starts_with(**quote)) {
        return Some(format!(
            "the key begins with {quote}, which becomes part of the key; to quote it, use double quotes: \"a key\""
        ));
    }
    let has_option = value.split_whitespace().skip(1).any(|word| word.starts_with("--") && looks_like_option(word));
    if is_put && has_option && !value.starts_with('"') {
        return Some("words that begin with -- are stored in the value, because a line takes no options".into());
    }
    if verb.is("SCAN") && key == "0" {
        return Some("0 is a prefix here, and no cursor; SCAN alone shows all keys".to_string());
    }
    let ends = OTHER_QUOTES.iter().any(|quote| value.len() > quote.len() && value.ends_with(quote));
    if let Some(quote) = OTHER_QUOTES.iter().find(|quote| is_put && ends && value.starts_with(**quote)) {
        return Some(format!("the value keeps its quotes ({quote}); leave them out, or use double quotes"));
    }
    let verb = ["LIST", "SCAN", "COUNT", "WATCH"].into_iter().find(|with_prefix| verb.is(with_prefix))?;
    Some(match key.strip_suffix('*')? {
        "" => format!("* is part of a key here; {verb} alone takes all keys"),
        prefix => format!("* is part of a key here; {verb} {prefix} takes all keys that begin with {prefix}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_likely_mistake_gets_a_hint_and_nothing_else_does() {
        for (line, says) in [
            ("PUT 'a b' c", "the key begins with '"),
            ("get 'a'", "double quotes"),
            ("any get 'a'", "double quotes"),
            ("PUT a 'hello world'", "the value keeps its quotes"),
            ("PUT a \u{201c}hello\u{201d}", "the value keeps its quotes"),
            ("TTL 30s PUT 'a b' c", "the key begins with '"),
            ("IF VALUE \"a b\" PUT a 'hello world'", "the value keeps its quotes"),
            ("put a b --force", "a line takes no options"),
            ("TRACE REVERSE SCAN user:*", "SCAN user: takes"),
            ("scan 0", "no cursor"),
            ("GET a\u{200b}", "U+200B"),
            ("LIST *", "LIST alone"),
            ("LIST user:*", "LIST user: takes"),
        ] {
            assert!(hint(line).is_some_and(|hint| hint.contains(says)), "{line}: {:?}", hint(line));
        }
        for line in [
            "",
            "PUT a it's",
            "PUT a --force",
            "PUT a \"b --force\"",
            "PUT a 'tis",
            "PUT a '",
            "GET a*",
            "LIST \"*\"",
            "PUT a \"'b'\"",
            "GET 'a b'",
            "LIST",
            "PING",
        ] {
            assert_eq!(hint(line), None, "{line}");
        }
    }
}
