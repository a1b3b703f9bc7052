//! The options with which a client command logs in. No option takes a secret, because every process can read the arguments.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Once, OnceLock};

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, FromArgMatches};
use raftkv_api::access::{Credentials, Secret, TOKEN_PREFIX, check_name};
use raftkv_auth::secrets::token_digest;
use raftkv_client::CredentialsSource;

use crate::secrets;
use crate::warnings::warn;

/// The id in clap of the option that names the nodes: the name of its field. A command with this option is a client.
pub const SERVERS: &str = "servers";

pub const USER_VARIABLE: &str = "RAFTKV_USER";
pub const PASSWORD_VARIABLE: &str = "RAFTKV_PASSWORD";
pub const TOKEN_VARIABLE: &str = "RAFTKV_TOKEN";
pub const PASSWORD_FILE_VARIABLE: &str = "RAFTKV_PASSWORD_FILE";
pub const TOKEN_FILE_VARIABLE: &str = "RAFTKV_TOKEN_FILE";
pub const NEW_PASSWORD_VARIABLE: &str = "RAFTKV_NEW_PASSWORD";

/// A command may make several clients, but it asks for the password once.
static CREDENTIALS: OnceLock<Credentials> = OnceLock::new();
/// The options that have given [`CREDENTIALS`].
static OPTIONS: OnceLock<LoginArgs> = OnceLock::new();

#[derive(Args, Clone, Debug)]
pub struct LoginArgs {
    /// Log in as this user. The password comes from --password-file, RAFTKV_PASSWORD or the terminal [default: no login]
    #[arg(long = "user", value_name = "NAME", env = USER_VARIABLE, hide_env_values = true)]
    login_user: Option<String>,

    /// Read the password of --user from this file. RAFTKV_PASSWORD_FILE may name the file instead
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,

    /// Log in with the token in this file. Instead of this option, you can set RAFTKV_TOKEN_FILE to the file, or
    /// RAFTKV_TOKEN to the token
    #[arg(long, value_name = "FILE", conflicts_with = "password_file")]
    token_file: Option<PathBuf>,
}

/// Reads the credentials if the command in `matches` is a client. It runs before the command makes files or catches signals.
pub fn read_credentials(mut matches: &ArgMatches) -> Result<(), String> {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    if !matches.ids().any(|id| id == SERVERS) {
        return Ok(());
    }
    let mut args = LoginArgs::from_arg_matches(matches).expect("each command with --server has these options");
    // A token names its own user. The variable belongs to another login.
    if args.token_file.is_some() && matches.value_source("login_user") == Some(ValueSource::EnvVariable) {
        args.login_user = None;
    }
    if let Some(credentials) = args.credentials()? {
        CREDENTIALS.get_or_init(|| credentials);
        OPTIONS.get_or_init(|| args);
    }
    Ok(())
}

/// The result of [`read_credentials`].
pub fn credentials() -> Option<Credentials> {
    CREDENTIALS.get().cloned()
}

/// The file that has given [`credentials`]. A pipe is no such file, because a second read could block.
#[derive(Debug)]
pub struct SecretFile {
    options: &'static LoginArgs,
}

impl SecretFile {
    /// `None`: the secret has another source.
    pub fn find() -> Option<SecretFile> {
        let options = OPTIONS.get()?;
        let has_variable =
            [PASSWORD_VARIABLE, TOKEN_VARIABLE].into_iter().any(|name| secrets::from_variable(name).is_some());
        let of_variable = || file_variable(&CREDENTIALS.get()?.user).filter(|_| !has_variable).map(|(_, file)| file);
        let file = options.token_file.clone().or(options.password_file.clone()).or_else(of_variable)?;
        file.is_file().then_some(SecretFile { options })
    }
}

impl CredentialsSource for SecretFile {
    fn replace(&self, refused: &Credentials) -> Result<Option<Credentials>, String> {
        let renewed = self.options.credentials()?.filter(|read| read != refused);
        if renewed.is_some() {
            log::warn!("the login has failed; the service reads its secret again, and finds a new one");
        }
        Ok(renewed)
    }
}

/// The user's command gets no secret. It gets the name, so that a `raftkv` within it does not miss the user's home unnoticed.
pub fn withhold_from(command: &mut Command) {
    for secret in [PASSWORD_VARIABLE, TOKEN_VARIABLE, NEW_PASSWORD_VARIABLE] {
        command.env_remove(secret);
    }
    if let Some(credentials) = CREDENTIALS.get() {
        command.env(USER_VARIABLE, &credentials.user);
    }
}

/// `address` is not on loopback, and the client uses no TLS.
pub fn warn_about_plain_text(address: &str) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        warn(&format!(
            "warning: unless {address} demands TLS, the password or token travels there as plain text; use --certs, see raftkv manual \
             security#tls-and-certificates"
        ));
    });
}

impl LoginArgs {
    /// Options come before variables.
    fn credentials(&self) -> Result<Option<Credentials>, String> {
        let user = self.login_user.as_deref().unwrap_or_default().trim_end_matches(['\r', '\n']);
        if !user.is_empty() {
            check_name("user", user).map_err(|why| format!("{why} (--user or {USER_VARIABLE})"))?;
        }
        if let Some(file) = &self.token_file {
            return with_token(user, &secrets::from_file(file, "--token-file")?, "the file of --token-file").map(Some);
        }
        if let Some(file) = &self.password_file {
            return with_password(user, &secrets::from_file(file, "--password-file")?, "--password-file").map(Some);
        }
        match (secrets::from_variable(PASSWORD_VARIABLE), secrets::from_variable(TOKEN_VARIABLE)) {
            (password, Some(token)) if password.is_none() || user.is_empty() => {
                with_token(user, &token, TOKEN_VARIABLE).map(Some)
            }
            (Some(password), _) => with_password(user, &password, PASSWORD_VARIABLE).map(Some),
            (None, _) => from_file_variables(user),
        }
    }
}

/// The variable that names the file with the secret of `user`, and that file.
fn file_variable(user: &str) -> Option<(&'static str, PathBuf)> {
    let read = |name| Some((name, PathBuf::from(OsStr::from_bytes(secrets::from_variable(name)?.expose()))));
    let (password, token) = (read(PASSWORD_FILE_VARIABLE), read(TOKEN_FILE_VARIABLE));
    if user.is_empty() { token.or(password) } else { password.or(token) }
}

/// Without these variables, the terminal gives the password of `user`.
fn from_file_variables(user: &str) -> Result<Option<Credentials>, String> {
    match file_variable(user) {
        Some((name @ TOKEN_FILE_VARIABLE, file)) => {
            with_token(user, &secrets::from_file(&file, name)?, &format!("the file of {name}")).map(Some)
        }
        Some((name, file)) => with_password(user, &secrets::from_file(&file, name)?, name).map(Some),
        None if user.is_empty() => Ok(None),
        None => ask_for_password(user).map(Some),
    }
}

fn with_password(user: &str, password: &Secret, source: &str) -> Result<Credentials, String> {
    if user.is_empty() {
        return Err(format!("{source} gives a password, but no user; add --user NAME, or set {USER_VARIABLE}"));
    }
    Ok(Credentials::password(user, password.expose()))
}

/// With a `user`, the node checks that the token is one of this user.
fn with_token(user: &str, token: &Secret, source: &str) -> Result<Credentials, String> {
    let token = token.expose().trim_ascii();
    if token_digest(token).is_none() {
        return Err(format!(
            "{source} holds no token; a token has {TOKEN_PREFIX} and 64 further characters, without quotes"
        ));
    }
    Ok(Credentials::password(user, token))
}

fn ask_for_password(user: &str) -> Result<Credentials, String> {
    let way_out = format!("use --password-file FILE or {PASSWORD_VARIABLE}");
    // etcdctl and curl take NAME:PASSWORD. The question would show that password.
    if user.contains(':') {
        return Err(format!("--user takes only the name, because every process can read the arguments; {way_out}"));
    }
    let password = secrets::from_terminal(&format!("Password of {}: ", raftkv_wire::sentence(user)), &way_out)?;
    Ok(Credentials::password(user, password.expose()))
}
