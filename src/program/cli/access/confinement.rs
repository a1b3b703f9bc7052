//! Checks a prefix that confines clients: a user's home, or the prefix of Redis's clients.

use raftkv_api::access::{AccessQuery, AccessReport};
use raftkv_client::Error;

use super::{another_answer, fail, misused, query, user, word_text};
use crate::Exit;
use crate::arguments::client::ServerArgs;

/// Refuses a new prefix without a separator at its end, because `shop` would also reach the keys below `shop2/`. The empty prefix
/// stands for no confinement. An error has been printed.
///
/// A prefix that the cluster uses already stays allowed, because its clients have keys there.
pub fn check(server: &ServerArgs, prefix: &[u8]) -> Result<(), Exit> {
    let ends_with_separator = prefix.last().is_none_or(|last| last.is_ascii() && !last.is_ascii_alphanumeric());
    if ends_with_separator || is_in_use(server, prefix).map_err(|error| fail(server, &error))? {
        return Ok(());
    }
    Err(misused(&format!(
        "{} would also reach the keys below {}; end it with a separator, as in {}",
        word_text(prefix),
        word_text(&[prefix, b"2/"].concat()),
        word_text(&[prefix, b"/"].concat())
    )))
}

fn is_in_use(server: &ServerArgs, prefix: &[u8]) -> Result<bool, Error> {
    let AccessReport::RedisPrefix(of_redis) = query(server, AccessQuery::RedisPrefix)? else {
        return Err(another_answer());
    };
    Ok(of_redis == prefix || user::users(server, AccessQuery::Users)?.iter().any(|user| user.home == prefix))
}
