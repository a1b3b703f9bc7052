//! Counts the memory that writes need, before they are applied. Pure.

use std::collections::{BTreeMap, VecDeque};

use raftkv_api::decimal::Decimal;
use raftkv_api::views::OperationView;
use raftkv_api::{Command, Expiry, Instruction, Operation, Routine, Transaction};
use raftkv_base::LogIndex;
use raftkv_base::limits::{EXPIRY_OVERHEAD_BYTES, NUMBER_BYTES_MAX, VALUE_BYTES_MAX};
use raftkv_kv::{View, record_bytes};

/// The history's own memory for one write of a key, rounded up.
const VERSION_OVERHEAD_BYTES: u64 = 128;

/// The most by which the entries that are not applied yet may enlarge the data.
#[derive(Debug, Default)]
pub struct Reserved {
    /// Each amount, with the last entry that it belongs to. These entries ascend.
    /// No amount is zero. A truncation of the log lowers the entries, so they stay within the log.
    amounts: VecDeque<(LogIndex, u64)>,
    /// The sum of `amounts`.
    pub bytes: u64,
}

impl Reserved {
    pub fn add(&mut self, last: LogIndex, bytes: u64) {
        if bytes > 0 {
            self.amounts.push_back((last, bytes));
            self.bytes += bytes;
        }
    }

    /// The log has lost its entries from `from` on. An amount may also belong to earlier entries, so it stays until those are applied.
    pub fn on_truncated(&mut self, from: LogIndex) {
        for (last, _) in &mut self.amounts {
            *last = from.prev().min(*last);
        }
    }

    pub fn has_applied(&self, applied: LogIndex) -> bool {
        self.amounts.front().is_some_and(|(last, _)| *last <= applied)
    }

    pub fn release(&mut self, applied: LogIndex) {
        while let Some((_, bytes)) = self.amounts.pop_front_if(|(last, _)| *last <= applied) {
            self.bytes -= bytes;
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, purpose: &str) {
        let sum: u64 = self.amounts.iter().map(|(_, bytes)| bytes).sum();
        assert_eq!(self.bytes, sum, "the bytes reserved for {purpose} differ from the sum of the reservations");
        let entries = self.amounts.iter().map(|(last, _)| last);
        assert!(entries.is_sorted(), "the reservations for {purpose} do not ascend: {:?}", self.amounts);
        assert!(
            self.amounts.iter().all(|(_, bytes)| *bytes > 0),
            "a reservation for {purpose} is empty: {:?}",
            self.amounts
        );
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_in_log(&self, turn: &crate::context::TurnContext, purpose: &str) {
        if let Some((entry, bytes)) = self.amounts.back() {
            let last = turn.cluster.raft().view().last;
            assert!(
                *entry <= last,
                "entry {entry} reserves {bytes} bytes for {purpose}, but the log ends with entry {last}"
            );
        }
    }

    /// The reservations of applied entries may stay, because each use releases them first. A node without a leader may have a stale log.
    #[cfg(any(test, feature = "mutants"))]
    pub fn check_idle(&self, turn: &crate::context::TurnContext, purpose: &str) {
        if let Some((entry, bytes)) = self.amounts.back().filter(|_| turn.cluster.has_leader()) {
            let commit = turn.cluster.raft().commit_index();
            assert!(
                *entry <= commit,
                "an idle node reserves {bytes} bytes for {purpose} until entry {entry}, after the commit index {commit}"
            );
        }
    }
}

/// The space for the writes of one turn.
#[derive(Debug)]
pub struct Headroom {
    pub limit: u64,
    pub data: u64,
    pub reserved: u64,
}

/// The change of the data's size by one request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DataGrowth {
    net: i64,
    /// The growth without the memory that the request frees. An earlier request that is not applied yet may free the
    /// same memory, so the reservations use this figure.
    gross: u64,
}

impl DataGrowth {
    /// The space that the request needs. `None`: it adds no data.
    pub fn added_bytes(&self) -> Option<u64> {
        (self.net > 0).then_some(self.net.cast_unsigned())
    }

    /// `stored` is the state before the commands.
    pub fn new(commands: &[Command], stored: View) -> DataGrowth {
        let mut sizes: BTreeMap<&[u8], u64> = BTreeMap::new();
        let gross = of_routines(commands.iter(), stored);
        let mut growth = DataGrowth { net: gross as i64, gross };
        let stored_bytes =
            |key: &[u8]| stored.get(key).map_or(0, |record| record_bytes(key.len(), record.value().len()));
        // The conditions are not decided yet. So all puts of a transaction count, and none of its deletes.
        for (key, value_bytes) in commands.iter().filter_map(Command::transaction).flat_map(Transaction::puts) {
            // A full store must still let a service refresh its key.
            let lifetime_bytes = stored.key_time_left(key, 0).map_or(0, |_| key.len() + EXPIRY_OVERHEAD_BYTES);
            let more =
                record_bytes(key.len(), value_bytes.saturating_sub(lifetime_bytes)).saturating_sub(stored_bytes(key));
            growth.gross += more;
            growth.net += more as i64;
        }
        for operation in commands.iter().flat_map(|command| &command.operations) {
            let (key, size) = (operation.key(), size_after(operation));
            let before = sizes.insert(key, size).unwrap_or_else(|| stored_bytes(key));
            growth.gross += size.saturating_sub(before);
            growth.net += size as i64 - before as i64;
        }
        growth
    }
}

impl Headroom {
    pub fn has(&self, bytes: u64) -> bool {
        self.data.saturating_add(self.reserved).saturating_add(bytes) <= self.limit
    }

    /// Reserves memory for a request. Returns false if there is not enough.
    pub fn take(&mut self, growth: &DataGrowth) -> bool {
        let after = self.data.saturating_add(self.reserved).saturating_add_signed(growth.net);
        let adds_nothing = growth.gross == 0 || (growth.net <= 0 && self.reserved == 0);
        let fits = adds_nothing || after <= self.limit;
        if fits {
            self.reserved += growth.gross;
        }
        fits
    }

    /// Like [`Headroom::take`], for a request that may pass if `admits` the excess over the limit.
    pub fn take_beyond_limit(&mut self, growth: &DataGrowth, admits: impl FnOnce(u64) -> bool) -> bool {
        let is_admitted = admits((self.data + self.reserved + growth.gross).saturating_sub(self.limit));
        if is_admitted {
            self.reserved += growth.gross;
        }
        is_admitted
    }
}

/// The most memory that `commands` may need, even if they replace nothing.
pub fn bytes_max<'a>(commands: impl Iterator<Item = &'a Command> + Clone, stored: View) -> u64 {
    let puts = commands.clone().flat_map(Command::puts).map(|(key, value_bytes)| record_bytes(key.len(), value_bytes));
    puts.sum::<u64>() + of_routines(commands, stored)
}

/// The growth of the data and the history together. All branches count, and no delete does.
pub fn bytes_with_history(commands: &[Command], stored: View) -> u64 {
    let puts = commands.iter().flat_map(Command::puts).map(|(key, value_bytes)| record_bytes(key.len(), value_bytes));
    let instructions = commands.iter().filter_map(Command::routine).flat_map(Routine::instructions);
    let versions = puts.chain(instructions.filter_map(|instruction| version_bytes(instruction, stored)));
    versions.map(|bytes| bytes + VERSION_OVERHEAD_BYTES).sum()
}

/// The size of the version that the instruction writes.
pub(super) fn version_bytes(instruction: &Instruction, stored: View) -> Option<u64> {
    use Instruction::*;
    let length = |key: &[u8]| stored.get(key).map_or(0, |record| record.value().len());
    match instruction {
        Put { key, value, .. } => Some(record_bytes(key.len(), value.len())),
        Copy { from, to } | Move { from, to } => Some(record_bytes(to.len(), length(from))),
        Retime { key, .. } | Add { key, .. } | AddDecimal { key, .. } | Splice { key, .. } => {
            Some(record_bytes(key.len(), length(key)) + of_instruction(instruction, stored))
        }
        _ => None,
    }
}

/// The growth by the routines among `commands`. All branches count, and no delete does.
fn of_routines<'a>(commands: impl Iterator<Item = &'a Command>, stored: View) -> u64 {
    commands
        .filter_map(Command::routine)
        .flat_map(Routine::instructions)
        .map(|instruction| of_instruction(instruction, stored))
        .sum()
}

fn of_instruction(instruction: &Instruction, stored: View) -> u64 {
    let length = |key: &[u8]| stored.get(key).map_or(0, |record| record.value().len());
    let expires = |key: &[u8]| stored.key_time_left(key, 0).is_some();
    let size = |key: &[u8], length, expires: bool| {
        record_bytes(key.len(), length) + u64::from(expires) * (key.len() + EXPIRY_OVERHEAD_BYTES) as u64
    };
    let stored_size = |key: &[u8]| stored.get(key).map_or(0, |_| size(key, length(key), expires(key)));
    let written = |key: &[u8], length, expiry| {
        size(key, length, if expiry == Expiry::Kept { expires(key) } else { expiry != Expiry::Never })
            .saturating_sub(stored_size(key))
    };
    match instruction {
        Instruction::Put { key, value, expiry } => written(key, value.len(), *expiry),
        Instruction::Retime { key, expiry } => written(key, length(key), *expiry),
        Instruction::Add { key, .. } => written(key, NUMBER_BYTES_MAX, Expiry::Kept),
        Instruction::AddDecimal { key, .. } => written(key, Decimal::TEXT_BYTES_MAX, Expiry::Kept),
        Instruction::Splice { key, offset: Some(offset), bytes } => {
            written(key, (*offset).min(VALUE_BYTES_MAX as u64) as usize + bytes.len(), Expiry::Kept)
        }
        // Unapplied writes may enlarge the value, or put the moved key again, so these three estimates can be too low. A store
        // above its limit refuses them, because each counts as growth. `copies` bounds the excess.
        Instruction::Splice { key, bytes, .. } => {
            written(key, length(key) + bytes.len(), Expiry::Kept).max(bytes.len() as u64)
        }
        Instruction::Copy { from, to } => size(to, length(from), expires(from)),
        Instruction::Move { from, to } => {
            size(to, length(from), expires(from)).saturating_sub(stored_size(from)).max(1)
        }
        _ => 0,
    }
}

/// The memory of the operation's key after the operation.
fn size_after(operation: &Operation) -> u64 {
    match operation.view() {
        OperationView::Put { key, value } => record_bytes(key.len(), value.len()),
        OperationView::Delete { .. } => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftkv_api::{Action, CommandKind, Lifetime};
    use raftkv_base::limits::EXPIRY_LEVEL;
    use raftkv_kv::Store;

    use super::*;

    #[test]
    fn a_truncation_keeps_a_reservation_until_the_remaining_entries_are_applied() {
        let mut reserved = Reserved::default();
        reserved.add(LogIndex(3), 1);
        reserved.add(LogIndex(9), 10);
        reserved.on_truncated(LogIndex(6));
        reserved.release(LogIndex(4));
        assert_eq!(reserved.bytes, 10, "entry 5 may belong to the second reservation");
        reserved.release(LogIndex(5));
        assert_eq!(reserved.bytes, 0);
    }

    #[test]
    fn the_refresh_of_a_lifetime_needs_no_space() {
        let put = Action::put_expiring("k", "v", Lifetime::Ttl(Duration::from_secs(9)));
        let commands = [CommandKind::Transaction(Transaction::new().then(put).into()).into()];
        let mut store = Store::new();
        store.on_level(EXPIRY_LEVEL);
        store.apply(&commands[0]);
        assert_eq!(DataGrowth::new(&commands, store.view()).gross, 0);
    }
}
