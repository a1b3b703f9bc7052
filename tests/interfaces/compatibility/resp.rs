//! A small client for Redis's protocol, which keeps the exact form of each answer.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use crate::common::WAIT_MAX;
use crate::common::site::connect;
use crate::compatibility::templates::resp_bytes;

pub struct Redis(pub BufReader<TcpStream>);

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Answer {
    /// The first line. A bulk string has its content in place of its length.
    pub text: String,
    pub items: Vec<Answer>,
}

impl Answer {
    /// All texts in one line.
    pub fn flat(&self) -> String {
        self.items.iter().fold(self.text.clone(), |line, item| line + " " + &item.flat())
    }
}

/// The command for a script. `rest` has the number of keys, the keys and the arguments.
pub fn eval(script: &str, rest: &str) -> String {
    format!("EVAL {} {rest}", script.replace(' ', "\t"))
}

impl Redis {
    pub fn to(address: &str) -> Redis {
        Redis(BufReader::new(connect(address)))
    }

    pub fn try_to(address: &str) -> Option<Redis> {
        let stream = TcpStream::connect(address).ok()?;
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        Some(Redis(BufReader::new(stream)))
    }

    /// Whether [`Redis::receive`] would find its first byte at once.
    pub fn has_answer(&mut self) -> bool {
        self.0.get_ref().set_nonblocking(true).unwrap();
        let has_bytes = self.0.fill_buf().is_ok();
        self.0.get_ref().set_nonblocking(false).unwrap();
        has_bytes
    }

    /// `;` separates the commands.
    pub fn send(&mut self, commands: &str) -> io::Result<()> {
        self.0.get_mut().write_all(commands.split(';').map(resp_bytes).collect::<String>().as_bytes())
    }

    pub fn receive(&mut self) -> io::Result<Answer> {
        let mut text = String::new();
        self.0.read_line(&mut text)?;
        text.truncate(text.strip_suffix("\r\n").ok_or(io::ErrorKind::UnexpectedEof)?.len());
        let count = match (&text[..1], text[1..].parse::<usize>()) {
            ("*" | "~" | ">", Ok(count)) => count,
            ("%", Ok(count)) => 2 * count,
            (mark @ ("$" | "="), Ok(length)) => {
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes)?;
                text = format!("{mark}{}", bytes.strip_suffix(b"\r\n").unwrap().escape_ascii());
                0
            }
            _ => 0,
        };
        Ok(Answer { text, items: (0..count).map(|_| self.receive()).collect::<Result<_, _>>()? })
    }

    /// Sends a pipeline, and returns its last answer.
    pub fn try_ask(&mut self, commands: &str) -> io::Result<Answer> {
        self.send(commands)?;
        commands.split(';').try_fold(Answer::default(), |_, _| self.receive())
    }

    #[track_caller]
    pub fn ask(&mut self, commands: &str) -> Answer {
        self.try_ask(commands).unwrap()
    }

    /// Awaits a message, or a further answer.
    #[track_caller]
    pub fn hear(&mut self, expected: &str) {
        assert_eq!(self.receive().unwrap().flat(), expected);
    }

    /// Reads until the node closes the connection.
    #[track_caller]
    pub fn await_end(&mut self) {
        let end = io::copy(&mut self.0, &mut io::sink());
        assert!(end.as_ref().err().is_none_or(|error| error.kind() == io::ErrorKind::ConnectionReset), "{end:?}");
    }

    /// Sends a command `count` times in a pipeline, and checks each answer.
    #[track_caller]
    pub fn expect_each(&mut self, count: usize, command: &str, start: &str) {
        self.send(&vec![command; count].join(";")).unwrap();
        for at in 0..count {
            let answer = self.receive().unwrap().flat();
            assert!(answer.starts_with(start), "{command:.200}, answer {at}: expected {start:.300}, got {answer:.300}");
        }
    }

    #[track_caller]
    pub fn expect(&mut self, commands: &str, start: &str) {
        let answer = self.ask(commands).flat();
        assert!(answer.starts_with(start), "{commands:.200}: expected {start}, got {answer:.300}");
    }
}
