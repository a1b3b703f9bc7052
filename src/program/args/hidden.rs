//! Asks for a password or a passphrase on the terminal, without showing what is typed. Standard input stays free for data.

use std::fs::File;
use std::io::{self, Read, Write};

use rustix::process::{Signal, kill_current_process_group};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

const CTRL_C: u8 = 3;
const CTRL_D: u8 = 4;
const BACKSPACE: u8 = 8;
const CTRL_U: u8 = 21;
const DELETE: u8 = 127;
const LINE_BYTES_MAX: usize = 1024;

#[derive(Debug, PartialEq, Eq)]
enum Typed {
    Line(Vec<u8>),
    /// Ctrl-D.
    Nothing,
    /// Ctrl-C.
    Interrupt,
}

/// Returns `None` if the user has given up. Ctrl-C interrupts this process, unless the caller catches the signal.
pub fn ask(question: &str) -> io::Result<Option<Vec<u8>>> {
    let mut terminal = File::options().read(true).write(true).open("/dev/tty")?;
    let before = tcgetattr(&terminal)?;
    let mut hidden = before.clone();
    // Without ISIG, Ctrl-C arrives as a byte. As a signal, it could end the process before the terminal is as it was.
    hidden.local_modes -= LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG | LocalModes::IEXTEN;
    hidden.special_codes[SpecialCodeIndex::VMIN] = 1;
    hidden.special_codes[SpecialCodeIndex::VTIME] = 0;
    tcsetattr(&terminal, OptionalActions::Flush, &hidden)?;
    let typed = terminal.write_all(question.as_bytes()).and_then(|()| read_line(&terminal));
    let restored = tcsetattr(&terminal, OptionalActions::Now, &before);
    let _ = terminal.write_all(b"\n");
    restored?;
    match typed? {
        Typed::Line(line) => Ok(Some(line)),
        Typed::Nothing => Ok(None),
        // The terminal would send the signal to the same processes. So a shell also ends the loop around this command.
        Typed::Interrupt => Ok(kill_current_process_group(Signal::INT).map(|()| None)?),
    }
}

fn read_line(mut input: impl Read) -> io::Result<Typed> {
    let mut line: Vec<u8> = Vec::new();
    loop {
        let mut byte = [0];
        input.read_exact(&mut byte)?;
        match byte[0] {
            b'\r' | b'\n' => return Ok(Typed::Line(line)),
            CTRL_C => return Ok(Typed::Interrupt),
            CTRL_D if line.is_empty() => return Ok(Typed::Nothing),
            CTRL_D => return Ok(Typed::Line(line)),
            CTRL_U => line.clear(),
            BACKSPACE | DELETE => {
                // Removes a whole character of UTF-8.
                while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {}
            }
            byte if line.len() < LINE_BYTES_MAX => line.push(byte),
            _ => return Err(io::Error::other("the line is too long")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_can_be_corrected_and_given_up() {
        let typed = |keys: &str| read_line(keys.as_bytes()).unwrap();
        let line = |line: &str| Typed::Line(line.into());
        assert_eq!(typed("abc\n"), line("abc"));
        assert_eq!(typed("ab\u{7f}c\u{e4}\u{8}d\r"), line("acd"));
        assert_eq!(typed("wrong\u{15}right\n"), line("right"));
        assert_eq!(typed("ab\u{3}\n"), Typed::Interrupt);
        assert_eq!(typed("\u{4}"), Typed::Nothing);
        assert!(read_line(&b"no end"[..]).is_err());
    }
}
