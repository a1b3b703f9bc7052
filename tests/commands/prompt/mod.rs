//! `raftkv client`, on a terminal and with a script.

mod help;
mod misread_lines;
mod mixed;
mod script;
mod terminal;
