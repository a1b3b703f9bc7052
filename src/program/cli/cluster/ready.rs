//! `raftkv ready`: asks a node's probe `/ready`, for images that have no client for HTTP. The probe needs no login and no TLS.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::time::Duration;

use clap::Args;
use raftkv_args::addresses::refuse_password;
use serde_json::Value;

use crate::Exit;
use crate::arguments::units::Unit;
use crate::output::{emit, print_error};

const ANSWER_BYTES_MAX: u64 = 64 * 1024;

/// Says whether a node is ready for clients. Needs no login and no certificate
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  raftkv ready 127.0.0.1:8001

Exit status: 0 ready, 1 not ready, 3 no answer. See /ready in raftkv manual monitoring.")]
pub struct ReadyArgs {
    /// The address of the node's HTTP port, as in its option --http
    #[arg(value_name = "HOST:PORT", value_parser = address)]
    http: String,

    /// Time limit for connecting, and for the answer, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = Unit::MS.within(1..=3_600_000))]
    timeout_ms: u64,
}

fn address(text: &str) -> Result<String, String> {
    refuse_password(text).map(|()| text.to_string())
}

pub fn run(ReadyArgs { http, timeout_ms }: &ReadyArgs) -> Exit {
    let why = match ask(http, Duration::from_millis(*timeout_ms)) {
        Ok(answer) if answer.starts_with("HTTP/1.1 200 ") => return emit(b"ready\n"),
        Ok(answer) if answer.starts_with("HTTP/1.1 503 ") => {
            print_error(&refusal_in(&answer).unwrap_or_else(|| "the node is not ready".to_string()));
            return Exit::Refused;
        }
        Ok(_) => "the answer is not that of a probe".to_string(),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => format!("no answer within {timeout_ms} ms"),
        Err(error) => error.to_string(),
    };
    print_error(&format!("{http} can't be asked: {why}; name the HOST:PORT of a running node's --http"));
    Exit::Unreachable
}

/// Returns the head and the body of the answer.
fn ask(address: &str, timeout: Duration) -> io::Result<String> {
    let mut stream = connect(address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(format!("GET /ready HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").as_bytes())?;
    // The node's other port would wait for further commands.
    stream.shutdown(Shutdown::Write)?;
    io::read_to_string(stream.take(ANSWER_BYTES_MAX))
}

fn connect(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last_error = io::Error::other("the name has no address");
    for resolved in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&resolved, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn refusal_in(answer: &str) -> Option<String> {
    let body: Value = answer.split_once("\r\n\r\n")?.1.parse().ok()?;
    Some(format!("{}: {}", body["error"]["code"].as_str()?, body["error"]["message"].as_str()?))
}
