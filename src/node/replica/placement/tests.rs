//! Three members in virtual time. A model gives their scheduling delays and the times of their reports.

use raftkv_api::fitness::ProcessLoad;
use raftkv_base::Random;

use super::comparison::{Resource, Slowness};
use super::*;
use crate::testing::node;

const TEN_MINUTES: u64 = 600;

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

#[derive(Clone, Copy)]
struct Machine {
    /// The process is stopped for this long in each 50 ms.
    stopped_ms: u64,
    phase_ms: u64,
    /// Each message from or to the machine takes this long.
    link_ms: u64,
    used_millicores: u32,
    allowed_millicores: u32,
    bytes_per_second: u64,
}

const WELL: Machine = Machine {
    stopped_ms: 0,
    phase_ms: 0,
    link_ms: 0,
    used_millicores: 50,
    allowed_millicores: 1000,
    bytes_per_second: 20_000,
};
const STARVED: Machine = Machine { stopped_ms: 40, ..WELL };
const DISTANT: Machine = Machine { link_ms: 10, ..WELL };

impl Machine {
    /// The first time from `at` on at which the process runs.
    fn runs_at(&self, at: Moment) -> Moment {
        let in_period_ms = (at.0 / 1_000_000 + self.phase_ms) % 50;
        at + ms(self.stopped_ms.saturating_sub(in_period_ms)) + Duration::from_micros(80)
    }
}

struct Member {
    priority: u32,
    delays: [Duration; 24],
    reports: ReceivedReports,
    policy: Policy,
}

impl Member {
    fn measure(&mut self, machine: &Machine, now: Moment, random: &mut Random) -> ProcessLoad {
        self.delays.rotate_right(4);
        for delay in &mut self.delays[..4] {
            let due = now + ms(random.below(50));
            *delay = machine.runs_at(due).since(due);
        }
        let mut sorted = self.delays;
        sorted.sort();
        let Machine { used_millicores, allowed_millicores, bytes_per_second, .. } = *machine;
        ProcessLoad {
            median_delay: sorted[12],
            high_delay: sorted[20],
            used_millicores,
            allowed_millicores,
            bytes_per_second,
        }
    }
}

struct Model {
    ids: [NodeId; 3],
    members: [Member; 3],
    leader: usize,
    term: Term,
    priorities: Priorities,
    transfers_succeed: bool,
    now: Moment,
    random: Random,
}

impl Model {
    /// The member at position 0 leads.
    fn new(priorities: [u32; 3]) -> Model {
        let ids = [1, 2, 3].map(node);
        let members = std::array::from_fn(|at| Member {
            priority: priorities[at],
            delays: Default::default(),
            reports: ReceivedReports::default(),
            policy: Policy::new(ids[at]),
        });
        Model {
            ids,
            members,
            leader: 0,
            term: Term(1),
            priorities: Priorities::InForce,
            transfers_succeed: true,
            now: Moment::ZERO,
            random: Random::new(1),
        }
    }

    fn run(&mut self, seconds: u64, machines: [Machine; 3]) -> Vec<(u64, Reason)> {
        self.run_with(seconds, |_| machines)
    }

    /// The conditions move with the lead.
    fn run_by_role(&mut self, seconds: u64, leader: Machine, follower: Machine) -> Vec<(u64, Reason)> {
        self.run_with(seconds, |leading| std::array::from_fn(|at| if at == leading { leader } else { follower }))
    }

    /// Returns the second and the reason of each hand-over.
    fn run_with(&mut self, seconds: u64, machines: impl Fn(usize) -> [Machine; 3]) -> Vec<(u64, Reason)> {
        let began = self.now;
        let mut hand_overs = Vec::new();
        while self.now.since(began).as_secs() < seconds {
            self.now = self.now + ROUND_INTERVAL + ms(self.random.below(10));
            let fitness = self.exchange_reports(machines(self.leader));
            hand_overs.extend(self.decide(fitness).map(|reason| (self.now.since(began).as_secs(), reason)));
        }
        hand_overs
    }

    fn exchange_reports(&mut self, machines: [Machine; 3]) -> [Fitness; 3] {
        let mut in_flight = Vec::new();
        let all = std::array::from_fn(|from| {
            let member = &mut self.members[from];
            member.policy.observe_leader(self.now, self.term, Some(self.ids[self.leader]));
            let fitness = Fitness {
                priority: member.priority,
                is_ready: member.policy.back_off(self.now, self.ids[from]).is_zero(),
                quorum_round_trip: member.reports.quorum_round_trip(&self.ids),
                load: member.measure(&machines[from], self.now, &mut self.random),
            };
            let sent = machines[from].runs_at(self.now);
            for to in (0..3).filter(|to| *to != from) {
                let echo = member.reports.echo(sent, self.ids[to]);
                in_flight.push((
                    from,
                    to,
                    FitnessReport { sent, echo, fitness, suspended_term: Term::ZERO, has_light_writers: false },
                ));
            }
            fitness
        });
        for (from, to, report) in in_flight {
            let arrived = machines[to].runs_at(report.sent + ms(machines[from].link_ms + machines[to].link_ms));
            self.members[to].reports.insert(arrived, self.ids[from], &report);
        }
        all
    }

    fn decide(&mut self, fitness: [Fitness; 3]) -> Option<Reason> {
        let candidate = |at: usize| Candidate { id: self.ids[at], fitness: fitness[at], keeps_up: true };
        let candidates: Vec<Candidate> = (0..3).filter(|at| *at != self.leader).map(candidate).collect();
        let policy = &mut self.members[self.leader].policy;
        let (to, reason) = policy.decide(self.now, &fitness[self.leader], &candidates, self.priorities)?;
        if self.transfers_succeed {
            self.leader = to.get() as usize - 1;
            self.term = Term(self.term.0 + 1);
        }
        Some(reason)
    }
}

fn minutes(hand_overs: &[(u64, Reason)]) -> Vec<u64> {
    hand_overs.iter().map(|(second, _)| second / 60).collect()
}

#[test]
fn a_slow_leader_gives_way_within_three_seconds_and_its_priority_does_not_bring_it_back() {
    let throttled = Machine { used_millicores: 200, allowed_millicores: 200, ..STARVED };
    for (slow, expected) in
        [(STARVED, Resource::Processor), (throttled, Resource::Processor), (DISTANT, Resource::Links)]
    {
        let mut model = Model::new([9, 0, 1]);
        assert_eq!(model.run(5, [WELL; 3]), []);
        let hand_overs = model.run(TEN_MINUTES, [slow, WELL, WELL]);
        let [(..=3, Reason::Slow(Slowness { resource, .. }))] = hand_overs[..] else { panic!("{hand_overs:?}") };
        assert_eq!((resource, model.leader), (expected, 2));
    }
}

#[test]
fn equally_slow_members_keep_their_leader_for_ten_minutes() {
    for stopped_ms in [25, 40] {
        for phases in [[0, 0, 0], [0, 17, 34], [25, 0, 0]] {
            let machines = phases.map(|phase_ms| Machine { stopped_ms, phase_ms, ..WELL });
            assert_eq!(Model::new([0; 3]).run(TEN_MINUTES, machines), [], "{stopped_ms} ms, {phases:?}");
        }
    }
    assert_eq!(Model::new([0; 3]).run(TEN_MINUTES, [DISTANT; 3]), []);
}

#[test]
fn ten_minutes_of_a_clients_load_cause_no_hand_over() {
    let with_quota = Machine { allowed_millicores: 200, ..WELL };
    for (leader, follower) in [
        (Machine { used_millicores: 600, link_ms: 20, ..STARVED }, WELL),
        (Machine { used_millicores: 200, stopped_ms: 40, ..with_quota }, with_quota),
        (Machine { bytes_per_second: 1_000_000, link_ms: 80, ..WELL }, WELL),
        (Machine { used_millicores: 250, bytes_per_second: 2_000_000, ..STARVED }, WELL),
    ] {
        assert_eq!(Model::new([0; 3]).run_by_role(TEN_MINUTES, leader, follower), []);
    }
}

#[test]
fn short_disturbances_cause_no_hand_over() {
    let mut model = Model::new([0; 3]);
    for slow in [STARVED, DISTANT].repeat(20) {
        assert_eq!(model.run(3, [WELL; 3]), []);
        assert_eq!(model.run(1, [slow, WELL, WELL]), []);
    }
}

#[test]
fn one_slow_follower_causes_no_hand_over() {
    for slow in [STARVED, DISTANT] {
        assert_eq!(Model::new([0, 9, 0]).run(60, [WELL, slow, WELL]), []);
    }
}

#[test]
fn a_starved_leader_does_not_give_way_to_a_member_that_is_far_away() {
    let far = Machine { link_ms: 80, ..WELL };
    assert_eq!(Model::new([0; 3]).run(60, [STARVED, STARVED, far]), []);
}

#[test]
fn the_highest_priority_gets_the_lead_once_unless_priorities_are_suspended() {
    let mut model = Model::new([0, 2, 1]);
    model.priorities = Priorities::Suspended;
    assert_eq!(model.run(60, [WELL; 3]), []);
    model.priorities = Priorities::InForce;
    assert_eq!(model.run(TEN_MINUTES, [WELL; 3]), [(1, Reason::Priority { own: 0, higher: 2 })]);
}

#[test]
fn a_slow_leader_gives_way_while_priorities_are_suspended() {
    let mut model = Model::new([0; 3]);
    model.priorities = Priorities::Suspended;
    assert_eq!(model.run(5, [STARVED, WELL, WELL]).len(), 1);
}

#[test]
fn a_preferred_member_that_is_slow_only_as_the_leader_waits_twice_as_long_each_time() {
    let machines = |leader| [if leader == 0 { STARVED } else { WELL }, WELL, WELL];
    assert_eq!(minutes(&Model::new([1, 0, 0]).run_with(TEN_MINUTES, machines)), [0, 1, 1, 3, 3, 7, 7]);
}

#[test]
fn failed_attempts_back_off_up_to_a_limit_and_are_forgotten_later() {
    let mut model = Model::new([0, 1, 0]);
    model.transfers_succeed = false;
    assert_eq!(minutes(&model.run(TEN_MINUTES, [WELL; 3])), [0, 1, 3, 7]);
    for (pause_minutes, expected) in [(8, 16), (16, 32), (32, 64), (64, 64), (129, 1)] {
        model.now = model.now + Duration::from_secs(60 * pause_minutes);
        assert_eq!(model.run(3, [WELL; 3]).len(), 1);
        assert_eq!(model.members[0].policy.back_off(model.now, node(2)).as_secs().div_ceil(60), expected);
    }
}

#[test]
fn each_resignation_begins_one_back_off() {
    let mut policy = Policy::new(node(1));
    for (term, seconds) in [(None, 0), (Some(Term(2)), 60), (Some(Term(2)), 60), (Some(Term(4)), 120)] {
        policy.observe_resignation(Moment::ZERO, term);
        assert_eq!(policy.back_off(Moment::ZERO, node(1)).as_secs(), seconds);
    }
}
