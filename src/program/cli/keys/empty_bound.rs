//! Warns about the delete of a range whose first key is empty, as an unset variable of a shell leaves it. Released scripts may rely
//! on that range, so the delete still runs.

use raftkv_api::{Action, Request};

use crate::output::print_error;

pub fn warn(request: &Request) {
    if deletes_from_first_key(request) {
        print_error(
            "warning: the first key of the range is empty, so the delete takes all keys before the end of the range; \
             is a variable unset?",
        );
    }
}

fn deletes_from_first_key(request: &Request) -> bool {
    let Request::Transaction(transaction) = request.unnumbered() else { return false };
    let mut actions = transaction.then.iter().chain(&transaction.otherwise);
    actions.any(|action| matches!(action, Action::DeleteRange(range) if range.start.is_empty()))
}
