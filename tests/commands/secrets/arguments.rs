//! Puts a password into each variable, each option for addresses, and each stray argument. Puts a value into refused lines.

use std::process::{Command, Stdio};
use std::sync::LazyLock;

use super::{Leaks, PASSWORD, VALUE, all_commands};
use crate::common::commands::text;
use crate::common::{RAFTKV, free_ports, temporary_directory};

/// Nobody listens at this address.
static NOWHERE: LazyLock<String> = LazyLock::new(|| format!("127.0.0.1:{}", free_ports(1)[0]));

/// Runs a command that prints its help, or refuses its arguments. Returns its output.
fn refused(leaks: &mut Leaks, line: &str, variables: &[(&str, &str)]) -> String {
    let folder = temporary_directory();
    let mut command = Command::new(RAFTKV);
    command.args(line.split(' ')).current_dir(folder.path()).stdin(Stdio::null());
    let output = command.env("RAFTKV_SERVERS", &*NOWHERE).envs(variables.iter().copied()).output().unwrap();
    let said = [text(&output.stdout), text(&output.stderr)].concat();
    assert_eq!(output.status.success(), line.ends_with("--help"), "{line}: {said}");
    leaks.search(&format!("{variables:?} raftkv {line}"), &said, &[PASSWORD, VALUE]);
    said
}

/// Its password has the separators of URLs and of lists.
fn url() -> String {
    format!("redis://:{PASSWORD}/{PASSWORD},{PASSWORD}@{}", *NOWHERE)
}

/// The long names of the options in `help` whose values are addresses.
fn address_options(help: &str) -> Vec<&str> {
    let options = help.lines().filter_map(|line| line.trim_start().strip_prefix("--")?.split_once(" <"));
    options.filter(|(_, rest)| rest.split('>').next().unwrap().contains("HOST")).map(|(name, _)| name).collect()
}

fn variables(help: &str) -> Vec<&str> {
    let names = help.split("[env:").skip(1);
    names.map(|rest| rest.trim_start().split([']', '=']).next().unwrap()).collect()
}

#[test]
fn no_help_and_no_usage_error_of_any_command_shows_a_password() {
    let mut leaks = Leaks::default();
    let url = url();
    let mut tried = Vec::new();
    for command in all_commands() {
        let help = refused(&mut leaks, &format!("{command} --help"), &[]);
        let all_variables = Vec::from_iter(variables(&help).into_iter().map(|name| (name, url.as_str())));
        refused(&mut leaks, &format!("{command} --help"), &all_variables);
        // The manual searches for any words, and so has no stray arguments.
        if command != "manual" {
            refused(&mut leaks, &format!("{command} {url} {url} {url} {url} {url} --unknown"), &[]);
        }
        for option in address_options(&help) {
            refused(&mut leaks, &format!("{command} --{option} {url}"), &[]);
            tried.push(option.to_string());
        }
        tried.extend(variables(&help).into_iter().map(String::from));
    }
    assert!(["server", "join", "RAFTKV_SERVERS"].iter().all(|name| tried.contains(&name.to_string())), "{tried:?}");
    leaks.assert_none();
}

#[test]
fn no_usage_error_shows_a_value_in_a_pipe() {
    let mut leaks = Leaks::default();
    for (line, part) in [
        ("put k -----BEGIN\n$V\n-----END", "to pass '--...' as a value"),
        ("put k -----$V other", "to pass '--...' as a value"),
        ("put k --$V", "to pass '--...' as a value"),
        ("put k hunter $V", "put quotes around"),
        ("put -- k $V $V", "put quotes around"),
        ("put k --ttl $V", "for '--ttl <TIME>'"),
        ("put k=$V", "raftkv put k=..."),
        ("set a=$V b=$V", "raftkv put a=..."),
        ("put k $V --if-not-exists", "'--if-not-exists'"),
        ("put k $V EX 5", "use: raftkv put --ttl 5s k <...>"),
        ("put k $V --endpoints a", "use: raftkv put k <...> --server a"),
        ("put k $V --password x", "no argument takes a password"),
        ("put k $V -h a", "use: raftkv put k <...> --server a"),
        ("PUT k $V --if-value=$V", "use: raftkv put k <...> --if-value <...>"),
        ("etcdctl put k $V", "use: raftkv put k <...>"),
        ("set k $V", "use: raftkv put k <...>"),
        ("setex k 5 $V", "use: raftkv put --ttl 5s k <...>"),
        ("delete k --if-value hunter $V", "unexpected argument '...'"),
        ("lock k --value hunter $V -- true", "unexpected argument '...'"),
        ("lease register k hunter $V -- true", "unexpected argument '...'"),
    ] {
        let said = refused(&mut leaks, &line.replace("$V", VALUE), &[]);
        assert!(said.contains(part), "{line}: {said}");
    }
    leaks.assert_none();
}

#[test]
fn no_refusal_of_an_address_shows_its_password() {
    let mut leaks = Leaks::default();
    let (url, nowhere) = (url(), &*NOWHERE);
    for servers in [&url, &format!("ada:{PASSWORD}@{nowhere}"), &format!("redis://{nowhere}?password={PASSWORD}")] {
        let said = refused(&mut leaks, "get k", &[("RAFTKV_SERVERS", servers)]);
        assert!(said.contains("log in with --user (--server or RAFTKV_SERVERS)"), "{said}");
    }
    let help = refused(&mut leaks, "node --help", &[]);
    for option in address_options(&help) {
        let variable = format!("RAFTKV_NODE_{}", option.to_uppercase().replace('-', "_"));
        refused(&mut leaks, "config check --id 1", &[(&variable, &url)]);
    }
    for line in [
        format!("client {url}"),
        format!("ready {url}"),
        format!("member add 2={url}"),
        format!("member move 2 {url}"),
        format!("member replace 1 2 {url}"),
        format!("certs add certs 2={url}"),
        format!("--server={url} get k"),
        format!("-u {url} get k"),
        format!("get k -h {url}"),
        format!("backup saved --passphrase={PASSWORD}"),
    ] {
        refused(&mut leaks, &line, &[]);
    }
    for line in [format!("ready {url}"), format!("config check --id 1 --peer 2={url}")] {
        let said = refused(&mut leaks, &line, &[]);
        assert!(said.contains("takes no user and password") && !said.contains("--user"), "{said}");
    }
    let etcd = format!("etcd --listen-peer-urls http://{nowhere} --initial-advertise-peer-urls http://{nowhere}");
    let with_clients = format!("{etcd} --listen-client-urls http://{nowhere} --advertise-client-urls http://{nowhere}");
    refused(&mut leaks, &format!("{etcd} --listen-client-urls {url}"), &[]);
    refused(&mut leaks, &with_clients, &[("ETCD_INITIAL_CLUSTER", &format!("default={url}"))]);
    leaks.assert_none();
}
