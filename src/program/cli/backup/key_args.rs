//! The options that name the key of an encrypted backup, and the files and prompts that give the key.
//!
//! | option | writing | reading |
//! |---|---|---|
//! | `--passphrase` | asks for a new passphrase, twice | asks for the passphrase |
//! | `--passphrase-file` | the only line of the file is the passphrase | the first line is, because older versions took such files |
//! | `--key-file` | uses the key in the file | the same |
//!
//! If no option names a key, `RAFTKV_PASSPHRASE_FILE` or `RAFTKV_KEY_FILE` does.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use data_encoding::HEXLOWER_PERMISSIVE;
use orion::aead::SecretKey;
use orion::kdf::Password;
use raftkv_backup::encryption::{DecryptionError, Encryption, EncryptionKey, KeyKind, KeyProvider, Keyring};
use raftkv_base::text::{EncodingError, decode_file, transcode_utf16};

use crate::output::print_error;
use raftkv_args::invisible::{Invisible, warn_about_secret};

const PASSPHRASE_FILE_VARIABLE: &str = "RAFTKV_PASSPHRASE_FILE";
const KEY_FILE_VARIABLE: &str = "RAFTKV_KEY_FILE";

/// A larger file is certainly not the right one.
const SECRET_FILE_BYTES_MAX: u64 = 64 * 1024;
const KEY_BYTES: usize = 32;

// The options that name the key of an encrypted file. This is no doc comment, because clap would show it as the description
// of the commands.
#[derive(Args, Clone, Debug, Default)]
#[group(multiple = false)]
pub struct KeyArgs {
    /// Ask on the terminal for the passphrase of an encrypted backup
    #[arg(long)]
    passphrase: bool,

    /// Read the passphrase of an encrypted backup from this file. For a new backup, the file must have one line [env: RAFTKV_PASSPHRASE_FILE]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,

    /// Read the key of an encrypted backup from this file. A key is 64 random hexadecimal digits, as `openssl rand -hex
    /// 32` prints them [env: RAFTKV_KEY_FILE]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

/// Where the key comes from.
#[derive(Debug, PartialEq, Eq)]
enum KeySource {
    Terminal,
    PassphraseFile(PathBuf),
    KeyFile(PathBuf),
}

impl KeyArgs {
    /// Whether an option names a key. The variables don't count.
    pub fn is_given(&self) -> bool {
        self.passphrase || self.passphrase_file.is_some() || self.key_file.is_some()
    }

    /// Whether an option or a variable asks for a key.
    pub fn is_requested(&self) -> bool {
        self.source(|name| std::env::var_os(name)) != Ok(None)
    }

    /// The source that an option names, or else a variable of the environment.
    fn source(&self, variable: impl Fn(&str) -> Option<OsString>) -> Result<Option<KeySource>, String> {
        if self.is_given() {
            let passphrase = self.passphrase.then_some(KeySource::Terminal);
            let passphrase = passphrase.or_else(|| self.passphrase_file.clone().map(KeySource::PassphraseFile));
            return Ok(passphrase.or_else(|| self.key_file.clone().map(KeySource::KeyFile)));
        }
        // An empty variable is a mistake in a service's settings. If it counted as unset, backups would not be encrypted.
        let path = |name| match variable(name) {
            Some(value) if value.is_empty() => {
                Err(format!("{name} is empty; set it to the path of a file, or unset it"))
            }
            value => Ok(value.map(PathBuf::from)),
        };
        match (path(PASSPHRASE_FILE_VARIABLE)?, path(KEY_FILE_VARIABLE)?) {
            (Some(_), Some(_)) => {
                Err(format!("{PASSPHRASE_FILE_VARIABLE} and {KEY_FILE_VARIABLE} are both set; unset one of them"))
            }
            (passphrase, key) => Ok(passphrase.map(KeySource::PassphraseFile).or_else(|| key.map(KeySource::KeyFile))),
        }
    }
}

// ---- writing -----------------------------------------------------------------------------------------------

impl KeyArgs {
    /// Reads the file that an option names, or asks for a new passphrase. So mistakes are reported before the work begins,
    /// and a service asks only once.
    pub fn for_writing(&self) -> Result<Encryption, String> {
        let key = match self.source(|name| std::env::var_os(name))? {
            None => return Ok(Encryption::None),
            Some(KeySource::Terminal) => EncryptionKey::Passphrase(new_passphrase()?),
            Some(KeySource::PassphraseFile(path)) => EncryptionKey::Passphrase(new_passphrase_in(&path)?),
            Some(KeySource::KeyFile(path)) => EncryptionKey::File(key_in(&path)?),
        };
        Ok(Encryption::With(key))
    }
}

// ---- reading -----------------------------------------------------------------------------------------------

impl KeyProvider for KeyArgs {
    fn key_for(&self, name: &str, kind: KeyKind) -> Result<EncryptionKey, DecryptionError> {
        self.for_reading(name, kind).map_err(DecryptionError::KeyUnavailable)
    }

    fn on_plain_file(&self, name: &str) {
        if self.is_given() {
            print_error(&format!("{name} is not encrypted; the key is not used"));
        }
    }
}

impl KeyArgs {
    /// The keys for reading. If a file needs a passphrase and no option names one, the keyring asks on the terminal.
    pub fn keyring(&self) -> Keyring {
        Keyring::new(Box::new(self.clone()))
    }

    fn for_reading(&self, name: &str, kind: KeyKind) -> Result<EncryptionKey, String> {
        let question = || ask(&format!("Passphrase of {name}: "));
        match (self.source(|name| std::env::var_os(name))?, kind) {
            (Some(KeySource::KeyFile(path)), KeyKind::File) => key_in(&path).map(EncryptionKey::File),
            (_, KeyKind::File) => {
                Err(format!("{name} is encrypted with a key; name the key's file with --key-file FILE"))
            }
            (Some(KeySource::PassphraseFile(path)), KeyKind::Passphrase) => {
                passphrase_in(&path).map(EncryptionKey::Passphrase)
            }
            (Some(KeySource::Terminal), KeyKind::Passphrase) => question().map(EncryptionKey::Passphrase),
            (None, KeyKind::Passphrase) if io::stderr().is_terminal() => question().map(EncryptionKey::Passphrase),
            (_, KeyKind::Passphrase) => {
                let way_out = "give it with --passphrase-file FILE, or type it with --passphrase";
                Err(format!("{name} is encrypted with a passphrase; {way_out}"))
            }
        }
    }
}

// ---- keys --------------------------------------------------------------------------------------------------

fn ask(question: &str) -> Result<Password, String> {
    let typed = raftkv_args::hidden::ask(question).map_err(|error| {
        format!("no terminal to ask for the passphrase ({error}); use --passphrase-file FILE in a script")
    })?;
    let typed = typed.ok_or("no passphrase was typed")?;
    warn_about_secret(&typed, "the typed passphrase");
    passphrase(&typed).map_err(|why| format!("the passphrase {why}"))
}

/// Asks twice, because a mistyped passphrase would make the backup useless.
fn new_passphrase() -> Result<Password, String> {
    let first = ask("Passphrase for the backup: ")?;
    let second = ask("The same passphrase again: ")?;
    match first == second {
        true => Ok(first),
        false => Err("the two passphrases differ; try again".to_string()),
    }
}

fn passphrase_in(path: &Path) -> Result<Password, String> {
    passphrase_of(&passphrase_text(path)?, path)
}

/// Only the first line would count, and that of a PEM file or of a commented key is no secret.
fn new_passphrase_in(path: &Path) -> Result<Password, String> {
    let text = passphrase_text(path)?;
    if text.split(|byte| *byte == b'\n').skip(1).any(|line| !is_blank(line)) {
        return Err(format!(
            "{} has several lines, and only the first one would protect the backup; keep only the line with the passphrase, \
             or use --key-file",
            path.display()
        ));
    }
    passphrase_of(&text, path)
}

/// UTF-16 without a byte-order mark leaves a zero byte after each line end.
fn is_blank(line: &[u8]) -> bool {
    line.iter().all(|byte| byte.is_ascii_whitespace() || *byte == 0)
}

/// The same bytes must give the same passphrase in every version, or a backup becomes unreadable. So a line with a zero
/// byte or a CR counts as it is, and UTF-32 is decoded, although [`decode_file`] would refuse or split such text.
fn passphrase_text(path: &Path) -> Result<Vec<u8>, String> {
    let text = match &secret_file(path)?[..] {
        [0xff, 0xfe, 0, 0, units @ ..] => transcode_utf32(units, u32::from_le_bytes),
        [0, 0, 0xfe, 0xff, units @ ..] => transcode_utf32(units, u32::from_be_bytes),
        content => transcode_utf16(content),
    };
    text.map_err(|why| format!("{}: {why}", path.display()))
}

fn transcode_utf32(bytes: &[u8], code_point: fn([u8; 4]) -> u32) -> Result<Vec<u8>, EncodingError> {
    let (units, []) = bytes.as_chunks() else { return Err(EncodingError::Unknown) };
    let text: Option<String> = units.iter().map(|unit| char::from_u32(code_point(*unit))).collect();
    text.map(String::into_bytes).ok_or(EncodingError::Unknown)
}

/// `text` comes from the file at `path`.
fn passphrase_of(text: &[u8], path: &Path) -> Result<Password, String> {
    let named = |why| format!("the first line of {} {why}", path.display());
    let passphrase = passphrase(text).map_err(named)?;
    if let Some(oddity) = oddity(first_line(text)) {
        print_error(&named(oddity));
    } else {
        warn_about_secret(first_line(text), &format!("line 1 of {}", path.display()));
    }
    Ok(passphrase)
}

/// Why a passphrase is probably not the text that an editor shows.
fn oddity(line: &[u8]) -> Option<&'static str> {
    if line.contains(&0) {
        Some("has zero bytes, like UTF-16 without a byte-order mark; they count as a part of the passphrase")
    } else if line.contains(&b'\r') {
        Some("has a CR alone, which ends no line; the CR and the text after it count as a part of the passphrase")
    } else {
        None
    }
}

fn passphrase(bytes: &[u8]) -> Result<Password, &'static str> {
    let line = first_line(bytes);
    if str::from_utf8(line).is_err() {
        return Err("is not UTF-8; save the text as UTF-8");
    }
    Password::try_from(line).map_err(|_| "is empty")
}

/// The first line, however an editor has saved it: after a byte order mark, with any line end or none.
fn first_line(bytes: &[u8]) -> &[u8] {
    let line = without_mark(bytes).split(|byte| *byte == b'\n').next().unwrap_or_default();
    line.trim_suffix(b"\r")
}

fn without_mark(bytes: &[u8]) -> &[u8] {
    bytes.trim_prefix(b"\xef\xbb\xbf")
}

/// Whether the name of a missing file may be the secret itself. Most names are short, have an extension, or lie in a folder.
fn may_be_secret(path: &Path) -> bool {
    const SECRET_BYTES_MIN: usize = 12;
    path.as_os_str().len() >= SECRET_BYTES_MIN && path.extension().is_none() && !path.parent().is_some_and(Path::is_dir)
}

fn secret_file(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SECRET_FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::InvalidFilename if may_be_secret(path) => {
            format!("the file with the secret can't be read: {error}; give the name of a file, not the secret itself")
        }
        _ => format!("{}: {error}", path.display()),
    })?;
    match bytes.len() as u64 > SECRET_FILE_BYTES_MAX {
        true => Err(format!("{} has more than {SECRET_FILE_BYTES_MAX} bytes; is it the right file?", path.display())),
        false => Ok(bytes),
    }
}

/// The messages never show what is in the file.
fn key_in(path: &Path) -> Result<SecretKey, String> {
    let text = decode_file(&secret_file(path)?).map_err(|why| {
        format!("{} is no key file: {why}, with the digits that openssl rand -hex {KEY_BYTES} prints", path.display())
    })?;
    let key = HEXLOWER_PERMISSIVE.decode(text.as_bytes().trim_ascii()).ok().filter(|key| key.len() == KEY_BYTES);
    key.and_then(|key| SecretKey::try_from(&key).ok()).ok_or_else(|| {
        if let Some(invisible) = Invisible::in_text(&text) {
            return format!("{} is no key file: {}", path.display(), invisible.with_line());
        }
        format!(
            "{} is no key file: a key is {} hexadecimal digits and nothing else; openssl rand -hex {KEY_BYTES} makes one",
            path.display(),
            2 * KEY_BYTES
        )
    })
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Write};

    use raftkv_backup::encryption::decrypt;

    use super::*;

    const CONTENT: &[u8] = b"the content of a backup";

    /// A file with this content, which is removed at the end.
    fn file(content: impl AsRef<[u8]>) -> tempfile::NamedTempFile {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(content.as_ref()).unwrap();
        file
    }

    fn with_passphrase(file: &tempfile::NamedTempFile) -> KeyArgs {
        KeyArgs { passphrase_file: Some(file.path().to_path_buf()), ..KeyArgs::default() }
    }

    fn with_key(file: &tempfile::NamedTempFile) -> KeyArgs {
        KeyArgs { key_file: Some(file.path().to_path_buf()), ..KeyArgs::default() }
    }

    fn encrypted(key: &KeyArgs) -> Vec<u8> {
        let mut sealed = key.for_writing().unwrap().begin(Vec::new()).unwrap();
        sealed.write_all(CONTENT).unwrap();
        sealed.finish().unwrap()
    }

    fn read(bytes: &[u8], keys: &KeyArgs) -> Result<Vec<u8>, String> {
        let mut content = Vec::new();
        let mut source =
            decrypt(Cursor::new(bytes.to_vec()), "FILE", &mut keys.keyring()).map_err(|error| error.to_string())?;
        source.read_to_end(&mut content).map_err(|error| error.to_string())?;
        Ok(content)
    }

    #[test]
    fn a_passphrase_is_the_same_however_its_file_was_saved() {
        let sealed = encrypted(&with_passphrase(&file("a secret\n")));
        assert_eq!(read(&sealed, &with_passphrase(&file("\u{feff}a secret\r\nanother line"))).unwrap(), CONTENT);
        for same in ["a secret", "a secret\n", "a secret\r\n", "\u{feff}a secret"] {
            assert!(passphrase(same.as_bytes()).unwrap() == b"a secret"[..], "{same:?}");
        }
        assert!(read(&sealed, &with_passphrase(&file("a secret "))).unwrap_err().contains("passphrase is wrong"));
        assert!(read(&sealed, &with_key(&file("x"))).unwrap_err().contains("encrypted with a passphrase"));
        for (wrong, why) in [
            (b"\n".to_vec(), "is empty"),
            (b"caf\xe9".to_vec(), "is not UTF-8"),
            (b"\xff\xfea".to_vec(), "save it as UTF-8"),
            (vec![b'a'; 70_000], "is it the right file?"),
        ] {
            assert!(passphrase_in(file(wrong).path()).unwrap_err().contains(why), "{why}");
        }
    }

    #[test]
    fn empty_lines_after_a_new_passphrase_are_no_further_lines() {
        for one_line in ["a", "a\n", "a\r\n\r\n \n", "a\0\n\0"] {
            assert!(new_passphrase_in(file(one_line).path()).is_ok(), "{one_line:?}");
        }
        for several in ["a\nb", "a\r\n\r\nb\r\n", "\nb\n"] {
            assert!(new_passphrase_in(file(several).path()).unwrap_err().contains("several lines"), "{several:?}");
        }
    }

    #[test]
    fn a_key_is_the_same_however_its_file_was_saved() {
        let digits = "0123456789abcdef".repeat(4);
        let sealed = encrypted(&with_key(&file(format!("{digits}\n"))));
        for same in [digits.clone(), format!("\u{feff}{digits}\r\n"), digits.to_uppercase()] {
            assert_eq!(read(&sealed, &with_key(&file(same))).unwrap(), CONTENT);
        }
        assert!(key_in(file(format!("{digits}\u{200b}")).path()).unwrap_err().contains("line 1 has the invisible"));
        assert!(read(&sealed, &with_key(&file("f".repeat(64)))).unwrap_err().contains("another key"));
        assert!(read(&sealed, &with_passphrase(&file("a"))).unwrap_err().contains("--key-file"));
        for wrong in
            ["", "SECRET", &digits[1..], &format!("{digits}0"), &digits.replace('a', "x"), &digits.replace('a', "+")]
        {
            let error = key_in(file(wrong).path()).unwrap_err();
            assert!(error.contains("openssl rand") && !error.contains("SECRET") && !error.contains("0123"), "{error}");
        }
    }

    #[test]
    fn secret_files_in_utf_16_give_the_same_secrets_or_name_their_encoding() {
        let digits = "0123456789abcdef".repeat(4);
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let wide = |text: &str| file(text.encode_utf16().flat_map(unit).collect::<Vec<u8>>());
            assert!(passphrase_in(wide("\u{feff}s\u{e9}same\r\n").path()).unwrap() == *"s\u{e9}same".as_bytes());
            let key = key_in(wide(&format!("\u{feff}{digits}\r\n")).path()).unwrap();
            assert!(key == key_in(file(&digits).path()).unwrap());
            assert!(key_in(wide(&digits).path()).unwrap_err().contains("save it as UTF-8"));
        }
    }

    #[test]
    fn a_passphrase_in_utf_32_is_the_same_passphrase() {
        for unit in [u32::to_le_bytes, u32::to_be_bytes] {
            let content: Vec<u8> = "\u{feff}s\u{e9}\u{1f600}\r\n".chars().map(u32::from).flat_map(unit).collect();
            assert!(passphrase_in(file(&content).path()).unwrap() == *"s\u{e9}\u{1f600}".as_bytes());
            assert!(passphrase_in(file(&content[..content.len() - 1]).path()).is_err());
        }
    }

    #[test]
    fn a_secret_in_place_of_its_file_is_not_shown() {
        for secret in ["0123456789abcdef".repeat(4), "correct horse/battery".to_string()] {
            let why = secret_file(Path::new(&secret)).unwrap_err();
            assert!(why.contains("not the secret itself") && !why.contains(&secret), "{why}");
        }
        assert!(secret_file(Path::new("missing.key")).unwrap_err().starts_with("missing.key: "));
    }

    #[test]
    fn an_odd_passphrase_file_keeps_its_passphrase() {
        for (content, line, is_odd) in [
            (&b"a\0b\0\r\0\n\0"[..], &b"a\0b\0\r\0"[..], true),
            (b"a\rb\r", b"a\rb", true),
            (b"a\ncaf\xe9\0", b"a", false),
        ] {
            assert!(passphrase_in(file(content).path()).unwrap() == *line, "{content:?}");
            assert_eq!(oddity(line).is_some(), is_odd);
        }
    }

    #[test]
    fn a_plain_file_is_read_with_and_without_a_key() {
        assert_eq!(read(CONTENT, &KeyArgs::default()).unwrap(), CONTENT);
        assert_eq!(read(b"", &KeyArgs::default()).unwrap(), b"");
        assert_eq!(read(CONTENT, &with_passphrase(&file("a"))).unwrap(), CONTENT);
    }

    #[test]
    fn a_variable_names_the_key_only_if_no_option_does() {
        let variables = |passphrase: Option<&'static str>, key: Option<&'static str>| {
            move |name: &str| if name == KEY_FILE_VARIABLE { key } else { passphrase }.map(OsString::from)
        };
        let none = KeyArgs::default();
        let by_option = KeyArgs { key_file: Some("k".into()), ..KeyArgs::default() };
        assert_eq!(none.source(variables(None, None)), Ok(None));
        assert_eq!(none.source(variables(Some("p"), None)), Ok(Some(KeySource::PassphraseFile("p".into()))));
        assert_eq!(by_option.source(variables(Some("p"), None)), Ok(Some(KeySource::KeyFile("k".into()))));
        assert!(none.source(variables(Some("p"), Some("k"))).unwrap_err().contains("unset one"));
        assert!(none.source(variables(None, Some(""))).unwrap_err().contains("empty"));
    }
}
