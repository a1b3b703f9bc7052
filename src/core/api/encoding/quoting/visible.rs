//! Which characters a reader sees. The others are shown as `\xHH`, so that different texts never look the same.
//!
//! A reader does not see a character that is invisible, looks like a space, changes the order of its neighbours, or has
//! no glyph yet. A combining mark needs a letter to stand on: at the start of a text it would change a quote.
//!
//! | text | example | a key | a value |
//! |---|---|---|---|
//! | letters, signs, simple emoji | `é`, `日本`, `👍` | as it is | as it is |
//! | an invisible character that the spelling of its neighbour needs | `⚠️`, `👩‍💻`, Persian, Hindi | `\xHH` | as it is |
//! | a letter in two parts that also exists in one | `e` and an accent | `\xHH` | as it is |
//! | all other invisible characters | a zero-width space | `\xHH` | `\xHH` |
//!
//! This does not tell letters of different alphabets apart that look alike, such as the Latin and the Cyrillic `a`.

use unicode_normalization::char::{canonical_combining_class, is_combining_mark};
use unicode_normalization::{IsNormalized, is_nfc, is_nfc_quick};

use super::unicode::{HIDDEN, SPELLED_WITH_HIDDEN};

/// How a reader uses a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The reader compares it with others, such as a key.
    Name,
    /// The reader reads it, such as a value.
    Prose,
}

/// Whether `text` is UTF-8, and a reader sees all its characters.
#[inline]
pub fn is_seen_whole(text: &[u8], purpose: Purpose) -> bool {
    is_printable_ascii(text) || is_seen_unicode(text, purpose)
}

/// A function of its own, so that ASCII does not pay for its stack frame.
#[inline(never)]
fn is_seen_unicode(text: &[u8], purpose: Purpose) -> bool {
    let is_seen = |text: &str| characters(text, purpose).all(|(_, seen)| seen);
    !text.is_ascii() && str::from_utf8(text).is_ok_and(is_seen)
}

/// Whether `text` has only spaces and visible ASCII characters, as most keys and values do.
pub fn is_printable_ascii(text: &[u8]) -> bool {
    is_ascii_from::<b' '>(text)
}

/// Like [`is_printable_ascii`], without spaces.
pub fn is_graphic_ascii(text: &[u8]) -> bool {
    is_ascii_from::<b'!'>(text)
}

/// Whether each byte is between `LOWEST` and `~`. Checks eight bytes at once, and lets the last eight overlap the others.
///
/// A caller that is optimised for size would make the loop five times slower, so the function is not inlined.
#[inline(never)]
fn is_ascii_from<const LOWEST: u8>(text: &[u8]) -> bool {
    const EACH_BYTE: u64 = u64::from_ne_bytes([1; 8]);
    // A byte outside the range sets its highest bit in the sum or in the difference. Only such a byte carries into its neighbour.
    let outside = |bytes: &[u8; 8]| {
        let bytes = u64::from_ne_bytes(*bytes);
        bytes.wrapping_add(EACH_BYTE) | bytes.wrapping_sub(EACH_BYTE * u64::from(LOWEST))
    };
    let Some(last) = text.last_chunk() else { return text.iter().all(|byte| (LOWEST..=b'~').contains(byte)) };
    text.as_chunks().0.iter().fold(outside(last), |bits, bytes| bits | outside(bytes)) & (EACH_BYTE << 7) == 0
}

/// Returns each character of `text`, and whether a reader sees it.
pub fn characters(text: &str, purpose: Purpose) -> impl Iterator<Item = (char, bool)> {
    let composed = purpose == Purpose::Prose || text.is_ascii() || is_nfc(text);
    // The character before, if a combining mark can stand on it.
    let mut base = None;
    text.char_indices().map(move |(at, character)| {
        if character.is_ascii() {
            base = (character.is_ascii_graphic() && !['"', '\\'].contains(&character)).then_some(character);
            return (character, !character.is_ascii_control());
        }
        let after = || text[at + character.len_utf8()..].chars().next();
        let seen = match within(character, HIDDEN) {
            true => purpose == Purpose::Prose && belongs(character, base, after()),
            false => (base.is_some() || !is_combining_mark(character)) && (composed || is_always_composed(character)),
        };
        base = seen.then_some(character);
        (character, seen)
    })
}

/// Whether the spelling of a neighbour needs this hidden character.
fn belongs(hidden: char, before: Option<char>, after: Option<char>) -> bool {
    const KEYCAP: char = '\u{20e3}';
    let needs_it = |neighbour: Option<char>| neighbour.is_some_and(|character| within(character, SPELLED_WITH_HIDDEN));
    match hidden {
        // A variation selector changes the form of the character before it, as in most emoji.
        '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}' => needs_it(before) || after == Some(KEYCAP),
        // The joiners, and the space with the width of a Chinese character.
        '\u{200c}' | '\u{200d}' | '\u{3000}' => {
            before.is_some() && after.is_some() && (needs_it(before) || needs_it(after))
        }
        // An emoji of a later version of Unicode.
        _ => within(hidden, SPELLED_WITH_HIDDEN),
    }
}

/// Whether no text can hold this character in another form that looks the same (Unicode Standard Annex #15).
fn is_always_composed(character: char) -> bool {
    canonical_combining_class(character) == 0 && is_nfc_quick(std::iter::once(character)) == IsNormalized::Yes
}

fn within(character: char, ranges: &[(char, char)]) -> bool {
    let behind = ranges.partition_point(|(_, last)| *last < character);
    ranges.get(behind).is_some_and(|(first, _)| *first <= character)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replaces each character that a reader does not see with `<HEX>`.
    fn seen(text: &str, purpose: Purpose) -> String {
        let show = |(character, seen)| match seen {
            true => String::from(character),
            false => format!("<{:x}>", u32::from(character)),
        };
        characters(text, purpose).map(show).collect()
    }

    #[test]
    fn the_checks_for_ascii_find_each_other_byte_at_each_position() {
        for (length, filler) in (1..=25).flat_map(|length| [(length, b'!'), (length, b'~')]) {
            for (at, byte) in (0..length).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
                let mut text = vec![filler; length];
                text[at] = byte;
                assert_eq!(is_graphic_ascii(&text), byte.is_ascii_graphic(), "{text:?}");
                assert_eq!(is_printable_ascii(&text), byte.is_ascii_graphic() || byte == b' ', "{text:?}");
            }
        }
    }

    #[test]
    fn readable_text_stays_as_it_is() {
        for text in [
            "naïve",
            "日本語",
            "한국어",
            "Ελλάδα",
            "привет",
            "שלום",
            "مرحبا",
            "नमस्ते",
            "ไทย",
            "தமிழ்",
            "Việt",
            "👍",
            "🇩🇪",
            "👍🏽",
            "€",
            "«a»",
            "…",
            "x\u{301}",
            "۝",
            "a\"b",
            "🎉 done",
        ] {
            assert_eq!(seen(text, Purpose::Name), text);
            assert_eq!(seen(text, Purpose::Prose), text);
        }
    }

    #[test]
    fn an_invisible_character_is_hidden() {
        let hidden = [
            "200b", "200c", "200d", "2060", "feff", "ad", "34f", "61c", "200e", "200f", "202a", "202e", "2066", "2069",
            "a0", "2003", "202f", "3000", "1680", "2028", "2029", "85", "9b", "7f", "1b", "fe0f", "fe00", "e0100",
            "180b", "e0041", "115f", "1160", "3164", "ffa0", "2800", "17b4", "e000", "f8ff", "378", "fffe", "10ffff",
            "fff9",
        ];
        for code in hidden {
            let character = char::from_u32(u32::from_str_radix(code, 16).unwrap()).unwrap();
            for text in [format!("a{character}b"), format!("a{character}"), format!("{character}b")] {
                let expected = text.replace(character, &format!("<{code}>"));
                assert_eq!(seen(&text, Purpose::Name), expected);
                assert_eq!(seen(&text, Purpose::Prose), expected);
            }
        }
    }

    #[test]
    fn a_value_keeps_the_hidden_characters_that_its_spelling_needs() {
        for (text, name) in [
            ("⚠\u{fe0f} disk", "⚠<fe0f> disk"),
            ("1\u{fe0f}\u{20e3}", "1<fe0f><20e3>"),
            ("👩\u{200d}💻", "👩<200d>💻"),
            ("👩\u{200d}❤\u{fe0f}\u{200d}👩", "👩<200d>❤<fe0f><200d>👩"),
            ("می\u{200c}خواهم", "می<200c>خواهم"),
            ("क्\u{200d}ष", "क्<200d>ष"),
            ("東京\u{3000}駅", "東京<3000>駅"),
        ] {
            assert_eq!(seen(text, Purpose::Prose), text);
            assert_eq!(seen(text, Purpose::Name), name);
        }
        assert_eq!(seen("⚠\u{fe0f}\u{fe0f}", Purpose::Prose), "⚠\u{fe0f}<fe0f>");
        assert_eq!(seen("می\u{200c}", Purpose::Prose), "می<200c>");
    }

    #[test]
    fn a_mark_stands_on_a_character_that_is_seen() {
        for (text, expected) in [
            ("\u{301}a", "<301>a"),
            ("a\"\u{301}", "a\"<301>"),
            ("a\\\u{301}", "a\\<301>"),
            ("a \u{301}", "a <301>"),
            ("\u{200b}\u{301}\u{302}", "<200b><301><302>"),
        ] {
            assert_eq!(seen(text, Purpose::Name), expected);
            assert_eq!(seen(text, Purpose::Prose), expected);
        }
    }

    /// macOS writes file names in this form. A keyboard writes the other form.
    #[test]
    fn a_key_shows_a_letter_that_was_taken_apart() {
        for (text, expected) in [
            ("cafe\u{301}", "cafe<301>"),
            ("\u{1112}\u{1161}\u{11ab}", "\u{1112}<1161><11ab>"),
            ("\u{212b}", "<212b>"),
            ("\u{37e}", "<37e>"),
        ] {
            assert_eq!(seen(text, Purpose::Name), expected);
            assert_eq!(seen(text, Purpose::Prose), text);
        }
        assert_eq!(seen("café", Purpose::Name), "café");
    }
}
