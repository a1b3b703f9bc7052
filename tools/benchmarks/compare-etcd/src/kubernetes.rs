//! The requests of kube-apiserver: paged lists, and updates under a condition on the revision.

use std::time::Instant;

use bytes::Bytes;
use serde_json::json;

use crate::etcd::{Etcd, KeyValue, RangeRequest};
use crate::grpc::Failure;
use crate::{Arguments, key};

/// Lists the keys of the load, and prints the time as JSON. A missing key or a wrong size fails the run.
pub async fn time_list(arguments: &Arguments, endpoint: &str, page_keys: i64) -> Result<(), Failure> {
    let mut client = Etcd::connect(endpoint).await?;
    let (begun, mut value_bytes) = (Instant::now(), 0);
    let first = RangeRequest { limit: page_keys, ..all_keys(arguments) };
    list(&mut client, first, arguments.keys, |object| value_bytes += object.value.len() as u64).await?;
    let elapsed_ms = begun.elapsed().as_secs_f64() * 1000.0;
    if value_bytes != arguments.keys * arguments.value_bytes as u64 {
        return Err(format!("the values have {value_bytes} bytes in all; preload with the same --value-bytes").into());
    }
    println!("{}", json!({ "elapsed_ms": elapsed_ms }));
    Ok(())
}

/// The mod revision of each key of the load, by the key's number.
pub async fn revisions(client: &mut Etcd, arguments: &Arguments) -> Result<Vec<i64>, Failure> {
    let mut revisions = Vec::new();
    let first = RangeRequest { keys_only: true, ..all_keys(arguments) };
    list(client, first, arguments.keys, |object| revisions.push(object.mod_revision)).await?;
    Ok(revisions)
}

fn all_keys(arguments: &Arguments) -> RangeRequest {
    RangeRequest { key: key(0), range_end: key(arguments.keys), ..RangeRequest::default() }
}

/// Each further page starts after the last key, and reads at the revision of the first page.
async fn list(
    client: &mut Etcd,
    mut request: RangeRequest,
    expected_keys: u64,
    mut visit: impl FnMut(&KeyValue),
) -> Result<(), Failure> {
    let mut keys = 0;
    loop {
        let page = client.range(request.clone()).await?;
        page.kvs.iter().for_each(&mut visit);
        keys += page.kvs.len() as u64;
        let Some(last) = page.kvs.last().filter(|_| page.more) else { break };
        request.key = Bytes::from([&last.key[..], b"\0"].concat());
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
    }
    if keys != expected_keys {
        return Err(format!("the list has {keys} of {expected_keys} keys; write them first with --preload").into());
    }
    Ok(())
}
