//! The writer for the libraries in Rust. `../test_failover.py` describes its arguments, input and output.

use std::time::Duration;

use redis::TypedCommands;

const TIMEOUT: Duration = Duration::from_secs(2);

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

fn main() -> Outcome<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (library, addresses) = arguments.split_first().ok_or("usage: writer LIBRARY HOST:PORT...")?;
    match library.as_str() {
        "raftkv" => with_raftkv(addresses),
        "redis-rs" => with_redis_rs(addresses),
        "etcd-client" => with_etcd_client(addresses),
        _ => Err(format!("unknown library: {library}").into()),
    }
}

fn serve<Response>(mut write: impl FnMut(&str) -> Outcome<Response>) -> Outcome<()> {
    for key in std::io::stdin().lines() {
        match write(&key?) {
            Ok(_) => println!("ok"),
            Err(error) => {
                eprintln!("{error}");
                println!("failed");
            }
        }
    }
    Ok(())
}

/// Connects to the next address after each error.
fn serve_in_rotation<Connection, Response>(
    addresses: &[String],
    connect: impl Fn(&str) -> Outcome<Connection>,
    write: impl Fn(&mut Connection, &str) -> Outcome<Response>,
) -> Outcome<()> {
    let mut addresses = addresses.iter().cycle();
    let mut working = None;
    serve(|key| {
        let mut connection = match working.take() {
            Some(connection) => connection,
            None => connect(addresses.next().ok_or("no address")?)?,
        };
        write(&mut connection, key)?;
        working = Some(connection);
        Ok(())
    })
}

fn with_raftkv(addresses: &[String]) -> Outcome<()> {
    let mut client = raftkv_client::Client::from_addresses(addresses.iter().map(String::as_str));
    serve(|key| Ok(client.put(key.to_owned(), "stored")?))
}

/// The library's `Sentinel` refuses a node, because `ROLE` does not answer `sentinel`.
fn with_redis_rs(addresses: &[String]) -> Outcome<()> {
    let connect = |address: &str| {
        let connection = redis::Client::open(format!("redis://{address}"))?.get_connection_with_timeout(TIMEOUT)?;
        connection.set_read_timeout(Some(TIMEOUT))?;
        Ok(connection)
    };
    serve_in_rotation(addresses, connect, |connection, key| Ok(connection.set(key, "stored")?))
}

/// With several endpoints, the library keeps sending a share of its calls to the failed node.
fn with_etcd_client(addresses: &[String]) -> Outcome<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let options = etcd_client::ConnectOptions::new().with_timeout(TIMEOUT).with_connect_timeout(TIMEOUT);
    serve_in_rotation(
        addresses,
        |address| Ok(runtime.block_on(etcd_client::Client::connect([address], Some(options.clone())))?),
        |client, key| Ok(runtime.block_on(client.put(key, "stored", None))?),
    )
}
