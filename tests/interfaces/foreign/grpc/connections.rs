//! The limits on the connections of gRPC, and their ends.

use super::*;

#[test]
fn a_displaced_connection_gets_a_goaway_that_names_its_last_call() {
    let site = Site::prepare(1).start(&["--http-connections-max", "1"]);
    let mut first = GrpcClient::to(&site.http(1));
    first.put("k", "v");
    site.succeed("curl -f $HTTP/livez");
    assert_eq!(first.await_goaway(), (1, 0));
}
