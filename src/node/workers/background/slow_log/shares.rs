//! Finds the clients with the largest shares of the node's recent work. Pure.

use std::net::IpAddr;
use std::time::Duration;

use raftkv_api::ClientShare;
use raftkv_api::access::Caller;
use raftkv_interthread::client_shares::RecentCosts;

/// It also bounds the samples of a metric.
const SHARES_MAX: usize = 5;
/// A shorter time would turn one request into a high rate.
const RATE_TIME_MIN: Duration = Duration::from_secs(1);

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
        let mut share = ClientShare::default();
        share.user = user;
        share.address = (!address.is_unspecified()).then(|| address.to_string());
        share.permille = (bytes * 1000 / total_bytes) as u32;
        share.cost_bytes_per_second = bytes * 1000 / recent.time.max(RATE_TIME_MIN).as_millis() as u64;
        shares.push(share);
    }
    shares
}

#[cfg(test)]
mod tests {
    use raftkv_interthread::events::Requester;

    use super::*;

    #[test]
    fn the_credentials_of_a_user_count_together_and_its_addresses_do_not() {
        let client = |caller, host| Requester::new(Caller(caller), [10, 0, 0, host].into());
        let mut clients = vec![(client(1, 2), 500), (client(1, 1), 400), (client(2, 1), 400)];
        clients.extend((1..10).map(|host| (client(0, host), u64::from(host) * 2)));
        let recent = RecentCosts { clients, total_bytes: 2000, time: Duration::from_secs(4) };
        let shares = largest(&recent, |caller| (!caller.is_anonymous()).then(|| "ann".to_string()));
        assert_eq!(shares.iter().map(|share| share.permille).collect::<Vec<_>>(), [400, 250, 9, 8, 7]);
        assert_eq!((shares[0].user.as_deref(), shares[0].address.as_deref()), (Some("ann"), Some("10.0.0.1")));
        assert_eq!(shares[0].cost_bytes_per_second, 200);
    }
}
