//! Reads how far the files of a backup chain reach, without building a state.

use super::base::OpenBase;
use super::catalog::{BackupPart, without_base};
use super::changes::{ChangesError, ChangesReader};
use crate::encryption::Keyring;
use crate::error::ReadError;

/// Checks that the last base of `chain` is intact, and that the changes lead from it to the last file.
pub fn check_since_last_base(chain: &[BackupPart], keyring: &mut Keyring) -> Result<(), ReadError> {
    let base = chain.iter().rfind(|part| part.is_base()).ok_or_else(|| without_base(chain))?;
    OpenBase::open(base, keyring)?.check()?;
    let mut reached = base.index;
    let mut files = chain.iter().filter(|part| !part.is_base() && part.index >= base.index).peekable();
    while let Some(part) = files.next() {
        if part.index > reached {
            return Err(
                ChangesError::EntriesMissing { name: part.name(), first: reached.next(), last: part.index }.into()
            );
        }
        if files.peek().is_some()
            && let Ok(mut reader) = ChangesReader::open(&part.path, keyring)
        {
            while let Ok(Some(_)) = reader.next() {
                reached = reached.max(reader.last.index);
            }
        }
    }
    Ok(())
}

/// The date of the last base or checkpoint of `chain`, in ms since 1970.
pub fn last_date_ms(chain: &[BackupPart], keyring: &mut Keyring) -> Option<u64> {
    chain.iter().rev().find_map(|part| {
        if part.is_base() {
            return OpenBase::open(part, keyring).ok().map(|base| base.image.head().taken_ms);
        }
        let mut reader = ChangesReader::open(&part.path, keyring).ok()?;
        let pages = std::iter::from_fn(|| reader.next().ok().flatten());
        pages.filter(|page| page.checkpoint.is_some()).map(|page| page.date_ms).max()
    })
}
