//! Decides whether a message or a plan shows stored values. A value may be a secret, and a pipe often leads to a log.
//!
//! The rule covers only values that the user has not asked for. Commands such as `get`, `diff` and `export` always print theirs.

use clap::Args;

use super::readable::Style;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Values {
    Shown,
    /// The text shows neither a value nor its length.
    Hidden,
}

impl Values {
    /// For a message on standard error.
    pub fn in_messages() -> Values {
        Values::for_reader(Style::for_stderr())
    }

    fn for_reader(reader: Style) -> Values {
        match reader {
            Style::Terminal => Values::Shown,
            Style::Pipe => Values::Hidden,
        }
    }
}

#[derive(Args, Clone, Copy, Debug)]
pub struct ValuesArgs {
    /// Show the values in the plan, even if the output goes to a pipe or a file [default: only on a terminal]
    #[arg(long)]
    show_values: bool,

    /// Show no values in the plan, even on a terminal
    #[arg(long, conflicts_with = "show_values")]
    hide_values: bool,
}

impl ValuesArgs {
    pub fn is_given(self) -> bool {
        self.show_values || self.hide_values
    }

    /// For a plan on standard output.
    pub fn in_plan(self) -> Values {
        if self.show_values {
            Values::Shown
        } else if self.hide_values {
            Values::Hidden
        } else {
            Values::for_reader(Style::for_stdout())
        }
    }
}
