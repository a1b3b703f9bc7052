//! Keeps the content of a script out of its messages, which often end up in logs. Pure.
//!
//! A file of passwords may be run by mistake, and a faulty line may hold a value. So a message names the line's number, and
//! shows stars in place of the line's words.

use raftkv_api::Error;
use raftkv_wire::LineReader;

/// A message quotes only words from the beginning of a line.
const WORDS_MAX: usize = 32;
/// A message keeps shorter words, such as `30s`.
const SECRET_BYTES_MIN: usize = 4;
/// A message keeps a word of capital letters up to this length, because the word is a keyword or a misspelled keyword.
const KEYWORD_BYTES_MAX: usize = 8;

/// Where a line stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineContext {
    Alone,
    InTransaction,
}

/// The message of the `error` of `line`, with stars for the words that it quotes.
///
/// The parser reads the line again with stars in place of one word. If that changes only the quotation in the message, the
/// stars stay. So the parser's own words and its advice remain.
pub fn masked_message(line: &[u8], context: LineContext, error: &Error) -> String {
    let (mut line, mut message) = (line.to_vec(), error.message.clone());
    let lengths: Vec<usize> = line.split(|byte| *byte == b' ').map(<[u8]>::len).collect();
    let spans = lengths.into_iter().scan(0, |start, length| {
        let span = *start..*start + length;
        *start = span.end + 1;
        Some(span)
    });
    for span in spans.filter(|span| !span.is_empty()).take(WORDS_MAX) {
        if !may_be_secret(&line[span.clone()]) {
            continue;
        }
        let mut masked = line.clone();
        mask(&mut masked[span]);
        if let Some(other) = message_of(&masked, context).filter(|other| differs_by_stars(other, &message)) {
            line = masked;
            message = other;
        }
    }
    if message != error.message {
        message += " (the stars hide a word that may be secret)";
    }
    message
}

fn may_be_secret(word: &[u8]) -> bool {
    let is_keyword = word.len() <= KEYWORD_BYTES_MAX && word.iter().all(u8::is_ascii_uppercase);
    word.len() >= SECRET_BYTES_MIN && !is_keyword
}

/// Quotes, escapes and unusual characters stay, because they may be the fault. The separators and a leading `@` stay, because the
/// parser would give another message without them.
fn mask(word: &mut [u8]) {
    let mut at = usize::from(word.starts_with(b"@"));
    while at < word.len() {
        at += match word[at..] {
            [b'\\', b'x', ..] => 4,
            [b'\\', ..] => 2,
            [byte, ..] if byte.is_ascii_graphic() && !b"\"=:,".contains(&byte) => {
                word[at] = b'*';
                1
            }
            _ => 1,
        };
    }
}

fn message_of(line: &[u8], context: LineContext) -> Option<String> {
    let mut reader = LineReader::default();
    if context == LineContext::InTransaction {
        reader.read(b"TXN").ok()?;
    }
    reader.read(line).err().or_else(|| reader.new_refusal().cloned()).map(|error| error.message)
}

fn differs_by_stars(masked: &str, message: &str) -> bool {
    masked.len() == message.len() && masked.bytes().zip(message.bytes()).all(|(new, old)| new == old || new == b'*')
}
