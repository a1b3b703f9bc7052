//! redis-rs, in both versions of the protocol, on the node at $NODE.

use redis::{Client, RedisResult, TypedCommands};

fn main() -> RedisResult<()> {
    for protocol in [2, 3] {
        let url = format!("redis://{}/?protocol={protocol}", std::env::var("NODE").unwrap());
        let store = &mut Client::open(url)?.get_connection()?;
        store.flushdb()?;
        (0..50).try_for_each(|at| store.set_ex(format!("k{at}"), at, 100))?;
        assert_eq!(store.get("absent")?, None);
        assert_eq!(store.scan_match::<_, String>("k*")?.count(), 50);
        let sums: (i64, i64) =
            redis::transaction(store, &["k7"], |store, queue| queue.incr("k7", 1).decr("k8", 1).query(store))?;
        assert_eq!(sums, (8, 7));
        store.set("done", "yes")?;
    }
    Ok(())
}
