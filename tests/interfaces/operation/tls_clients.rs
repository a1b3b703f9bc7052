//! TLS with the programs and the files of other systems: OpenSSL with TLS 1.2, nginx, and a Kubernetes Secret.

use std::os::unix::net::UnixStream;
use std::process::{Child, Command};

use crate::common::site::Site;
use crate::common::{eventually, require};

#[test]
fn a_client_with_tls_1_2_needs_its_certificate_too() {
    require!("curl", "openssl");
    let site = Site::prepare(1).secured().start(&[]);
    let talk = "cd certs/client; printf 'PUT a 1\\nQUIT\\n' | openssl s_client -tls1_2 -quiet -verify_return_error \
                -connect $NODE -CAfile ca.pem";
    site.expect(&format!("{talk} -cert cert.pem -key key.pem"), 0, "\nOK\n");
    assert!(!site.expect(talk, 1, "alert").contains("\nOK\n"));
    assert_eq!(site.succeed("curl --tls-max 1.2 $AS_CLIENT https://$HTTP/v1/kv/a"), "1");
    site.expect("curl --tls-max 1.2 --cacert certs/client/ca.pem https://$HTTP/v1/kv/a", 0, "tls_required");
}

struct Nginx(Child);

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Before version 1.23.4, nginx offers no TLS 1.3 to an upstream server by default.
#[test]
fn nginx_connects_with_its_default_versions() {
    require!("nginx", "curl");
    let site = Site::prepare(1).secured().start(&[]);
    let (socket, http) = (site.path("nginx.sock"), site.http(1));
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path tmp;"));
    let configuration = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
         http {{ access_log off; {} server {{ listen unix:{}; location / {{
             proxy_pass https://{http}; proxy_http_version 1.1; proxy_set_header Host $http_host;
             proxy_ssl_certificate certs/client/cert.pem; proxy_ssl_certificate_key certs/client/key.pem;
             proxy_ssl_trusted_certificate certs/client/ca.pem; proxy_ssl_verify on; proxy_ssl_name localhost;
         }} }} }}",
        temporary.concat(),
        socket.display()
    );
    std::fs::write(site.path("nginx.conf"), configuration).unwrap();
    let _nginx = Nginx(
        Command::new("nginx").arg("-p").arg(site.path("")).args(["-e", "stderr", "-c", "nginx.conf"]).spawn().unwrap(),
    );
    eventually("nginx listens", || UnixStream::connect(&socket).is_ok());
    // The second request offers the session of the first one.
    let script =
        "curl -f --unix-socket nginx.sock -o answer -H 'X-Raftkv: 1' -X PUT -d through http://localhost/v1/kv/a
                  curl -f --unix-socket nginx.sock http://localhost/v1/kv/a";
    assert_eq!(site.succeed(script), "through");
}

/// The kubelet links each name into `..data`, and replaces that link for an update.
#[test]
fn a_node_and_a_client_read_and_follow_a_kubernetes_secret() {
    let mount = "mount() {
        mkdir -p $2/..$3; cp $1/cert.pem $2/..$3/tls.crt; cp $1/key.pem $2/..$3/tls.key; cp $1/ca.pem $2/..$3/ca.crt
        cp $1/crl.pem $2/..$3/ca.crl; ln -s ..$3 $2/..new; mv -T $2/..new $2/..data
        for name in tls.crt tls.key ca.crt ca.crl; do ln -sf ..data/$name $2/$name; done
    }";
    let site = Site::prepare(1).secured();
    site.succeed(&format!(
        "{mount}; cp -r certs made; rm certs/node1/*; mount made/node1 certs/node1 1; mount made/node2 secret 1"
    ));
    let site = site.start(&[]);
    site.succeed("raftkv put k v --certs secret");
    site.succeed(&format!("{mount}; raftkv certs revoke made node2; mount made/node1 certs/node1 2"));
    site.cluster.await_log(1, "changed files of the certificates are in use", 1);
    site.expect("raftkv get k --certs secret --timeout-ms 2000", 3, "revoked");
    site.expect(
        "cp -rL secret both; cp made/node1/crl.pem both; raftkv get k --certs both",
        2,
        "both crl.pem and ca.crl",
    );
    site.expect("rm secret/ca.crt; raftkv get k --certs secret", 2, "secret/ca.crt");
}
