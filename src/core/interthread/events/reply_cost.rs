//! The memory that a reply holds while it waits for its client.

use bytes::Bytes;
use raftkv_api::{ActionResult, Change, Error, Outcome, Reply, ScanPage, TransactionResult};

/// Memory of a result without its keys and values.
const RESULT_OVERHEAD_BYTES: usize = 128;
/// Memory of a slow request with its texts and its spans.
const SLOW_REQUEST_COST_BYTES: usize = 1024;

/// Memory of a waiting reply, in bytes.
pub fn reply_cost_bytes(reply: &Reply) -> usize {
    result_cost_bytes(&reply.result)
}

/// Memory of a waiting result, in bytes.
pub fn result_cost_bytes(result: &Result<Outcome, Error>) -> usize {
    let held = match result {
        Ok(Outcome::WriteGroup(results)) => {
            let extra_bytes = |result: &Result<Outcome, Error>| match result {
                Ok(Outcome::Transaction(_) | Outcome::Script(_)) => result_cost_bytes(result),
                Ok(_) => 0,
                Err(error) => error.message.len(),
            };
            results.len() * RESULT_OVERHEAD_BYTES + results.iter().map(extra_bytes).sum::<usize>()
        }
        Ok(Outcome::Value { found: Some(found), .. }) => found.value.held_bytes(),
        Ok(Outcome::Keys { keys, .. }) => keys.iter().map(|key| key.len() + size_of::<Bytes>()).sum(),
        Ok(Outcome::Scanned { page, .. }) => page_held_bytes(page),
        Ok(Outcome::Changes { page, .. }) => {
            page.changes.iter().map(Change::cost_bytes).sum::<usize>() + size_of_val(&page.changes[..])
        }
        Ok(Outcome::WatchSet { page, .. }) => page.cost_bytes(),
        Ok(Outcome::Transaction(result)) => result_held_bytes(result),
        Ok(Outcome::Routine(result)) => result.returned.read_bytes(),
        Ok(Outcome::Script(reply)) => reply.len(),
        Ok(Outcome::Latency(latency)) => size_of_val(&latency.stages[..]),
        Ok(Outcome::Load(load)) => {
            let histograms = load.samples.iter().flat_map(|sample| [&sample.read_latency, &sample.write_latency]);
            size_of_val(&load.samples[..]) + histograms.map(|buckets| size_of_val(&buckets[..])).sum::<usize>()
        }
        Ok(Outcome::Writes { written, .. }) => size_of_val(&written[..]),
        Ok(Outcome::ImageChunk(chunk)) => chunk.data.len(),
        Ok(Outcome::Log(page)) => page.cost_bytes(),
        Ok(Outcome::Report(report)) => {
            let facts = report.facts.iter().map(|(name, value)| name.len() + value.len() + 2 * size_of::<String>());
            let log = report.log.iter().map(|line| line.len() + size_of::<String>());
            facts.chain(log).sum()
        }
        Ok(Outcome::Slow(list)) => list.requests.len() * SLOW_REQUEST_COST_BYTES,
        Ok(Outcome::Trace(timelines)) => timelines.iter().map(|timeline| size_of_val(&timeline.spans[..])).sum(),
        Ok(Outcome::Members(list)) => size_of_val(&list.members[..]),
        _ => 0,
    };
    held + RESULT_OVERHEAD_BYTES
}

fn page_held_bytes(page: &ScanPage) -> usize {
    page.cost_bytes() + size_of_val(&page.pairs[..])
}

fn result_held_bytes(TransactionResult { unmet, results, .. }: &TransactionResult) -> usize {
    let read = results.iter().map(|result| match result {
        ActionResult::Value(Some(found)) => found.value.held_bytes(),
        ActionResult::Scanned(page) => page_held_bytes(page),
        _ => 0,
    });
    let unmet = unmet.iter().flat_map(|unmet| &unmet.found).map(|found| found.value.held_bytes());
    read.chain(unmet).sum::<usize>() + size_of_val(&results[..])
}

#[cfg(test)]
mod tests {
    use raftkv_api::{Found, RecordMaker};
    use raftkv_base::Revision;

    use super::*;

    /// Otherwise, a client that does not read its replies could exceed its limit by far, with long keys and short
    /// values.
    #[test]
    fn a_reply_costs_all_its_memory_including_the_key() {
        let revision = Revision(1);
        let value = RecordMaker::default().create(&[b'k'; 4096], b"v", revision).into();
        let found = Some(Found { value, create_revision: revision, mod_revision: revision, version: 1 });
        let reply = Reply { result: Ok(Outcome::Value { revision, found }), leader: None };
        assert!(reply_cost_bytes(&reply) > 4096, "{}", reply_cost_bytes(&reply));
    }
}
