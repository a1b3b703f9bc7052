//! The state and the events that the threads of a node share. `replica` and `net` know each other only through this crate.
//!
//! | module | content |
//! |---|---|
//! | [`events`], `charge` | the events between consensus and the event loops; a request's part of an admission window |
//! | [`reads`] | the applied state, as other threads read it |
//! | [`open_lists`] | the records that large reads hold, and their share of the memory |
//! | [`watch_index`], [`range_index`] | the watched ranges, and the signals for their changes |
//! | [`subscribers`], [`script_jobs`] | the notifications for the subscribers of channels; the jobs of the script worker |
//! | [`lease_ends`] | the ends of the leases that the leader renews without a write |
//! | [`light_writers`] | whether a client needs short queues |
//! | [`status`], [`users`] | the facts that consensus publishes about the node, and about its knowledge of the users |
//! | [`quota`], [`call_limits`] | the use of the storage quota; the operator's limits for etcd's clients |
//! | [`memory_shares`] | what may take the node's memory, and how much |
//! | [`foreign_addresses`], [`peer_suffix`] | the addresses that may lead to a copy of this cluster; the DNS suffix of the others |
//! | [`defragment_calls`] | the calls of etcd's Defragment that wait for consensus |
//! | [`fair_queue`] | the order in which the waiting work of clients is served |
//! | [`client_shares`] | the recent cost of each client, for operators |
//! | [`load_samples`] | the rates and latencies of the last hour, for the live page |
//! | [`cluster_events`] | the recent elections, outages and changes of members, for operators |
//! | [`counters`] | the counts of refusals, logins, health checks and watches |
//! | [`audit`] | the events of the audit log |

pub mod audit;
pub mod call_limits;
mod charge;
pub mod client_shares;
pub mod cluster_events;
pub mod counters;
pub mod defragment_calls;
pub mod events;
pub mod fair_queue;
pub mod foreign_addresses;
pub mod lease_ends;
pub mod light_writers;
pub mod load_samples;
pub mod memory_shares;
pub mod open_lists;
pub mod peer_suffix;
pub mod quota;
pub mod range_index;
pub mod reads;
pub mod script_jobs;
pub mod status;
pub mod subscribers;
pub mod users;
pub mod watch_index;

/// The parts of a node that several threads use. Each part has its own synchronisation.
#[derive(Debug, Default)]
pub struct SharedState {
    pub served: reads::Served,
    pub open_lists: std::sync::Arc<open_lists::OpenLists>,
    pub status: status::NodeStatus,
    pub memory: memory_shares::PublishedMemory,
    pub call_limits: call_limits::CallLimits,
    pub foreign_addresses: foreign_addresses::ForeignAddresses,
    /// The names by which the node's log calls its options.
    pub option_names: raftkv_base::OptionNames,
    pub light_writers: light_writers::LightWriters,
    pub watch_index: watch_index::WatchIndex,
    pub subscribers: subscribers::SubscriberInterest,
    pub read_samples: reads::ReadSamples,
    pub client_shares: client_shares::ClientShares,
    pub load_samples: load_samples::LoadSamples,
    pub cluster_events: cluster_events::ClusterEvents,
    pub refusals: counters::RefusalCounts,
    pub health_counters: counters::HealthCounters,
    pub access_counters: counters::AccessCounters,
    pub watch_counters: std::sync::Arc<counters::WatchCounters>,
}
