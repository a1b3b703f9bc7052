//! Expiry, watches, locks and elections on real nodes, through each interface.

mod expiry;
mod future_watches;
mod keep_alives;
mod large_deletes;
mod lasting_commands;
mod lock_command;
mod locks;
mod recipes;
mod register_command;
mod remaining_time;
mod servers;
mod service_examples;
mod supervision;
mod watch_batches;
mod watch_sets;
mod watches;
