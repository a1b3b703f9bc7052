//! Checks that the tables in `src/core/api/encoding/quoting/unicode.rs` match the data of the crate `regex-syntax`. The program itself
//! does not need this crate.

use std::fmt::Write;
use std::path::Path;

use regex_syntax::hir::{Class, HirKind};

const HEADER: &str = "\
//! Sets of characters, as ranges in ascending order. Not written by hand: after an update of `regex-syntax` run
//! `RAFTKV_REGENERATE=1 cargo test --test repository unicode_tables`.
";

/// Characters that are invisible or blank, have no glyph, or change the order of their neighbours. Three blank
/// characters have no property that tells this: the braille pattern without dots, the placeholder for an object, and
/// the note without a head.
const HIDDEN: &str =
    r"[[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\x{2800}\x{FFFC}\x{1D159}]--[\ \p{Prepended_Concatenation_Mark}]]";

/// Emoji, and the letters and marks of scripts that use joiners or variation selectors. These are the scripts whose
/// letters join or form clusters, and the scripts of China, Japan and Korea.
const SPELLED_WITH_HIDDEN: &str = r"[
    \p{Extended_Pictographic}\p{Emoji_Modifier}\p{Regional_Indicator}\x{20E3}
    [[\p{L}\p{M}]&&[
        \p{scx=Arabic}\p{scx=Syriac}\p{scx=Mandaic}\p{scx=Nko}\p{scx=Mongolian}\p{scx=Adlam}\p{scx=Hanifi_Rohingya}
        \p{scx=Devanagari}\p{scx=Bengali}\p{scx=Gurmukhi}\p{scx=Gujarati}\p{scx=Oriya}\p{scx=Tamil}\p{scx=Telugu}
        \p{scx=Kannada}\p{scx=Malayalam}\p{scx=Sinhala}\p{scx=Khmer}\p{scx=Myanmar}\p{scx=Tibetan}
        \p{scx=Balinese}\p{scx=Javanese}\p{scx=Sundanese}
        \p{scx=Han}\p{scx=Hiragana}\p{scx=Katakana}\p{scx=Hangul}\p{scx=Bopomofo}
    ]--[\p{Default_Ignorable_Code_Point}\p{scx=Latin}\p{scx=Cyrillic}\p{scx=Greek}]]
]";

/// The source text of a table with all characters in `class`.
fn table(name: &str, class: &str) -> String {
    let hir = regex_syntax::ParserBuilder::new().ignore_whitespace(true).build().parse(class).unwrap();
    let HirKind::Class(Class::Unicode(set)) = hir.kind() else { panic!("{class} is no set") };
    let mut source = format!("\npub const {name}: &[(char, char)] = &[\n");
    let mut line = String::from("   ");
    for range in set.ranges() {
        let range = format!(" ('\\u{{{:x}}}', '\\u{{{:x}}}'),", u32::from(range.start()), u32::from(range.end()));
        if line.len() + range.len() > 120 {
            writeln!(source, "{line}").unwrap();
            line = String::from("   ");
        }
        line += &range;
    }
    source + &line + "\n];\n"
}

#[test]
fn the_checked_in_tables_match_the_data_of_unicode() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/core/api/encoding/quoting/unicode.rs");
    let made = HEADER.to_string() + &table("HIDDEN", HIDDEN) + &table("SPELLED_WITH_HIDDEN", SPELLED_WITH_HIDDEN);
    if std::env::var_os("RAFTKV_REGENERATE").is_some_and(|value| value == "1") {
        std::fs::write(&path, &made).unwrap();
    }
    let checked_in = std::fs::read_to_string(&path).unwrap();
    assert!(
        made == checked_in,
        "the data have changed; the head of src/core/api/encoding/quoting/unicode.rs says what to run"
    );
}
