//! `raftkv client`, on a terminal and with a script.

mod help;
mod script;
mod terminal;
