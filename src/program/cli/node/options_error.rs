//! Why the options of a node can't work.

use raftkv_base::{NodeOption, OptionNames, Worded};
use raftkv_server::node::settings::error::SettingsError;

/// A sentence, and the options that have caused it. [`Sources::explain`](super::config::Sources::explain) adds where these are set.
#[derive(Debug, PartialEq, Eq)]
pub struct OptionsError {
    pub sentence: String,
    /// The long names in `raftkv node`, without their dashes.
    pub options: Vec<&'static str>,
}

impl OptionsError {
    pub fn new(options: &[&'static str], sentence: String) -> OptionsError {
        OptionsError { sentence, options: options.to_vec() }
    }

    pub fn from_sentence(option: NodeOption, sentence: String) -> OptionsError {
        OptionsError::new(&[option.long()], sentence)
    }

    pub fn from_settings(error: &SettingsError, names: OptionNames) -> OptionsError {
        let options = error.options().into_iter().map(NodeOption::long).collect();
        OptionsError { sentence: error.worded(names), options }
    }
}

/// The start as etcd names no sources.
impl From<OptionsError> for String {
    fn from(error: OptionsError) -> String {
        error.sentence
    }
}
