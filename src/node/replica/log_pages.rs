//! Fills the pages of continuous backups with entries that only the disk has. Runs on the background thread.

use raftkv_api::access::AccessChange;
use raftkv_api::protobuf::{decode_envelope, encode_envelope, version_of_envelope};
use raftkv_api::{Command, CommandKind, Envelope, Instruction, LogPage, Routine};
use raftkv_auth::Access;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::FETCH_BYTES_MAX;
use raftkv_base::{Entry, EntryKind, LogIndex, lowered};

/// A page that lacks the checksum of the entry `after`, and the later entries up to `hi`. All of them are committed.
#[derive(Debug)]
pub struct LogRead {
    pub page: Box<LogPage>,
    pub after: LogIndex,
    pub hi: LogIndex,
}

impl LogRead {
    /// A snapshot may have replaced the entries meanwhile, or they may be damaged. The client then asks another node.
    /// `read` returns the entries between two indexes, up to a size in bytes.
    pub fn run(self, read: impl Fn(LogIndex, LogIndex, usize) -> Option<Vec<Entry>>) -> Box<LogPage> {
        let LogRead { mut page, after, hi } = self;
        if after > LogIndex::ZERO {
            page.after_checksum = checksum_of_first(read(after, after, FETCH_BYTES_MAX).unwrap_or_default());
        }
        if after < hi {
            page.entries = read(after.next(), hi, lowered!(FETCH_BYTES_MAX)).unwrap_or_default();
            page.is_gone = page.entries.is_empty();
            blank_signing_keys(&mut page.entries);
        }
        page
    }
}

/// The checksum of the entry as a page has it.
pub fn checksum_of_first(mut entries: Vec<Entry>) -> Option<u32> {
    entries.truncate(1);
    blank_signing_keys(&mut entries);
    entries.first().map(|entry| crc32fast::hash(&entry.data))
}

/// Whoever has the signing key can act as any user, and the right to make backups must not give that.
pub fn blank_signing_keys(entries: &mut [Entry]) {
    let changes_access = |entry: &&mut Entry| {
        entry.kind == EntryKind::Commands && Envelope::changes_access(version_of_envelope(&entry.data))
    };
    for entry in entries.iter_mut().filter(changes_access).filter(|_| !mutant(Guard::SigningKeyBlank)) {
        let mut envelope = decode_envelope(entry.data.clone()).expect("the node has applied the entry");
        if envelope.commands.iter().any(sets_signing_key) {
            let blank = Routine::new(AccessChange::SetSigningKey(Access::blank_signing_key()).into());
            for command in envelope.commands.iter_mut().filter(|command| sets_signing_key(command)) {
                command.kind = CommandKind::Routine(blank.clone().into());
            }
            entry.data = encode_envelope(&envelope);
        }
    }
}

fn sets_signing_key(command: &Command) -> bool {
    let Some(Instruction::ChangeAccess(change)) = command.routine().map(Routine::root) else { return false };
    matches!(**change, AccessChange::SetSigningKey(_))
}
