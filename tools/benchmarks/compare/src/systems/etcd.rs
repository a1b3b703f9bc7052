//! Starts three members with etcd's flags, as etcd's own documentation does. The program is etcd, or raftkv in etcd's place.
//! By default, both sync every write, and ask a quorum before a linearizable read.

use std::io;
use std::path::Path;
use std::process::Command;

use super::{Running, System, free_ports};
use crate::conditions::cgroup::Cgroup;
use crate::conditions::{Conditions, security};
use crate::programs::Programs;

/// etcd keeps every revision, so a load can exceed its default quota of 2 GiB.
const QUOTA_BYTES: u64 = 8 * 1024 * 1024 * 1024;

/// The members use TLS if `running` has certificates. They then take their own from `directory`.
pub fn start(running: &mut Running, programs: &Programs, directory: &Path, conditions: Conditions) -> io::Result<()> {
    let program = match running.system {
        System::Raftkv => &programs.raftkv,
        _ => programs.etcd.as_ref().ok_or_else(|| io::Error::other("etcd is not installed"))?,
    };
    let scheme = if running.certificates.is_some() { "https" } else { "http" };
    let url = |port: u16| format!("{scheme}://127.0.0.1:{port}");
    let ports = free_ports(9)?;
    let [client_ports, peer_ports, http_ports] = [&ports[..3], &ports[3..6], &ports[6..]];
    let advertised = running.advertise(peer_ports)?;
    let members: Vec<String> = (1..).zip(&advertised).map(|(id, port)| format!("m{id}={}", url(*port))).collect();
    for (at, id) in (1..=3).enumerate() {
        let mut command = Command::new(program);
        if let Conditions::Limited(limit) = conditions {
            let cgroup = Cgroup::create(limit, directory)?;
            command = cgroup.command(program);
            running.cgroups.push(cgroup);
        }
        if running.system == System::Raftkv {
            command.arg("etcd").envs(as_variables(&programs.raftkv_arguments)?);
        }
        command.args(["--name", &format!("m{id}"), "--initial-cluster-state", "new"]);
        command.args(["--initial-cluster", &members.join(","), "--data-dir"]).arg(directory.join(id.to_string()));
        command.args(["--quota-backend-bytes", &QUOTA_BYTES.to_string()]);
        command.args([
            "--listen-client-urls",
            &url(client_ports[at]),
            "--advertise-client-urls",
            &url(client_ports[at]),
        ]);
        command.args([
            "--listen-peer-urls",
            &url(peer_ports[at]),
            "--initial-advertise-peer-urls",
            &url(advertised[at]),
        ]);
        if running.certificates.is_some() {
            security::add_etcd_flags(&mut command, directory, id);
            // etcd advises this flag for production. With TLS on a shared port, its gRPC passes through a slower HTTP server.
            command.args(["--listen-client-http-urls", &url(http_ports[at])]);
        }
        running.spawn(command, directory.join(format!("{id}.log")))?;
    }
    running.peer_addresses = peer_ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    running.addresses = client_ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    running.wait_until_all_accept(directory)
}

/// In etcd's place, raftkv takes its own options only as variables.
fn as_variables(options: &[String]) -> io::Result<Vec<(String, &str)>> {
    let mut variables = Vec::new();
    for option in options {
        let Some((name, value)) = option.strip_prefix("--").and_then(|option| option.split_once('=')) else {
            return Err(io::Error::other(format!("--raftkv={option}: members with etcd's flags need --NAME=VALUE")));
        };
        variables.push((format!("RAFTKV_NODE_{}", name.to_uppercase().replace('-', "_")), value));
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_becomes_a_variable_or_an_error() {
        assert_eq!(as_variables(&["--spin-us=0".into()]).unwrap(), [("RAFTKV_NODE_SPIN_US".to_string(), "0")]);
        assert!(as_variables(&["--no-stages".into()]).is_err());
    }
}
