use std::net::Ipv4Addr;

use raftkv_base::Random;

use super::*;

const LARGE: u64 = 1 << 20;

fn flow(user: u64, address: u32, connection: u64) -> Flow {
    Flow::new(UserId(user), Ipv4Addr::from(address).into(), connection)
}

/// Each client always has one item with its cost. Returns the share of the first client, in percent.
fn first_share(clients: impl IntoIterator<Item = (Flow, u64)>) -> u64 {
    let mut queue = FairQueue::default();
    for (number, (flow, cost)) in clients.into_iter().enumerate() {
        queue.push(flow, cost, (number, cost));
    }
    let mut served = [0, 0];
    for _ in 0..20_000 {
        let (flow, (number, cost)) = queue.pop().unwrap();
        served[number.min(1)] += cost;
        queue.push(flow, cost, (number, cost));
    }
    (100.0 * served[0] as f64 / (served[0] + served[1]) as f64).round() as u64
}

#[test]
fn more_connections_gain_nothing_against_another_user_or_address() {
    let with_99 = |other: fn(u32) -> Flow| {
        first_share([flow(1, 0, 0)].into_iter().chain((1..100).map(other)).map(|flow| (flow, 100)))
    };
    assert_eq!(with_99(|number| flow(2, number, number.into())), 50);
    assert_eq!(with_99(|number| flow(1, 1, number.into())), 50);
    assert_eq!(with_99(|number| flow(1, 0, number.into())), 1);
}

#[test]
fn shares_count_the_cost_and_not_the_items() {
    for other in [flow(2, 0, 1), flow(1, 1, 1), flow(1, 0, 1)] {
        assert_eq!(first_share([(flow(1, 0, 0), 100), (other, 5000)]), 50, "{other:?}");
    }
}

#[test]
fn a_light_connection_waits_for_one_large_item_at_most() {
    let mut queue = FairQueue::default();
    for connection in 1..=32 {
        queue.push(flow(1, 0, connection), LARGE, LARGE);
    }
    let serve = |queue: &mut FairQueue<u64>| {
        let (flow, cost) = queue.pop().unwrap();
        if cost == LARGE {
            queue.push(flow, cost, cost);
        }
        cost
    };
    for step in 0..2000 {
        serve(&mut queue);
        queue.push(flow(1, 0, 0), 500, 500);
        assert!(serve(&mut queue) == 500 || serve(&mut queue) == 500, "{step}");
    }
}

#[test]
fn a_stream_of_new_small_flows_starves_no_large_item_and_leaves_no_memory() {
    let newcomers: [fn(u32) -> Flow; 4] =
        [|new| flow(new.into(), 0, 0), |new| flow(0, new, 0), |new| flow(0, 0, new.into()), |_| flow(0, 0, 0)];
    for newcomer in newcomers {
        let mut queue = FairQueue::default();
        queue.push(flow(0, 0, 0), LARGE, 0);
        let overtaken = (1..10_000).position(|number| {
            queue.push(newcomer(number), LARGE / 1000, number);
            queue.pop().unwrap().1 == 0
        });
        assert!(matches!(overtaken, Some(900..2100)), "{overtaken:?}");
        assert!(count_nodes(&queue.root) < 30);
    }
}

fn count_nodes(node: &FlowNode) -> usize {
    1 + node.children.values().map(|child| count_nodes(child)).sum::<usize>()
}

#[test]
fn a_flow_pays_for_the_excess_over_its_estimates() {
    let mut queue = FairQueue::default();
    queue.push(flow(1, 0, 0), 100, 0);
    queue.push(flow(2, 0, 0), 100, 900);
    let mut costly = 0;
    for _ in 0..1100 {
        let (flow, excess) = queue.pop().unwrap();
        costly += u32::from(excess > 0);
        queue.charge(flow, excess);
        queue.push(flow, 100, excess);
    }
    assert!((90..=115).contains(&costly), "{costly}");
}

#[test]
fn each_item_leaves_once_with_its_flow_and_its_cost() {
    let mut random = Random::new(1);
    let mut queue = FairQueue::default();
    let mut model = BTreeMap::new();
    let mut positions = Vec::new();
    for _ in 0..20_000 {
        let flow = flow(random.below(3), random.below(3) as u32, random.below(3));
        let cost = 1 << random.below(20);
        match random.below(6) {
            0 => queue.charge(flow, cost),
            1 if !positions.is_empty() => {
                let number = positions.len().saturating_sub(1 + random.below(20) as usize);
                assert_eq!(queue.remove(positions[number]), model.remove(&number).map(|_| number));
            }
            2 | 3 if !model.is_empty() => {
                let cost = queue.next_cost().unwrap();
                let (flow, number) = queue.pop().unwrap();
                assert_eq!(model.remove(&number), Some((flow, cost)));
            }
            _ => {
                model.insert(positions.len(), (flow, cost));
                positions.push(queue.push(flow, cost, positions.len()));
            }
        }
        assert_eq!(queue.len(), model.len());
        if positions.len().is_multiple_of(16) {
            queue.check_invariants();
        }
    }
}

#[test]
fn a_backlog_leaves_in_batches_and_several_small_items_pass_it() {
    let connection = |number| Flow([0, 0, number]);
    let mut queue = FairQueue::with_quantum(40);
    for item in 0..6 {
        queue.push(connection(1), 10, item);
    }
    queue.push(connection(1), 100, 6);
    for item in 10..13 {
        queue.push(connection(2), 10, item);
        assert_eq!(queue.pop_batch(), [item]);
    }
    for (cost, batch) in [(Some(40), &[0, 1, 2, 3][..]), (Some(20), &[4, 5]), (Some(100), &[6]), (None, &[])] {
        assert_eq!(queue.next_cost(), cost);
        assert_eq!(queue.pop_batch(), batch);
    }
}

#[test]
fn a_small_item_leaves_without_a_far_larger_item_of_its_connection() {
    let mut queue = FairQueue::with_quantum(1000);
    queue.push(Flow([0; 3]), 900, "large");
    queue.push(Flow([0; 3]), 10, "small");
    assert_eq!(queue.pop_batch(), ["small"]);
}
