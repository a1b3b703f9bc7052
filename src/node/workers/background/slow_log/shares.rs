//! Finds the clients with the largest shares of the node's recent work. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use raftkv_api::ClientShare;
use raftkv_api::access::Caller;
use raftkv_interthread::client_shares::{RecentCosts, SeenActivity};
use raftkv_interthread::events::Requester;

/// It also bounds the samples of a metric.
pub(super) const SHARES_MAX: usize = 5;
/// A shorter time would turn one request into a high rate.
const RATE_TIME_MIN: Duration = Duration::from_secs(1);
/// Many samples find no request. A request is usual only if it has this part of all samples, or a rare one could pass for it.
const USUAL_ONE_IN: u64 = 8;

/// The credentials of a user at one address count together. The largest share comes first.
pub(super) fn largest(recent: &RecentCosts, user_of: impl Fn(Caller) -> Option<String>) -> Vec<ClientShare> {
    let mut clients: Vec<((IpAddr, Option<String>), u64)> = Vec::new();
    for (requester, bytes) in &recent.clients {
        let client = (requester.address(), user_of(requester.caller));
        match clients.iter_mut().find(|(known, _)| *known == client) {
            Some((_, sum)) => *sum += bytes,
            None => clients.push((client, *bytes)),
        }
    }
    let total_bytes = recent.total_bytes.max(1);
    let mut shares = Vec::new();
    while shares.len() < SHARES_MAX
        && let Some(position) = (0..clients.len()).max_by_key(|position| clients[*position].1)
    {
        let ((address, user), bytes) = clients.swap_remove(position);
        let is_own = |requester: &Requester| requester.address() == address && user_of(requester.caller) == user;
        let seen = Vec::from_iter(recent.activities.iter().filter(|(of, _)| is_own(of)).map(|(_, seen)| *seen));
        let mut share = ClientShare::default();
        name_activity(&mut share, &seen);
        share.user = user;
        share.address = (!address.is_unspecified()).then(|| address.to_string());
        share.permille = (bytes * 1000 / total_bytes) as u32;
        share.cost_bytes_per_second = bytes * 1000 / recent.time.max(RATE_TIME_MIN).as_millis() as u64;
        shares.push(share);
    }
    shares
}

/// Names the protocol with the most work, and the request with the most work in that protocol.
fn name_activity(share: &mut ClientShare, seen: &[SeenActivity]) {
    let protocols = seen.iter().map(|seen| (seen.activity.protocol, seen.weight_bytes));
    let Some((protocol, protocol_bytes)) = heaviest(protocols) else { return };
    let in_protocol = seen.iter().filter(|seen| seen.activity.protocol == protocol);
    let request = heaviest(in_protocol.filter_map(|seen| Some((seen.activity.request?, seen.weight_bytes))));
    share.protocol = Some(protocol.to_string());
    share.usual_request =
        request.filter(|(_, bytes)| bytes * USUAL_ONE_IN >= protocol_bytes).map(|(name, _)| name.to_string());
}

/// The name with the largest sum of weights, and that sum.
fn heaviest(weights: impl Iterator<Item = (&'static str, u64)>) -> Option<(&'static str, u64)> {
    let mut sums = BTreeMap::new();
    for (name, bytes) in weights {
        *sums.entry(name).or_default() += bytes;
    }
    sums.into_iter().max_by_key(|(_, bytes)| *bytes)
}

#[cfg(test)]
mod tests {
    use raftkv_interthread::client_shares::ClientActivity;

    use super::*;

    #[test]
    fn the_credentials_of_a_user_count_together_and_its_addresses_do_not() {
        let client = |caller, host| Requester::new(Caller(caller), [10, 0, 0, host].into());
        let mut clients = vec![(client(1, 2), 500), (client(1, 1), 400), (client(2, 1), 400)];
        clients.extend((1..10).map(|host| (client(0, host), u64::from(host) * 2)));
        let recent = RecentCosts { clients, activities: Vec::new(), total_bytes: 2000, time: Duration::from_secs(4) };
        let shares = largest(&recent, |caller| (!caller.is_anonymous()).then(|| "ann".to_string()));
        assert_eq!(shares.iter().map(|share| share.permille).collect::<Vec<_>>(), [400, 250, 9, 8, 7]);
        assert_eq!((shares[0].user.as_deref(), shares[0].address.as_deref()), (Some("ann"), Some("10.0.0.1")));
        assert_eq!(shares[0].cost_bytes_per_second, 200);
    }

    #[test]
    fn a_client_is_named_by_its_own_heaviest_protocol_and_by_no_rare_request() {
        let client = |host| Requester::new(Caller::ANONYMOUS, [10, 0, 0, host].into());
        let seen = |host, protocol, request, weight_bytes| {
            (client(host), SeenActivity { activity: ClientActivity { protocol, request }, weight_bytes })
        };
        let activities = vec![
            seen(1, "grpc", Some("Put"), 50),
            seen(1, "redis", Some("put"), 30),
            seen(1, "redis", Some("scan"), 20),
            seen(1, "redis", Some("scan"), 20),
            seen(1, "redis", None, 60),
            seen(2, "http", Some("put"), 10),
            seen(2, "http", None, 900),
        ];
        let clients = vec![(client(1), 3), (client(2), 2), (client(3), 1)];
        let shares = largest(&RecentCosts { clients, activities, ..RecentCosts::default() }, |_| None);
        let named = shares.iter().map(|share| (share.protocol.as_deref(), share.usual_request.as_deref()));
        assert_eq!(Vec::from_iter(named), [(Some("redis"), Some("scan")), (Some("http"), None), (None, None)]);
    }
}
