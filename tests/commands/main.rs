//! The command line, as people and scripts use it.

#[path = "../common/mod.rs"]
mod common;
mod data;
mod health;
mod latency;
mod manual;
mod misread_arguments;
mod next_step;
mod output;
mod past;
mod placeholders;
mod prompt;
mod quick_reference;
mod secrets;
mod slow;
mod status;
mod support;
mod tips;
mod tour;
mod transcripts;
mod typed_input;
mod usage;
mod users;
