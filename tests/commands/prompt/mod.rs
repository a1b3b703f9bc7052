//! `raftkv client`, on a terminal and with a script.

mod help;
mod mixed;
mod script;
mod terminal;
