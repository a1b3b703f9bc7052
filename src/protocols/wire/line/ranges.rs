//! The arguments of commands on many keys: `LIST`, `SCAN`, `COUNT`, `WATCH`, and the delete of a prefix or range. Pure.

use std::mem::take;

use bytes::Bytes;
use raftkv_api as api;
use raftkv_api::views::ScanContentView;
use raftkv_api::{Error, KeyRange, Order, PagedScan, Scan, ScanContent, Watch};
use raftkv_base::Revision;

use super::commands::LineCommand;
use super::front::{KeySelector, Modifiers};
use super::words::{parsed, shown};
use raftkv_api::quoting::{Word, bad_arguments, take_word};

/// A prefix, and four keywords with an argument each.
const WORDS_MAX: usize = 9;

/// The keys of a listing, as a line or the command line names them. All bounds follow the order of the listing.
#[derive(Debug, Default)]
pub struct Selection {
    pub prefix: Bytes,
    pub from: Option<Bytes>,
    pub after: Option<Bytes>,
    pub before: Option<Bytes>,
    pub limit: Option<usize>,
    pub order: Order,
}

impl Selection {
    pub fn scan(&self, content: ScanContent) -> Scan {
        let Selection { prefix, from, after, before, limit, order } = self;
        let mut range = KeyRange::prefix(prefix);
        range = from.iter().fold(range, |range, key| range.starting_at(key, *order));
        range = after.iter().fold(range, |range, key| range.after(key, *order));
        range = before.iter().fold(range, |range, key| range.before(key, *order));
        Scan::new(range, *order, content, limit.unwrap_or(0) as u64)
    }

    /// Whether `Request::List` can express the selection. Nodes of all versions know that request.
    pub fn is_plain(&self, content: ScanContent, revision: Option<Revision>) -> bool {
        content == ScanContent::Keys
            && revision.is_none()
            && self.from.is_none()
            && self.before.is_none()
            && self.order == Order::Ascending
    }
}

pub(super) fn parse_listing(content: ScanContent, rest: &[u8], front: &mut Modifiers) -> Result<LineCommand, Error> {
    let (revision, read_by) = (front.at.take(), front.take_read_by());
    let order = if take(&mut front.is_reverse) { Order::Descending } else { Order::Ascending };
    let selection = Selection { order, ..parse_selection(verb_of(content), rest)? };
    if selection.is_plain(content, revision) {
        let Selection { prefix, after, limit, .. } = selection;
        return Ok(LineCommand::ListAll { prefix, after, limit, read_by });
    }
    Ok(LineCommand::Scan { scan: PagedScan { scan: selection.scan(content), revision }, read_by })
}

pub(super) fn verb_of(content: ScanContent) -> &'static str {
    match content.view() {
        ScanContentView::Keys => "LIST",
        ScanContentView::Pairs => "SCAN",
        ScanContentView::Count => "COUNT",
    }
}

fn parse_selection(verb: &str, mut rest: &[u8]) -> Result<Selection, Error> {
    let mut words = take_words(&mut rest)?.into_iter().peekable();
    // Keywords come in pairs with their arguments. So `LIST from` lists the keys that start with "from".
    let is_paired = words.len().is_multiple_of(2);
    let is_keyword =
        |word: &Word| word.is("LIMIT") || word.is("AFTER") || (is_paired && (word.is("FROM") || word.is("BEFORE")));
    let prefix = words.next_if(|word| !is_keyword(word)).map(|word| word.bytes).unwrap_or_default();
    let mut selection = Selection { prefix, ..Selection::default() };
    while let Some(word) = words.next() {
        let argument = words.next().map(|word| word.bytes);
        let bounds =
            [("AFTER", &mut selection.after), ("FROM", &mut selection.from), ("BEFORE", &mut selection.before)];
        let is_wrong = match bounds.into_iter().find(|(keyword, _)| word.is(keyword)) {
            Some((keyword, bound)) => bound.replace(parse_bound(keyword, argument)?).is_some(),
            None => !word.is("LIMIT") || selection.limit.replace(parse_limit(&argument.unwrap_or_default())?).is_some(),
        };
        if is_wrong {
            return Err(bad_arguments(format!(
                "{verb} takes one prefix and each keyword once, the prefix first: {verb} [prefix] [LIMIT n] [AFTER key] \
                 [FROM key] [BEFORE key]"
            )));
        }
    }
    api::check_length("prefix", &selection.prefix)?;
    Ok(selection)
}

fn parse_bound(keyword: &str, key: Option<Bytes>) -> Result<Bytes, Error> {
    let key = key.ok_or_else(|| bad_arguments(format!("{keyword} needs a key, which bounds the listing")))?;
    api::check_length(&format!("key after {keyword}"), &key).map(|()| key)
}

pub(super) fn parse_limit(word: &[u8]) -> Result<usize, Error> {
    parsed(word).filter(|number| *number > 0).ok_or_else(|| {
        let wrong = shown(word);
        bad_arguments(format!("LIMIT needs a number of keys, 1 or more, not {wrong}; write a prefix LIMIT in quotes"))
    })
}

/// Reads the arguments of `PREFIX DELETE` or `RANGE DELETE`.
pub(super) fn parse_extent(extent: KeySelector, mut rest: &[u8]) -> Result<KeyRange, Error> {
    match (extent, take_word(&mut rest)?, take_word(&mut rest)?, take_word(&mut rest)?) {
        (KeySelector::Prefix, Some(prefix), None, _) => prefix_to_delete(&prefix.bytes),
        (KeySelector::Range, Some(first), Some(end), None) => range_to_delete(&first.bytes, &end.bytes),
        (KeySelector::Key, ..) => Err(bad_arguments("DELETE alone deletes one key; leave KEY out")),
        (KeySelector::Prefix, ..) => {
            Err(bad_arguments("PREFIX DELETE takes one prefix; write spaces in double quotes"))
        }
        (KeySelector::Range, ..) => {
            Err(bad_arguments("RANGE DELETE takes the first key, and the key before which it ends"))
        }
    }
}

/// Reads the arguments of `WATCH`. Every node answers a watch itself, so `ANY` changes nothing.
pub(super) fn parse_watch(mut rest: &[u8], front: &mut Modifiers) -> Result<Watch, Error> {
    const FORMS: &str = "write WATCH [prefix] [FROM 12], KEY WATCH key [FROM 12] or RANGE WATCH first end [FROM 12]";
    front.take_read_by();
    let words = take_words(&mut rest)?;
    let (keys, from) = words.split_at(words.iter().position(|word| word.is("FROM")).unwrap_or(words.len()));
    let from = match from {
        [] => None,
        [_, revision] => Some(parse_revision(&revision.bytes)?),
        _ => {
            return Err(bad_arguments(format!("FROM and one revision end the line; {FORMS}; a key FROM needs quotes")));
        }
    };
    keys.iter().try_for_each(|key| api::check_length("key or prefix", &key.bytes))?;
    let range = match (front.extent.take().unwrap_or(KeySelector::Prefix), keys) {
        (KeySelector::Prefix, []) => KeyRange::default(),
        (KeySelector::Prefix, [prefix]) => KeyRange::prefix(&prefix.bytes),
        (KeySelector::Key, [key]) => api::check_key(&key.bytes).map(|()| KeyRange::key(&key.bytes))?,
        (KeySelector::Range, [first, end]) => range_between(&first.bytes, &end.bytes)?,
        _ => return Err(bad_arguments(format!("WATCH has the wrong number of words; {FORMS}"))),
    };
    Ok(Watch::new(range, from, take(&mut front.with_previous)))
}

fn parse_revision(word: &[u8]) -> Result<Revision, Error> {
    let wrong = || bad_arguments(format!("FROM needs a revision, which is a whole number, not {}", shown(word)));
    parsed(word).map(Revision).ok_or_else(wrong)
}

/// Takes one word more than any command has, so that the caller notices the excess.
fn take_words(rest: &mut &[u8]) -> Result<Vec<Word>, Error> {
    std::iter::from_fn(|| take_word(rest).transpose()).take(WORDS_MAX + 1).collect()
}

/// Refuses the empty prefix, which usually comes from an unset variable in a script.
pub fn prefix_to_delete(prefix: &[u8]) -> Result<KeyRange, Error> {
    if prefix.is_empty() {
        return Err(bad_arguments("the empty prefix would delete all keys; name a prefix, or a range"));
    }
    Ok(KeyRange::prefix(prefix))
}

/// Refuses an empty first key, for the same reason as [`prefix_to_delete`]. No key is empty, so the key `\x00` begins the same range.
pub fn range_to_delete(first: &[u8], end: &[u8]) -> Result<KeyRange, Error> {
    if first.is_empty() {
        return Err(bad_arguments(
            "the empty first key would delete all keys before the end of the range; name the first key, or the least possible \
             key in a line of raftkv client: RANGE DELETE \"\\x00\" end",
        ));
    }
    range_between(first, end)
}

/// Refuses swapped bounds, which would silently select nothing.
pub fn range_between(first: &[u8], end: &[u8]) -> Result<KeyRange, Error> {
    if end < first {
        let (first, end) = (shown(first), shown(end));
        return Err(bad_arguments(format!(
            "the range begins at {first} and ends before {end}; name the lesser key first"
        )));
    }
    Ok(KeyRange::between(first, end))
}
