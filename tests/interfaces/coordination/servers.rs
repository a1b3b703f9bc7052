//! Real nginx and gunicorn under `raftkv lock` and `lease register`, also as process 1 of a container.
//!
//! Both servers answer `/` with the version of their configuration. They pass `/slow` to the test, which decides when it ends.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Pid, Signal, kill_process};

use crate::common::site::{Site, connect};
use crate::common::talk::Running;
use crate::common::{WAIT_MAX, eventually, free_ports, require, skip};

struct Server {
    command: &'static str,
    /// The name and the text of the file that the server reads again at a reload.
    file: (&'static str, &'static str),
    graceful_stop: Signal,
    /// A part of the log's line about that signal.
    stop_report: &'static str,
}

const NGINX: Server = Server {
    command: "nginx -e stderr -c nginx.conf -p .",
    file: (
        "nginx.conf",
        "daemon off; worker_processes 2; pid nginx.pid; error_log stderr notice; events {}
         http {
             access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
             server {
                 listen ADDRESS;
                 location / { return 200 VERSION; }
                 location /slow { proxy_pass http://BACKEND; }
             }
         }",
    ),
    graceful_stop: Signal::QUIT,
    stop_report: "signal 3 (SIGQUIT) received",
};

/// A worker of gunicorn misses the signals that come while it boots. With a single worker, each answer shows that the boot is over.
const GUNICORN: Server = Server {
    command: "env PYTHONDONTWRITEBYTECODE=1 gunicorn --workers 1 --bind ADDRESS app:answer",
    file: (
        "app.py",
        "import socket
def answer(request, begin):
    if request['PATH_INFO'] == '/slow':
        socket.create_connection('BACKEND'.split(':')).recv(1)
    begin('200 OK', [])
    return [b'VERSION']",
    ),
    graceful_stop: Signal::TERM,
    stop_report: "Handling signal: term",
};

const REGISTER: &str = "lease register web one";
const LOCK: &str = "lock web --ttl 60s";
const IN_CONTAINER: &str = "unshare --pid --kill-child --mount-proc env --default-signal";

fn has_containers() -> bool {
    let tried = Command::new("sh").args(["-c", &format!("{IN_CONTAINER} true")]).output();
    tried.is_ok_and(|output| output.status.success())
}

/// A server that runs under one of raftkv's commands.
struct Deployment<'a> {
    site: &'a Site,
    server: &'a Server,
    address: String,
    backend: TcpListener,
    running: Running,
    is_in_container: bool,
}

impl Deployment<'_> {
    fn start<'a>(site: &'a Site, server: &'a Server, wrapper: &str, launcher: &str) -> Deployment<'a> {
        let address = format!("127.0.0.1:{}", free_ports(1)[0]);
        let backend = TcpListener::bind("127.0.0.1:0").unwrap();
        backend.set_nonblocking(true).unwrap();
        configure(site, server, &address, &backend, "first");
        let line = format!("{launcher} raftkv {wrapper} -- {}", server.command.replace("ADDRESS", &address));
        let running = Running::start_line(&site.cluster, &line);
        eventually("the server answers", || get(&address).is_ok());
        Deployment { site, server, address, backend, running, is_in_container: !launcher.is_empty() }
    }

    fn signal(&self, signal: Signal) {
        let mut id = self.running.process.id().to_string();
        if self.is_in_container {
            id = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap();
        }
        kill_process(Pid::from_raw(id.trim().parse().unwrap()).unwrap(), signal).unwrap();
    }

    /// Returns when a worker serves the request.
    fn begin_slow_request(&self) -> SlowRequest {
        let mut client = connect(&self.address);
        client.write_all(b"GET /slow HTTP/1.0\r\n\r\n").unwrap();
        let (backend, _) = eventually("the request reaches the backend", || self.backend.accept().ok());
        SlowRequest { client, backend }
    }

    fn reload_under_requests(&self) {
        let has_reloaded = Arc::<AtomicBool>::default();
        let load = std::thread::spawn({
            let (address, has_reloaded) = (self.address.clone(), has_reloaded.clone());
            move || {
                while !has_reloaded.load(Ordering::Relaxed) {
                    get(&address).expect("a reload loses no request");
                }
            }
        });
        let slow = self.begin_slow_request();
        configure(self.site, self.server, &self.address, &self.backend, "second");
        self.signal(Signal::HUP);
        eventually("the new configuration serves", || get(&self.address).unwrap().ends_with("second"));
        slow.assert_succeeds();
        has_reloaded.store(true, Ordering::Relaxed);
        load.join().unwrap();
    }

    fn key_count(&self) -> usize {
        self.site.cluster.client().list("", None, 0).unwrap().keys.len()
    }
}

struct SlowRequest {
    client: TcpStream,
    backend: TcpStream,
}

impl SlowRequest {
    #[track_caller]
    fn assert_succeeds(mut self) {
        self.backend.write_all(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
        let response = io::read_to_string(self.client).unwrap();
        assert!(response.contains(" 200 OK"), "{response:?}");
    }
}

fn configure(site: &Site, server: &Server, address: &str, backend: &TcpListener, version: &str) {
    let (name, text) = server.file;
    let backend = backend.local_addr().unwrap().to_string();
    let text = text.replace("ADDRESS", address).replace("BACKEND", &backend).replace("VERSION", version);
    std::fs::write(site.path(name), text).unwrap();
}

fn get(address: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(WAIT_MAX))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    if response.contains(" 200 OK") { Ok(response) } else { Err(io::Error::other(response)) }
}

fn assert_loses_no_request(server: &Server, launcher: &str) {
    let site = Site::prepare(1).start(&[]);
    for (wrapper, keys_while_draining) in [(REGISTER, 0), (LOCK, 1)] {
        let mut deployment = Deployment::start(&site, server, wrapper, launcher);
        deployment.reload_under_requests();
        assert_eq!(deployment.key_count(), 1);
        let slow = deployment.begin_slow_request();
        deployment.signal(server.graceful_stop);
        deployment.running.talk.hear_line_with(server.stop_report);
        eventually("only a lock stays", || deployment.key_count() == keys_while_draining);
        slow.assert_succeeds();
        let (status, said) = deployment.running.end();
        assert!(status == Some(0) && !said.contains("raftkv:"), "{wrapper}: {status:?} {said}");
        assert_eq!(deployment.key_count(), 0);
    }
}

#[test]
fn nginx_loses_no_request_in_a_reload_or_a_graceful_stop() {
    require!("nginx");
    assert_loses_no_request(&NGINX, "");
}

#[test]
fn gunicorn_loses_no_request_in_a_reload_or_a_graceful_stop() {
    require!("gunicorn");
    assert_loses_no_request(&GUNICORN, "");
}

#[test]
fn the_servers_lose_no_request_in_a_container() {
    require!("nginx", "gunicorn");
    if !has_containers() {
        return skip("only root can create namespaces");
    }
    assert_loses_no_request(&NGINX, IN_CONTAINER);
    assert_loses_no_request(&GUNICORN, IN_CONTAINER);
}

#[test]
fn process_1_reaps_orphans_while_its_command_runs() {
    if !has_containers() {
        return skip("only root can create namespaces");
    }
    let site = Site::prepare(1).start(&[]);
    // The folder of a process stays until its parent has reaped it.
    let script = "orphan=$(sh -c \"sleep 0.1 & echo \\$!\"); while [ -d /proc/$orphan ]; do sleep 0.05; done; exit 42";
    for wrapper in [REGISTER, LOCK] {
        let line = format!("{IN_CONTAINER} raftkv {wrapper} -- sh -c '{script}'");
        assert_eq!(Running::start_line(&site.cluster, &line).end(), (Some(42), String::new()));
    }
}
