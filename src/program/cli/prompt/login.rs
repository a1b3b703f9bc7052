//! Keeps the password of a `LOGIN` line off the screen and out of the history. Pure.

use raftkv_api::Request;
use raftkv_api::access::TOKEN_PREFIX;
use raftkv_wire::LineCommand;

/// Most wrong letters with which a word still counts as `LOGIN`.
const TYPOS_MAX: usize = 2;
/// A misplaced `LOGIN` stands among so many first words.
const FIRST_WORDS: usize = 8;

/// Whether the line is a login, or a faulty line that may have been meant as one.
pub fn may_hold_credentials(line: &str) -> bool {
    match raftkv_wire::parse_line(line.as_bytes()) {
        Ok(command) => matches!(command.untraced(), LineCommand::Request { request: Request::Login(_), .. }),
        Err(_) => {
            let line = line.to_lowercase();
            let mut words =
                line.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).take(FIRST_WORDS);
            line.contains(TOKEN_PREFIX) || words.any(resembles_login)
        }
    }
}

fn resembles_login(word: &str) -> bool {
    word.starts_with("log") || word == "auth" || strsim::osa_distance(word, "login") <= TYPOS_MAX
}

/// The line with stars for its password or token. `None`: it is no login. Other characters than ASCII have other widths, and stay.
pub fn masked(line: &str) -> Option<String> {
    let (verb, rest) = line.trim_start().split_once(' ')?;
    let (verb, rest) =
        if verb.eq_ignore_ascii_case("TRACE") { rest.trim_start().split_once(' ')? } else { (verb, rest) };
    if !verb.eq_ignore_ascii_case("LOGIN") {
        return None;
    }
    let rest = rest.trim_start();
    let secret = rest.strip_prefix(TOKEN_PREFIX).or_else(|| Some(rest.split_once(' ')?.1))?;
    let stars = secret.chars().map(|c| if c.is_ascii() && !c.is_ascii_control() { '*' } else { c });
    Some(line[..line.len() - secret.len()].chars().chain(stars).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_login_counts_and_a_key_with_that_name_does_not() {
        for line in [
            "login a b",
            "LGOIN a b",
            "LOGINa b",
            "LOG IN a b",
            "AUTH b",
            "LOGIN\ta\tb",
            "ANY LOGIN a b",
            "TRACE LOGIN a b",
            "rkv_0",
        ] {
            assert!(may_hold_credentials(line), "{line}");
        }
        for line in ["PUT login a", "GET logs/1", "PTU a b", ""] {
            assert!(!may_hold_credentials(line), "{line}");
        }
    }

    #[test]
    fn stars_replace_the_password_or_the_token() {
        assert_eq!(masked("login ada my word").as_deref(), Some("login ada *******"));
        assert_eq!(masked("trace login ada word").as_deref(), Some("trace login ada ****"));
        assert_eq!(masked(" LOGIN rkv_12").as_deref(), Some(" LOGIN rkv_**"));
        assert_eq!([masked("LOGIN ada"), masked("PUT a b")], [None, None]);
    }
}
