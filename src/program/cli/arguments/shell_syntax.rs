//! Finds the syntax of a shell in the value of a variable. `docker --env-file` and Kubernetes pass such syntax on unchanged.
//!
//! The sentences never quote the value, because it may be a secret.

const QUOTES: [char; 6] = ['"', '\'', '\u{201c}', '\u{201d}', '\u{2018}', '\u{2019}'];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShellSyntax {
    LeadingQuote,
    Tilde,
    /// `$NAME`, `${NAME}`, `$(NAME)`, `%NAME%` or a command in backticks.
    LeadingSubstitution,
    Comment,
    InnerQuote,
    InnerSubstitution,
    Backslash,
    Semicolon,
    Array,
    CarriageReturn,
    OuterSpace,
}

impl ShellSyntax {
    /// The syntax in `value` that does the most harm.
    pub fn find(value: &str) -> Option<ShellSyntax> {
        let text = value.trim();
        let is_enclosed = |open, close| text.starts_with(open) && text.ends_with(close);
        let found = [
            (ShellSyntax::LeadingQuote, text.trim_start_matches('\\').starts_with(QUOTES)),
            (ShellSyntax::Tilde, text.starts_with('~')),
            (ShellSyntax::LeadingSubstitution, begins_with_substitution(text)),
            (ShellSyntax::Comment, has_comment(text)),
            (ShellSyntax::InnerQuote, text.contains('"') || text.ends_with(QUOTES)),
            (ShellSyntax::InnerSubstitution, text.char_indices().any(|(at, _)| begins_with_substitution(&text[at..]))),
            (ShellSyntax::Backslash, text.contains("\\ ") || text.ends_with('\\')),
            (ShellSyntax::Semicolon, text.ends_with(';')),
            // An IPv6 address has brackets too.
            (ShellSyntax::Array, is_enclosed('(', ')') || (is_enclosed('[', ']') && !text.contains("::"))),
            (ShellSyntax::CarriageReturn, value.contains('\r')),
            (ShellSyntax::OuterSpace, text != value),
        ];
        found.into_iter().find_map(|(syntax, is_there)| is_there.then_some(syntax))
    }

    /// Whether a path with this syntax lies outside of the folder that its author meant.
    pub fn misplaces_a_path(self) -> bool {
        matches!(self, Self::LeadingQuote | Self::Tilde | Self::LeadingSubstitution | Self::Comment)
    }

    /// Whether the syntax stands for another text.
    pub fn is_expansion(self) -> bool {
        matches!(self, Self::Tilde | Self::LeadingSubstitution | Self::InnerSubstitution)
    }

    /// The cause and the way out, as a sentence about `subject`.
    pub fn explain(self, subject: &str) -> String {
        let predicate = match self {
            Self::LeadingQuote | Self::InnerQuote => {
                "has quotes in its value, which only a shell removes; leave them out"
            }
            Self::Tilde => "begins with ~, which only a shell expands; write the whole path",
            Self::LeadingSubstitution | Self::InnerSubstitution => {
                "names a variable or a command, as in $NAME, and no shell has expanded it; write the value itself"
            }
            Self::Comment => "has a comment with # in its value; put the comment on a line of its own",
            Self::Backslash => "has a backslash in its value, which only a shell removes; leave it out",
            Self::Semicolon => "ends with a semicolon, which only a shell removes; leave it out",
            Self::Array => "has brackets around its value; write a list with commas alone",
            Self::CarriageReturn => "has a carriage return (CR) in its value; save its file with LF as the line end",
            Self::OuterSpace => "begins or ends with a space or a line end; leave it out",
        };
        format!("{subject} {predicate}")
    }
}

fn begins_with_substitution(text: &str) -> bool {
    let is_in_name = |c: char| c.is_ascii_alphabetic() || c == '_';
    let between = |mark| text.strip_prefix(mark).and_then(|rest| rest.split_once(mark)).map(|(inner, _)| inner);
    text.strip_prefix('$').is_some_and(|rest| rest.starts_with(is_in_name) || rest.starts_with(['{', '(']))
        || between('`').is_some()
        || between('%').is_some_and(|name| !name.is_empty() && name.chars().all(is_in_name))
}

/// `disk #2` is a name.
fn has_comment(text: &str) -> bool {
    text.match_indices('#').any(|(at, _)| {
        (at == 0 || text[..at].ends_with(char::is_whitespace)) && !text[at + 1..].starts_with(char::is_numeric)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_names_have_no_shell_syntax() {
        for value in ["", "/a b/c", "it's", "a#b", "disk #2", "a~", "5$", "$5", "[::1]", "[::1]:1,[::2]", "a%20b%20c"] {
            assert_eq!(ShellSyntax::find(value), None, "{value}");
        }
    }

    #[test]
    fn syntax_that_misplaces_a_path_is_found_before_other_syntax() {
        for value in ["\"/a/$B\"\r", "\u{201c}/a\u{201d}", "~ada/a;", "`pwd`/a", "%HOME%/a", "/a/$B\t#c"] {
            assert!(ShellSyntax::find(value).unwrap().misplaces_a_path(), "{value}");
        }
        for value in ["/a/$B", "/a/\"b\"", "/a\\ b", "/a;", "(a b)", "/a\r", " /a"] {
            assert!(!ShellSyntax::find(value).unwrap().misplaces_a_path(), "{value}");
        }
    }
}
