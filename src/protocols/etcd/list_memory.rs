//! A call's side of [`raftkv_interthread::open_lists`], which bounds the memory of large reads. A handler must [`park`]
//! its records before each wait, so that the node can free them. Runs on an event loop of the HTTP port.

use raftkv_api::{CapacityLimit, ErrorCode};
use raftkv_base::lowered;
use raftkv_interthread::open_lists::{ListPart, OpenList, SMALL_LIST_BYTES};

use crate::status::CallError;
use crate::step::{Context, WakeOn};

/// A large list that still grows counts as at least this much. So the share admits a few lists that can finish, instead
/// of the first slices of hundreds.
const GROWING_BYTES_MIN: usize = 512 * 1024;

#[derive(Default)]
pub(crate) struct ListMemory {
    /// `None`: the call has parked nothing.
    entry: Option<OpenList>,
    gathered_bytes: usize,
}

impl ListMemory {
    /// Follows each step of the handler. A stream thus counts as a new list with each message.
    #[inline]
    pub fn close_if_unused(&mut self) {
        self.entry.take_if(|entry| !entry.has_parked_parts());
    }

    /// A read begins, and the call holds no records of an earlier attempt.
    #[inline]
    pub fn restart(&self) {
        if let Some(entry) = &self.entry {
            entry.restart();
        }
    }

    /// The read needs a further slice. A list that has taken only short slices reserves nothing.
    pub fn reserve_growth(&mut self) {
        if self.gathered_bytes > 4 * lowered!(SMALL_LIST_BYTES) {
            self.gathered_bytes = self.gathered_bytes.max(GROWING_BYTES_MIN);
        }
    }

    pub fn is_small(&self) -> bool {
        self.entry.is_none() || self.gathered_bytes <= lowered!(SMALL_LIST_BYTES)
    }

    /// When a waiting list tries again. Hundreds of frequent attempts would leave the loop no time for the running lists.
    pub fn next_attempt(&self) -> WakeOn {
        if self.entry.as_ref().is_none_or(OpenList::is_near_front) { WakeOn::Pause } else { WakeOn::Sweep }
    }

    pub fn try_grow(&self) -> bool {
        self.entry.as_ref().is_none_or(OpenList::try_grow)
    }
}

/// Notes the memory that the call's read has gathered. Fails if that is too much for one list.
#[inline]
pub(crate) fn count_gathered(bytes: usize, cx: &mut Context<'_>) -> Result<(), CallError> {
    cx.call.list.gathered_bytes = bytes;
    // No list waits for its first bytes, so the port's budget must bound them.
    cx.call.gathered_bytes = bytes.min(SMALL_LIST_BYTES);
    if bytes > SMALL_LIST_BYTES && bytes >= cx.node.open_lists().list_bytes_max() {
        return Err(CallError::invalid("the answer has too many keys for one message; ask with a limit"));
    }
    Ok(())
}

/// A part of a list during a wait.
pub(crate) enum ParkedPart<T> {
    /// The part keeps too little memory to be worth the table's lock.
    Small(T),
    InTable,
}

/// Parts come back in reverse order.
pub(crate) fn park<T: ListPart>(part: T, cx: &mut Context<'_>) -> ParkedPart<T> {
    if part.kept_bytes_max() <= lowered!(SMALL_LIST_BYTES) {
        return ParkedPart::Small(part);
    }
    let list = &mut cx.call.list;
    list.entry.get_or_insert_with(|| cx.node.open_lists().open()).park(Box::new(part), list.gathered_bytes);
    ParkedPart::InTable
}

impl<T: ListPart> ParkedPart<T> {
    /// Fails if the node has ended the list.
    pub fn take(self, cx: &mut Context<'_>) -> Result<T, CallError> {
        match self {
            ParkedPart::Small(part) => Ok(part),
            ParkedPart::InTable => {
                let part = cx.call.list.entry.as_mut().and_then(OpenList::take);
                part.ok_or_else(|| lack_of_memory("the node needed the memory that this slow read held", cx))
            }
        }
    }
}

/// The error has the code UNAVAILABLE, after which etcd's clients repeat a read. They would not repeat it after `busy`.
pub(crate) fn lack_of_memory(why: &str, cx: &Context<'_>) -> CallError {
    cx.node.count_refusal(CapacityLimit::Buffers);
    CallError::from_code(ErrorCode::Timeout, format!("{why}; read again, at best in pages with a limit"))
}
