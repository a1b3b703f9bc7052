//! A cluster with HTTP ports, and perhaps with certificates.

use std::io::{self, BufReader, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use raftkv::tls::{Certificates, TlsFiles, TlsSession};

use crate::common::talk::Talk;
use crate::common::{Processes, RAFTKV, WAIT_MAX, eventually, free_ports};

pub struct Site {
    pub cluster: Processes,
    http_ports: Vec<u16>,
}

impl Site {
    pub fn prepare(nodes: usize) -> Site {
        let cluster = Processes::prepare(nodes);
        let http_ports = free_ports(2 * nodes).into_iter().filter(|port| !cluster.ports.contains(port)).collect();
        let mut site = Site { cluster, http_ports };
        (1..=nodes).for_each(|node| site.cluster.add_options(node, &["--http", &site.http(node)]));
        site
    }

    /// Gives each node its folder in `certs`.
    pub fn secured(mut self) -> Site {
        self.succeed("raftkv certs new-cluster certs --nodes 1=one.test,2=two.test,3=three.test");
        for node in 1..=self.cluster.len() {
            self.cluster.add_options(node, &["--certs", self.path(&format!("certs/node{node}")).to_str().unwrap()]);
        }
        self.cluster.certificates = Some(self.certificates("certs/client"));
        self
    }

    pub fn start(mut self, options: &[&str]) -> Site {
        (1..=self.cluster.len()).for_each(|node| self.cluster.add_options(node, options));
        self.cluster.start_all();
        self
    }

    pub fn http(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.http_ports[node - 1])
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.cluster.directory.path().join(name)
    }

    pub fn certificates(&self, folder: &str) -> Certificates {
        Certificates::load(TlsFiles::in_directory(self.path(folder))).unwrap()
    }

    /// Runs a script in the cluster's directory. `$NODE` and `$HTTP` are the addresses of node 1, and `$AS_CLIENT` has curl's
    /// options for TLS. Returns the exit status and both outputs.
    pub fn shell(&self, script: &str) -> (i32, String) {
        let prelude =
            "exec 2>&1; raftkv() { \"$RAFTKV\" \"$@\"; }; curl() { command curl -qsS -m 60 --noproxy '*' \"$@\"; }";
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("{prelude}\n{script}")]).current_dir(self.path("")).env("RAFTKV", RAFTKV);
        shell
            .env("RAFTKV_SERVERS", self.cluster.addresses().join(","))
            .env("NODE", self.cluster.address(1))
            .env("HTTP", self.http(1));
        shell.env("AS_CLIENT", "--cacert certs/client/ca.pem --cert certs/client/cert.pem --key certs/client/key.pem");
        let output = shell.output().unwrap();
        (output.status.code().unwrap(), String::from_utf8_lossy(&output.stdout).into_owned())
    }

    #[track_caller]
    pub fn succeed(&self, script: &str) -> String {
        self.expect(script, 0, "")
    }

    /// A leader refuses to hand over to a node that it has not heard lately, or that has not caught up yet.
    #[track_caller]
    pub fn transfer_to(&self, node: usize) {
        eventually(&format!("node {node} leads"), || self.shell(&format!("raftkv transfer {node}")).0 == 0);
    }

    #[track_caller]
    pub fn expect(&self, script: &str, status: i32, part: &str) -> String {
        let (code, output) = self.shell(script);
        assert!(
            code == status && output.contains(part),
            "{script}: status {code}, expected {part:?} in:\n{output:.2000}"
        );
        output
    }

    /// A connection by TLS, after its handshake.
    pub fn talk_as(&self, folder: &str, address: &str) -> Talk<Secure> {
        let mut secure = Secure { session: self.certificates(folder).dial(address).unwrap(), stream: connect(address) };
        let _ = secure.write(b"");
        while secure.session.is_handshaking() {
            assert_eq!(
                secure.session.read(&mut secure.stream, &mut [0; 4096]).unwrap_err().kind(),
                ErrorKind::WouldBlock
            );
        }
        Talk(BufReader::new(secure))
    }
}

pub fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

pub struct Secure {
    pub session: TlsSession,
    pub stream: TcpStream,
}

impl Read for Secure {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let until = Instant::now() + WAIT_MAX / 2;
        loop {
            match self.session.read(&mut self.stream, into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock && Instant::now() < until => {}
                other => return other,
            }
        }
    }
}

impl Write for Secure {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.session.write(&mut self.stream, &[IoSlice::new(bytes)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
