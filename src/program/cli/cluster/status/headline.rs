//! The first line of `raftkv status` at a terminal.

use raftkv_api::MemberList;
use raftkv_client::{Error, Leading};
use raftkv_health::check::{Answers, AskedNode, StorageAnswer};
use raftkv_health::headline::Headline;

use super::storage::Stored;

pub fn line(stored: &Stored<'_>, leading: Option<&Leading>, members: Option<&MemberList>) -> String {
    let nodes = stored.nodes.iter().map(|(seen, storage)| AskedNode {
        id: seen.id,
        address: &seen.address,
        status: seen.status.as_ref().map_err(Error::why),
        storage: match storage {
            Some(storage) => StorageAnswer::Report(storage),
            None if stored.is_denied => StorageAnswer::Denied,
            None => StorageAnswer::Unavailable,
        },
    });
    let answers = Answers { nodes: nodes.collect(), leader: leading.map(|leading| leading.id), members };
    format!("{}\n\n", Headline::from_answers(&answers).text)
}
