//! Reads a new password, and hashes it. Only the hash goes to the cluster.

use std::path::PathBuf;

use clap::Args;
use raftkv_api::access::Secret;
use raftkv_api::access::limits::PASSWORD_BYTES_MAX;
use raftkv_auth::secrets::{COST, hash_password, token_digest};

use raftkv_args::login::NEW_PASSWORD_VARIABLE;
use raftkv_args::secrets;

#[derive(Args, Debug)]
pub struct NewPasswordArgs {
    /// Read the new password from this file [default: RAFTKV_NEW_PASSWORD, or else the terminal]
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,

    /// The user has no password, and logs in only with a token or a certificate
    #[arg(long, conflicts_with = "new_password_file")]
    no_password: bool,
}

impl NewPasswordArgs {
    /// `None`: the user gets no password.
    pub fn hash(&self, user: &str) -> Result<Option<Secret>, String> {
        if self.no_password {
            return Ok(None);
        }
        let password = match &self.new_password_file {
            Some(file) => secrets::from_file(file, "--new-password-file")?,
            None => secrets::from_variable(NEW_PASSWORD_VARIABLE).map_or_else(|| ask_twice(user), Ok)?,
        };
        let bytes = password.expose().len();
        if bytes > PASSWORD_BYTES_MAX {
            return Err(format!("the new password has {bytes} bytes; the limit is {PASSWORD_BYTES_MAX}"));
        }
        // A node would look it up among the tokens.
        if token_digest(password.expose()).is_some() {
            return Err("the new password has the form of a token; choose another one".to_string());
        }
        Ok(Some(hash_password(&password, COST, super::random())))
    }
}

fn ask_twice(user: &str) -> Result<Secret, String> {
    let way_out = format!("use --new-password-file FILE, {NEW_PASSWORD_VARIABLE} or --no-password");
    let first = secrets::from_terminal(&format!("New password of {}: ", raftkv_wire::sentence(user)), &way_out)?;
    if first != secrets::from_terminal("The same password again: ", &way_out)? {
        return Err("the two passwords differ; nothing has changed".to_string());
    }
    Ok(first)
}
