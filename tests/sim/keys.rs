//! The one key space of all clients, in the order of its keys. One model judges all of it.
//!
//! | keys | writers | why not everybody writes them |
//! |---|---|---|
//! | [`UNREAD`] | the plain clients | A fault changes its value in the memory of one node, so no client may read it. |
//! | [`BULK_PREFIX`] | the filler | Their values would fill a page, so other clients read only their names. |
//! | `greedy`, `k0` to `k4` | the greedy client; the plain clients | The search for a linearizable order must know each write. |
//! | `lock/`, `raised` | the candidates of raftkv's lock and of etcd's; the counters | A foreign write would break their protocols. |
//! | `probe` | the probe of `availability` | It is only deleted, and never exists. |
//! | [`SHARED_KEYS`] | transactions, routines, tenants, limited users and etcd's clients | |
//!
//! So any client may read or watch a range that begins at `k` or later, and delete one that begins at `t` or later. Such a range needs
//! no end.

pub const UNREAD: &[u8] = b"a-unread";
pub const BULK_PREFIX: &str = "b/";

/// The home of some users. Its end, `t0`, is a key too.
pub const HOME: &str = "t/";

/// `t1` is the prefix of two keys, which end with the lowest and the highest byte. The keys that end in 3 or 4 mostly hold numbers.
pub const SHARED_KEYS: [&[u8]; 10] = [b"t/0", b"t/1", b"t/3", b"t0", b"t1", b"t1\0", b"t1\xff", b"t2", b"t3", b"t4"];
