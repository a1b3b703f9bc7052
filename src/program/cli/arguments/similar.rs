//! Keeps only those of clap's similar names that correct a typing error.
//!
//! clap also offers names with another meaning: `--if-exists` for `--if-not-exists`, or `restore` for `restart`.

use clap::Error;
use clap::error::{ContextKind, ContextValue};

/// A name may have one typing error for so many characters, and at least one.
const CHARACTERS_PER_ERROR: usize = 4;
const ERRORS_MAX: usize = 2;

pub fn drop_guesses(error: &mut Error) {
    for (typed, suggested) in [
        (ContextKind::InvalidArg, ContextKind::SuggestedArg),
        (ContextKind::InvalidSubcommand, ContextKind::SuggestedSubcommand),
    ] {
        let Some(ContextValue::String(typed)) = error.get(typed).cloned() else { continue };
        let mut names = match error.remove(suggested) {
            Some(ContextValue::String(name)) => vec![name],
            Some(ContextValue::Strings(names)) => names,
            _ => continue,
        };
        names.retain(|name| is_misspelling(&typed, name));
        if !names.is_empty() {
            error.insert(suggested, ContextValue::Strings(names));
        }
    }
}

fn is_misspelling(typed: &str, name: &str) -> bool {
    let [typed, name] = [typed, name].map(|word| word.trim_start_matches('-').to_lowercase());
    let errors_max = (typed.len() / CHARACTERS_PER_ERROR).clamp(1, ERRORS_MAX);
    let is_negation = ["un", "no"].iter().any(|negation| typed.strip_prefix(negation) == Some(&name));
    name.starts_with(&typed) || (strsim::osa_distance(&typed, &name) <= errors_max && !is_negation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_typing_error_or_an_abbreviation_leads_to_a_similar_name() {
        for (typed, name) in [("gte", "get"), ("--revison", "--revision"), ("--timeout", "--timeout-ms")] {
            assert!(is_misspelling(typed, name), "{typed}");
        }
        for (typed, name) in
            [("--if-not-exists", "--if-exists"), ("renew", "revoke"), ("restart", "restore"), ("unpromote", "promote")]
        {
            assert!(!is_misspelling(typed, name), "{typed}");
        }
    }
}
