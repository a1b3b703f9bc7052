//! The files of `tools/package`, made of the program under test. Each package runs outside of the checkout.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command};

use crate::common::site::Site;
use crate::common::{RAFTKV, free_ports, has, has_python_with_toml, skip};

#[test]
fn the_archive_the_deb_and_the_image_each_run_a_cluster() {
    if !has("umoci") || !has("dpkg-deb") || !rustix::process::geteuid().is_root() {
        return skip("it needs umoci, dpkg-deb, and root for chroot");
    }
    if !has_python_with_toml() || !has_notices_of_rust() {
        return skip("the licence notices need Python 3.11, and a Rust from rustup");
    }
    let site = Site::prepare(1);
    site.succeed(&format!("tar -xzf \"$('{}/tools/package' out)\"; mv raftkv-* archive", env!("CARGO_MANIFEST_DIR")));
    assert_eq!(site.succeed("cd out; sha256sum --check SHA256SUMS").lines().count(), 3);
    check_archive(&site);
    check_deb(&site);
    check_image(&site);
    check_loadgen(site);
}

fn has_notices_of_rust() -> bool {
    let output = Command::new("rustc").arg("--print=sysroot").output().unwrap();
    Path::new(String::from_utf8_lossy(&output.stdout).trim()).join("share/doc/rust/COPYRIGHT-library.html").exists()
}

fn check_archive(site: &Site) {
    site.succeed("cd archive; ls Containerfile compose.yaml kubernetes.yaml lib/systemd/system/raftkv.service");
    site.succeed("cd archive; ls README Containerfile.etcd lib/systemd/system/raftkv-etcd.service chart/Chart.yaml");
    // In the repository, this file is a link.
    site.succeed("cd archive; test -f chart/alerts.yml; test ! -L chart/alerts.yml");
    check_notices(site, "archive/share/raftkv/licenses");
    site.succeed("cd archive/share; ls man/man1/raftkv-node.1 raftkv/alerts.yml bash-completion/completions/raftkv");
    let options = site.succeed("cd archive; bin/raftkv config check --id 1 --config share/raftkv/raftkv.toml");
    assert!(options.lines().any(|line| line.split_whitespace().take(2).eq(["auto-rejoin", "true"])), "{options}");
    site.expect("printf 'PUT a stored\\nGET a\\n' | archive/bin/raftkv demo --timeout-ms 60000", 0, "stored");
}

fn check_notices(site: &Site, folder: &str) {
    site.succeed(&format!("cd {folder}; ls raftkv.txt glibc/LGPL-2.1 libgcc/copyright rust/COPYRIGHT-library.html"));
    site.succeed(&format!("cd {folder}; grep 'apt-get source glibc=2' README; grep 'Lua.org, PUC-Rio' libraries.txt"));
    site.succeed(&format!("grep '^hdrhistogram ' {folder}/libraries.txt"));
    let bill: serde_json::Value = serde_json::from_str(&site.succeed(&format!("cat {folder}/sbom.cdx.json"))).unwrap();
    for name in ["glibc", "libgcc", "Rust's standard library", "AWS-LC", "Lua", "mimalloc", "nghttp2", "rustls"] {
        let component = bill["components"].as_array().unwrap().iter().find(|component| component["name"] == name);
        let version = component.and_then(|component| component["version"].as_str());
        assert!(version.is_some_and(|version| version.starts_with(char::is_numeric)), "{name}: {version:?}");
    }
}

fn check_deb(site: &Site) {
    site.succeed("dpkg-deb --raw-extract out/*.deb deb; cd deb; md5sum --check --quiet DEBIAN/md5sums");
    site.succeed("cd deb/usr/share; ls man/man1/raftkv.1.gz zsh/vendor-completions/_raftkv");
    site.expect("cat deb/usr/lib/systemd/system/raftkv.service", 0, "\nExecStart=/usr/bin/raftkv node");
    site.expect("cat deb/usr/share/raftkv/etcd.conf", 0, "\nExecStart=/usr/lib/raftkv/etcd ");
    assert_eq!(site.succeed("grep -r /usr/local deb/usr/lib/systemd || true"), "");
    site.succeed("diff -r archive/share/raftkv/licenses deb/usr/share/raftkv/licenses");
    // dpkg would stop each upgrade that changes an edited conffile. The script postinst copies the file instead.
    site.succeed("cd deb; test -f usr/share/raftkv/raftkv.toml; test -d etc/raftkv; test ! -e DEBIAN/conffiles");
    // The rule for the audit log is inactive.
    site.succeed("cd deb; test -f usr/share/raftkv/audit.logrotate; test ! -e etc/logrotate.d");
    // The package takes neither a file nor the name of an installed etcd.
    assert_eq!(site.succeed("cd deb; find etc usr ! -type d ! -path '*raftkv*'"), "");
    assert_eq!(site.succeed("dpkg-deb --field out/*.deb Conflicts Replaces Provides Breaks"), "");
    run_as_etcd(site, &[site.path("deb/usr/lib/raftkv/etcd").to_str().unwrap()]);
}

fn check_image(site: &Site) {
    site.succeed("mkdir layout; tar -C layout -xf out/*.oci.tar");
    site.succeed(concat!("umoci unpack --image layout:", env!("CARGO_PKG_VERSION"), " image"));
    let config: serde_json::Value = serde_json::from_str(&site.succeed("cat image/config.json")).unwrap();
    assert_eq!(config["process"]["user"]["uid"], 0);
    assert_eq!(config["process"]["cwd"], "/var/lib/etcd");
    assert!(config["process"]["env"].as_array().unwrap().contains(&"RAFTKV_IMAGE_WORKDIR=/var/lib/etcd".into()));
    site.succeed("diff -r archive/share/raftkv/licenses image/rootfs/usr/local/share/raftkv/licenses");
    assert_eq!(site.succeed("stat -c %u image/rootfs/var/lib/raftkv"), "5001\n");
    // A container engine provides the devices.
    site.succeed("mkdir image/rootfs/dev; mknod image/rootfs/dev/urandom c 1 9");
    run_as_etcd(site, &["chroot", "image/rootfs", config["process"]["args"][0].as_str().unwrap()]);
}

/// `tools/package` takes the `loadgen` that lies beside the program.
fn check_loadgen(site: Site) {
    if !Path::new(RAFTKV).with_file_name("loadgen").exists() {
        return skip("its part for raftkv-loadgen needs `cargo build -p loadgen`");
    }
    site.expect("cat archive/share/raftkv/licenses/sbom.cdx.json", 0, "pkg:generic/raftkv-loadgen@");
    let mut site = site.start(&[]);
    site.cluster.leader();
    let options = "--preload --keys 3 --connections 1 --warmup-s 0 --duration-s 0.1 --timeout-ms 60000";
    for folder in ["archive/bin", "deb/usr/bin", "chroot image/rootfs /usr/local/bin"] {
        site.expect(&format!("{folder}/raftkv-loadgen {options}"), 0, "the run leaves its keys");
    }
}

struct KilledOnDrop(Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        // An error means that the process has ended already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Starts three members, writes at the first, and reads at the last.
fn run_as_etcd(site: &Site, program: &[&str]) {
    let addresses: Vec<_> = free_ports(6).into_iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let (peers, clients) = addresses.split_at(3);
    let cluster = format!("m0=http://{},m1=http://{},m2=http://{}", peers[0], peers[1], peers[2]);
    let _members = [0, 1, 2].map(|member| {
        let mut command = Command::new(program[0]);
        command.args(&program[1..]).current_dir(site.path(""));
        command.args([
            format!("--name=m{member}"),
            format!("--initial-cluster={cluster}"),
            format!("--listen-peer-urls=http://{}", peers[member]),
            format!("--initial-advertise-peer-urls=http://{}", peers[member]),
            format!("--listen-client-urls=http://{}", clients[member]),
            format!("--advertise-client-urls=http://{}", clients[member]),
        ]);
        KilledOnDrop(command.stderr(File::create(site.path(&format!("m{member}.log"))).unwrap()).spawn().unwrap())
    });
    site.succeed(&format!("raftkv status --wait --server {} --timeout-ms 60000 || ! cat m?.log", peers.join(",")));
    site.succeed(&format!("raftkv put a stored --server {} --timeout-ms 60000", peers[0]));
    site.expect(&format!("raftkv get a --server {} --timeout-ms 60000", peers[2]), 0, "stored");
}
