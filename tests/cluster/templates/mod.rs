//! Runs the commands and variables of the compose file and of the StatefulSet as plain processes.

mod hosts;

use std::collections::BTreeMap;

use hosts::{Container, Hosts};
use serde_json::Value;
use yaml_rust2::{Yaml, YamlLoader};

use crate::common::eventually;
use crate::common::secluded;
use crate::common::site::Site;

const COMPOSE: &str = include_str!("../../../tools/packaging/compose.yaml");
const KUBERNETES: &str = include_str!("../../../tools/packaging/kubernetes.yaml");
const NAMESPACE: &str = "shop";

/// The text of a string or a number.
fn text(value: &Yaml) -> String {
    value.as_i64().map_or_else(|| value.as_str().expect("the file has this field").to_string(), |n| n.to_string())
}

fn list(value: &Yaml) -> &[Yaml] {
    value.as_vec().expect("the file has this list")
}

fn words(value: &Yaml) -> Vec<String> {
    list(value).iter().map(text).collect()
}

/// The services of the compose file. `join` is the variable `JOIN` of the operator's shell.
fn of_compose(join: &str) -> Vec<Container> {
    let file = YamlLoader::load_from_str(COMPOSE).unwrap().remove(0);
    let container = |(name, service): (&Yaml, &Yaml)| {
        let field = |key: &str| if service[key].is_badvalue() { &service["<<"][key] } else { &service[key] };
        let variables = field("environment").as_hash().unwrap().iter();
        Container {
            hostname: text(field("hostname")),
            dns_name: text(name),
            user: text(field("user")),
            volume: text(&field("volumes")[0]).split_once(':').map(|(name, path)| (name.into(), path.into())).unwrap(),
            arguments: words(field("command")),
            variables: variables.map(|(name, value)| (text(name), text(value).replace("${JOIN:-}", join))).collect(),
            probes: vec![words(&field("healthcheck")["test"])[1..].to_vec()],
        }
    };
    file["services"].as_hash().unwrap().iter().map(container).collect()
}

fn object(kind: &str, name: &str) -> Yaml {
    let mut objects = YamlLoader::load_from_str(KUBERNETES).unwrap().into_iter();
    objects.find(|object| text(&object["kind"]) == kind && text(&object["metadata"]["name"]) == name).unwrap()
}

/// The pods of the StatefulSet. `join` is the value in the ConfigMap.
fn of_kubernetes(join: &str) -> Vec<Container> {
    let set = &object("StatefulSet", "raftkv")["spec"];
    let service = text(&set["serviceName"]);
    assert_eq!(object("Service", &service)["spec"]["publishNotReadyAddresses"].as_bool(), Some(true));
    assert_eq!(text(&set["podManagementPolicy"]), "Parallel");
    let pod = &set["template"]["spec"];
    let (container, user) = (&pod["containers"][0], &pod["securityContext"]);
    let probe = |name: &str| {
        let get = &container[name]["httpGet"];
        let port = list(&container["ports"]).iter().find(|port| port["name"] == get["port"]).unwrap();
        let url = format!("http://127.0.0.1:{}{}", text(&port["containerPort"]), text(&get["path"]));
        ["curl", "-qfsS", "-m", "5", &url].map(String::from).to_vec()
    };
    let mount = &container["volumeMounts"][0];
    let pod = |ordinal| Container {
        hostname: format!("raftkv-{ordinal}"),
        dns_name: format!("raftkv-{ordinal}.{service}.{NAMESPACE}.svc"),
        user: format!("{}:{}", text(&user["runAsUser"]), text(&user["runAsGroup"])),
        volume: (format!("{}-raftkv-{ordinal}", text(&mount["name"])), text(&mount["mountPath"])),
        arguments: words(&container["args"]),
        variables: variables_of_pod(list(&container["env"]), &format!("raftkv-{ordinal}"), join),
        probes: ["startupProbe", "livenessProbe", "readinessProbe"].map(probe).to_vec(),
    };
    (0..set["replicas"].as_i64().unwrap()).map(pod).collect()
}

/// Kubernetes replaces `$(NAME)` with the value of an earlier variable.
fn variables_of_pod(entries: &[Yaml], pod: &str, join: &str) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::<String, String>::new();
    for entry in entries {
        let field = entry["valueFrom"]["fieldRef"]["fieldPath"].as_str();
        let value = if field == Some("metadata.namespace") {
            NAMESPACE.to_string()
        } else if field == Some("metadata.name") {
            pod.to_string()
        } else if entry["valueFrom"]["configMapKeyRef"]["optional"].as_bool() == Some(true) {
            join.to_string()
        } else {
            variables
                .iter()
                .fold(text(&entry["value"]), |text, (name, value)| text.replace(&format!("$({name})"), value))
        };
        variables.insert(text(&entry["name"]), value);
    }
    variables
}

fn await_voters(hosts: &mut Hosts, containers: &[Container]) {
    let expected: Vec<String> =
        containers.iter().zip(1..).map(|(container, id)| format!("{id} {}:5001 voter", container.dns_name)).collect();
    eventually("all nodes vote", || {
        let Ok(listed) = hosts.exec(1, &["raftkv", "member", "list", "--json"]) else { return false };
        let listed: Value = listed.parse().unwrap();
        let row =
            |member: &Value| format!("{} {} {}", member["id"], member["address"], member["role"]).replace('"', "");
        listed["members"].as_array().unwrap().iter().map(row).eq(expected.iter().cloned())
    });
    for (index, container) in containers.iter().enumerate() {
        for probe in &container.probes {
            eventually(&format!("{probe:?} passes"), || hosts.exec(index, probe).is_ok());
        }
    }
}

/// Forms a cluster, and lets its first node lose the volume twice. The node first returns by itself, and then as a new member.
fn form_and_replace(template: fn(&str) -> Vec<Container>) {
    let containers = template("");
    let mut hosts = Hosts::prepare(&containers);
    containers.iter().enumerate().for_each(|(index, container)| hosts.start(index, container));
    await_voters(&mut hosts, &containers);
    hosts.raftkv(0, "put k kept");

    hosts.stop(0);
    hosts.delete_volume(&containers[0]);
    hosts.start(0, &containers[0]);
    assert_eq!(hosts.raftkv(0, "get k"), "kept\n", "the node forms no cluster of its own");
    eventually("the node has rejoined", || hosts.logs().contains("node 1 has rejoined"));
    await_voters(&mut hosts, &containers);

    hosts.raftkv(1, "member remove 1");
    hosts.stop(0);
    hosts.delete_volume(&containers[0]);
    hosts.start(0, &template(&format!("{}:5001", containers[1].dns_name))[0]);
    await_voters(&mut hosts, &containers);

    // The new node counts in the majority, also after a start without the address to join.
    hosts.stop(0);
    hosts.start(0, &containers[0]);
    hosts.stop(2);
    hosts.raftkv(0, "put other written");
    assert_eq!(hosts.raftkv(0, "get k"), "kept\n");
    assert!(!hosts.logs().contains("RAFTKV_"), "no variable causes a warning");
}

#[test]
fn the_compose_file_forms_a_cluster_that_survives_a_lost_volume() {
    secluded::run(secluded::NETWORK, || form_and_replace(of_compose));
}

#[test]
fn the_stateful_set_forms_a_cluster_that_survives_a_lost_volume() {
    secluded::run(secluded::NETWORK, || form_and_replace(of_kubernetes));
}

#[test]
fn each_source_of_options_takes_the_id_from_the_name_of_the_host() {
    secluded::run(&["--uts"], || {
        let site = Site::prepare(1);
        for (command, status_without_ordinal) in [
            ("raftkv config check --json --id hostname", 2),
            ("RAFTKV_NODE_ID=hostname raftkv config check --json", 10),
            ("echo 'id = \"hostname\"' > n.toml; raftkv config check --json --config n.toml", 10),
        ] {
            let shown: Value = site.succeed(&format!("hostname kv-4; {command}")).parse().unwrap();
            assert_eq!(shown["id"]["values"][0], "5");
            site.expect(&format!("hostname kv4; {command}"), status_without_ordinal, "'kv4' ends with no ordinal");
        }
    });
}
