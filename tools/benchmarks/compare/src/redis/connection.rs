//! A blocking connection in RESP 2, with one command or one pipeline in progress.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Connection(BufReader<TcpStream>);

impl Connection {
    pub fn to(address: &str) -> io::Result<Connection> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Connection(BufReader::new(stream)))
    }

    /// Returns the answer as text. An error of the server becomes an `Err`.
    pub fn ask(&mut self, words: &[&str]) -> io::Result<String> {
        Ok(self.ask_all(&[words.to_vec()])?.remove(0))
    }

    /// Sends the commands together, and then reads their answers.
    pub fn ask_all(&mut self, commands: &[Vec<&str>]) -> io::Result<Vec<String>> {
        let mut encoded = Vec::new();
        for words in commands {
            write!(encoded, "*{}\r\n", words.len())?;
            words.iter().try_for_each(|word| write!(encoded, "${}\r\n{word}\r\n", word.len()))?;
        }
        self.0.get_mut().write_all(&encoded)?;
        commands.iter().map(|_| read_answer(&mut self.0)).collect()
    }

    pub fn require(&mut self, words: &[&str], expected: &str) -> io::Result<()> {
        let answer = self.ask(words)?;
        if answer != expected {
            return Err(io::Error::other(format!("{words:?} gets {answer:?} instead of {expected:?}")));
        }
        Ok(())
    }
}

/// Nil is the empty text.
fn read_answer(input: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    input.read_line(&mut line)?;
    let (kind, rest) = line.trim_end().split_at_checked(1).ok_or(io::ErrorKind::UnexpectedEof)?;
    match (kind, rest.parse::<u64>()) {
        ("+" | ":", _) => Ok(rest.to_string()),
        ("$", _) if rest == "-1" => Ok(String::new()),
        ("$", Ok(length)) => {
            let text = io::read_to_string(input.take(length))?;
            input.read_exact(&mut [0; 2])?;
            Ok(text)
        }
        _ => Err(io::Error::other(format!("the server answers {:?}", line.trim_end()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_become_texts_and_errors_become_errors() {
        let mut input = &b"+OK\r\n:1\r\n$-1\r\n$4\r\nhost\r\n-ERR busy\r\n$5\r\ncut"[..];
        for expected in ["OK", "1", "", "host"] {
            assert_eq!(read_answer(&mut input).unwrap(), expected);
        }
        assert!(read_answer(&mut input).unwrap_err().to_string().contains("ERR busy"));
        assert_eq!(read_answer(&mut input).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
