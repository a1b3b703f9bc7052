//! The interface to the language of scripts. The crate `raftkv-lua` implements it, and the program passes it to the node.

use bytes::Bytes;

use crate::resp::value::RespValue;

/// One `EVAL`.
#[derive(Clone, Copy, Debug)]
pub struct Script<'a> {
    /// A first line with `#!` is left empty.
    pub source: &'a Bytes,
    pub keys: &'a [Bytes],
    pub arguments: &'a [Bytes],
}

/// A script has passed a limit, so none of its commands may take effect. No script can catch this.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Abort(pub String);

/// Runs one command of a script, which has at least one word. The error of a command is a [`RespValue::Error`].
pub type CommandRunner<'a> = dyn FnMut(&[Bytes]) -> Result<RespValue, Abort> + 'a;

/// An interpreter lives on one thread, and runs one script at a time. No script can see anything of an earlier one.
pub trait Interpreter {
    /// The error is Redis's answer to a wrong script.
    fn compile(&mut self, source: &Bytes) -> Result<(), RespValue>;

    /// Returns the script's answer. That may be a [`RespValue::Error`], after which its earlier commands still count.
    fn run(&mut self, script: Script<'_>, run_command: &mut CommandRunner<'_>) -> Result<RespValue, Abort>;
}

/// The name of a script, in lower case.
pub fn sha1_hex(bytes: &[u8]) -> String {
    sha1_smol::Sha1::from(bytes).digest().to_string()
}
