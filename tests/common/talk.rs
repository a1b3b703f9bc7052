//! Conversations that stay open: with a node on a line, and with a running command.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};

use socket2::{Domain, Socket, Type};

use super::commands::succeed;
use super::{Processes, RAFTKV, WAIT_MAX};

pub struct Talk<S>(pub BufReader<S>);

impl<S: std::io::Read + Write> Talk<S> {
    pub fn say(&mut self, lines: &str) -> &mut Self {
        self.0.get_mut().write_all(format!("{lines}\n").as_bytes()).unwrap();
        self
    }

    /// The next line. Empty: the other side has ended.
    #[track_caller]
    pub fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        line.trim_end().to_string()
    }

    #[track_caller]
    pub fn hear(&mut self, lines: &str) {
        for expected in lines.lines() {
            assert_eq!(self.line(), expected);
        }
    }

    /// Skips the lines up to the first one that contains `part`.
    #[track_caller]
    pub fn hear_line_with(&mut self, part: &str) {
        assert!((&mut self.0).lines().any(|line| line.unwrap().contains(part)), "no line has {part:?}");
    }
}

pub fn netcat(cluster: &Processes, node: usize) -> Talk<TcpStream> {
    talk_on(TcpStream::connect(cluster.address(node)).unwrap())
}

/// The kernel sizes a socket's buffer by its segments. With the large segments of loopback, it holds 4 MiB of unread answers.
pub fn netcat_with_small_buffers(cluster: &Processes, node: usize) -> Talk<TcpStream> {
    let address = cluster.address(node).to_socket_addrs().unwrap().next().unwrap();
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None).unwrap();
    socket.set_tcp_mss(1000).unwrap();
    socket.connect(&address.into()).unwrap();
    talk_on(socket.into())
}

fn talk_on(stream: TcpStream) -> Talk<TcpStream> {
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    Talk(BufReader::new(stream))
}

/// A command of `raftkv`. `talk` has its input and both its outputs.
pub struct Running {
    pub process: Child,
    pub talk: Talk<UnixStream>,
}

impl Running {
    /// Runs `raftkv WORDS -- sh -c SCRIPT` in the cluster's directory. An empty script leaves only the words.
    pub fn start(cluster: &Processes, words: &str, script: &str) -> Running {
        let command = ["--", "sh", "-c", script].into_iter().filter(|_| !script.is_empty());
        Running::spawn(cluster, &Vec::from_iter([RAFTKV].into_iter().chain(words.split(' ')).chain(command)))
    }

    /// Runs one command in the syntax of the shell, with `raftkv` on the path.
    pub fn start_line(cluster: &Processes, line: &str) -> Running {
        Running::spawn(cluster, &["sh", "-c", &format!("PATH=\"${{0%/*}}:$PATH\"; exec {line}"), RAFTKV])
    }

    fn spawn(cluster: &Processes, words: &[&str]) -> Running {
        let (own, other) = UnixStream::pair().unwrap();
        own.set_read_timeout(Some(WAIT_MAX)).unwrap();
        let end = || OwnedFd::from(other.try_clone().unwrap());
        // The command would inherit the ignored signals of a test run under `nohup`, or in the background of a script.
        let mut command = Command::new("env");
        command.arg("--default-signal=HUP,INT,QUIT").args(words);
        command.env("RAFTKV_SERVERS", cluster.addresses().join(",")).current_dir(cluster.directory.path());
        let process = command.stdin(end()).stdout(end()).stderr(end()).spawn().unwrap();
        Running { process, talk: Talk(BufReader::new(own)) }
    }

    /// Waits until the command and all its children have ended. Returns the exit status and the rest of the output.
    pub fn end(&mut self) -> (Option<i32>, String) {
        let rest = std::io::read_to_string(&mut self.talk.0).unwrap();
        (self.process.wait().unwrap().code(), rest)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Ignores an error, because the command may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub fn back_up(cluster: &Processes) {
    succeed(cluster, &["backup", cluster.directory.path().join("backup").to_str().unwrap()], "");
}

/// Replaces a cluster of one node with its backup, at the same address.
pub fn restore(cluster: &mut Processes) {
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    let mut restore = Command::new(RAFTKV);
    restore.arg("restore").arg(cluster.directory.path().join("backup")).arg("--data-dir").arg(cluster.data_dir(1));
    let restored = restore.args(["--address", &cluster.address(1)]).output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
    cluster.start_all();
}
