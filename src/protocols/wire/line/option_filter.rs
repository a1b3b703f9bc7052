//! Lets the ordinary lines of a script or an export skip the search for a misplaced option. Pure.
//!
//! Each option has a word that begins with a dash, or that begins a phrase of `misplaced`. The search looks for such words at all
//! positions of a block at once. It has no branch within a block, so the compiler uses vector instructions. A search word by word
//! would mispredict a branch at each word, and double the time of an export.

/// The search compares this many bytes of a word.
const WORD_BYTES: usize = 5;
const BLOCK_POSITIONS: usize = 16;
const BLOCK_BYTES: usize = BLOCK_POSITIONS + WORD_BYTES;
/// The beginnings of the words that follow `IF` in a phrase. A test of `misplaced` compares all letters in this file with the phrases.
const CONDITIONS: [[u8; 2]; 9] = [*b"ab", *b"no", *b"ex", *b"va", *b"nu", *b"by", *b"re", *b"ve", *b"cr"];
/// The first byte in UTF-8 of each dash other than the hyphen.
const DASH_START: u8 = 0xe2;

/// Whether a word of `text` may begin an option. The word at the very start does not count.
pub(super) fn may_have_option(text: &[u8]) -> bool {
    // The first search takes less than half the time of the second one.
    any_window(text, Window::has_first_letters) && any_window(text, Window::may_begin_option)
}

/// Whether `is_match` holds at any position. Spaces follow the end of `text`.
fn any_window(text: &[u8], is_match: impl Fn(Window) -> bool + Copy) -> bool {
    let (mut rest, mut found) = (text, false);
    while let Some(block) = rest.first_chunk() {
        found |= any_window_in_block(block, is_match);
        rest = &rest[BLOCK_POSITIONS..];
    }
    let mut padded = [b' '; BLOCK_POSITIONS + BLOCK_BYTES];
    padded[..rest.len()].copy_from_slice(rest);
    for start in (0..rest.len()).step_by(BLOCK_POSITIONS) {
        found |= any_window_in_block(padded[start..].first_chunk().expect("the padding completes the block"), is_match);
    }
    found
}

/// The compiler vectorizes this loop only as a function of its own.
#[inline(never)]
fn any_window_in_block(block: &[u8; BLOCK_BYTES], is_match: impl Fn(Window) -> bool) -> bool {
    let mut found = 0;
    for at in 0..BLOCK_POSITIONS {
        let word = [block[at + 1], block[at + 2], block[at + 3], block[at + 4], block[at + 5]];
        found |= u8::from(is_match(Window { before: block[at], word }));
    }
    found != 0
}

/// The bytes around one position. The methods use `&` and `|`, because `&&` and `||` would branch.
#[derive(Clone, Copy)]
struct Window {
    before: u8,
    word: [u8; WORD_BYTES],
}

impl Window {
    /// Ignores the case.
    #[inline(always)]
    fn has_letters_at<const N: usize>(self, at: usize, letters: &[u8; N]) -> bool {
        (0..N).fold(true, |all, offset| all & (self.word[at + offset] | 0x20 == letters[offset]))
    }

    /// An option may also follow a quoted value without a space.
    #[inline(always)]
    fn begins_word(self) -> bool {
        is_gap(self.before) | (self.before == b'"')
    }

    #[inline(always)]
    fn has_dash(self) -> bool {
        (self.word[0] == b'-') | (self.word[0] == DASH_START)
    }

    #[inline(always)]
    fn has_first_letters(self) -> bool {
        let of_phrase = self.has_letters_at(1, b"x")
            | self.has_letters_at(0, b"if")
            | self.has_letters_at(0, b"tt")
            | self.has_letters_at(0, b"lea")
            | self.has_letters_at(0, b"kee");
        self.begins_word() & (self.has_dash() | of_phrase)
    }

    #[inline(always)]
    fn may_begin_option(self) -> bool {
        let of_shell = self.has_dash() & (self.word[1] != b' ');
        // NX, XX, EX, PX, EXAT, PXAT, EXPIRE and EXPIRY.
        let of_redis = self.has_letters_at(1, b"x")
            & (is_gap(self.word[2]) | self.has_letters_at(2, b"at") | self.has_letters_at(2, b"pi"));
        let is_lifetime =
            self.has_letters_at(0, b"tt") | self.has_letters_at(0, b"lease") | self.has_letters_at(0, b"keept");
        let names_condition = CONDITIONS.iter().fold(false, |any, letters| any | self.has_letters_at(3, letters));
        let is_condition =
            self.has_letters_at(0, b"if") & (self.has_letters_at(2, b"e") | is_gap(self.word[3]) | names_condition);
        self.begins_word() & (of_shell | of_redis | is_lifetime | is_condition)
    }
}

/// Besides white space, these bytes may separate words: `=`, `;`, and the bytes of a space in Unicode.
#[inline(always)]
fn is_gap(byte: u8) -> bool {
    // As a signed byte, each byte above 127 is below the space.
    (byte.cast_signed() <= b' '.cast_signed()) | (byte == b'=') | (byte == b';')
}
