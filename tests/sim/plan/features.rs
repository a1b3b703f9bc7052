//! Adds the settings and the faults that each feature of a seed needs.

use raftkv_base::limits::{WINDOW_BYTES_MAX, WINDOW_MESSAGES_MAX};
use raftkv_replica::{AutoCompaction, RetentionPolicy};

use super::swarm::draw_damages;
use super::{ChangePlan, Damages, DistantNode, Load, Program, RejoinPlan};
use crate::features::Feature::{self, *};
use crate::features::Features;
use crate::prelude::*;

const KIB: u64 = 1024;

type AddFeature = fn(Plan, &mut Random) -> Plan;

/// In this order, because the later steps depend on the earlier ones, above all on the number of nodes. The other features need only
/// their clients.
const STEPS: [(Feature, AddFeature); 18] = [
    (Damage, Plan::with_damage),
    (MemberChanges, Plan::with_changes),
    (Rejoins, Plan::with_rejoins),
    (DistantNode, Plan::with_distant_node),
    (UnstartedMember, Plan::with_unstarted_member),
    (TwoProcesses, Plan::with_two_processes),
    (EtcdNames, Plan::with_names),
    (Moves, Plan::with_moves),
    (MixedVersions, Plan::with_older_versions),
    (HeldUpgrade, Plan::with_holds),
    (FullStore, Plan::with_little_memory),
    (EtcdQuota, Plan::with_etcd_quota),
    (EtcdCompaction, Plan::with_compactions),
    (EtcdClients, Plan::with_progress_interval),
    (FullDisk, |plan, _| plan.recurring(Nemesis::Full)),
    (CleanStops, |plan, _| plan.recurring(Nemesis::Stop)),
    (ExpiringSessions, |plan, random| Plan { sessions_max: Some(random.within(2, 8)), ..plan }),
    (RateLimits, |plan, random| Plan { requests_per_second: Some(random.skewed(1, 8)), ..plan }),
];

/// The entries in flight to a node with little memory. They must be few beside its limit, as in production.
const SMALL_WINDOW_BYTES: usize = 32 * 1024;

impl Plan {
    pub(super) fn with_features(mut self, seed: u64, without: Features) -> Plan {
        let drawn = self.draw_features(&mut Random::new(seed ^ 0x6665_6174_7572));
        self.features = drawn.with_prerequisites().only(|feature| !without.has(feature)).with_prerequisites();
        if self.load == Load::Users {
            self.clients = 1;
        }
        for (feature, add) in STEPS {
            if self.has(feature) {
                self = add(self, &mut Random::new(seed ^ (feature as u64 + 1) << 40).split());
            }
        }
        self.programs.resize(self.nodes, Program::NEWEST);
        self.named.resize(self.nodes, false);
        self
    }

    /// Further entries and faults would disturb the course of most drills.
    fn draw_features(&self, random: &mut Random) -> Features {
        let drawn = Features::draw(random);
        match self.drill {
            _ if self.load == Load::Users => Features::new(
                drawn.only(|feature| matches!(feature, MixedVersions | EtcdClients)).iter().chain([Users, Quotas]),
            ),
            _ if self.has_old_images => Features::default(),
            // Kubernetes' clusters keep their history as etcd does.
            None if random.one_in(6) => Features::new(drawn.iter().chain([EtcdClients, EtcdCompaction])),
            None => drawn,
            Some(Drill::Laggard) => drawn.only(|feature| {
                matches!(feature, Transactions | Routines | KeptLeases | Locks | Watches | EtcdClients)
            }),
            Some(Drill::LongEntry) => {
                let others = drawn.only(|feature| matches!(feature, KeptLeases | Locks | Watches | Backups));
                Features::new(others.iter().chain([Transactions, LargeDeletes]))
            }
            Some(_) => drawn.only(|feature| matches!(feature, Transactions | MixedVersions)),
        }
    }

    fn recurring(mut self, nemesis: Nemesis) -> Plan {
        self.recurring.push(nemesis);
        self
    }

    fn with_damage(mut self, random: &mut Random) -> Plan {
        if self.damages == Damages::None {
            self.damages = draw_damages(random, self.nodes);
        }
        let nemesis = match self.damages {
            Damages::Wipes(_) => Nemesis::Wipe,
            _ => random.pick(&[Nemesis::BitFlip, Nemesis::BadSector, Nemesis::Rot]),
        };
        self.recurring(nemesis)
    }

    fn with_changes(self, random: &mut Random) -> Plan {
        let founders = random.within(3, 4) as usize;
        let nodes = random.within(founders as u64 + 2, 7) as usize;
        // Only one directory at a time is damaged or lost. If a copy of each lost entry was left on just one other node, the
        // operator could remove that node.
        let damages = match self.damages {
            Damages::None => Damages::None,
            Damages::Wipes(_) => Damages::Wipes(BTreeSet::from([random.index(nodes)])),
            Damages::One(_) | Damages::Many => Damages::One(random.index(nodes)),
        };
        let is_gentle = damages == Damages::None && !self.nemeses.contains(&Nemesis::Memory);
        let voters_min = if is_gentle { random.within(1, 3) as usize } else { 3 };
        let every = random.skewed(SECOND / 10, SECOND);
        Plan { nodes, changes: Some(ChangePlan { founders, every, voters_min }), damages, ..self }
    }

    /// A single node has no peer that could give it the data. Plans with `Damages::Wipes` cover the nodes without the option.
    fn with_rejoins(self, random: &mut Random) -> Plan {
        if self.nodes < 2 || matches!(self.damages, Damages::Wipes(_)) {
            return self;
        }
        let silence = random.pick(&[0, 0, 200 * MILLI, SECOND]);
        let every = silence + random.skewed(SECOND / 2, 4 * SECOND);
        Plan { rejoins: Some(RejoinPlan { every, silence }), ..self }
    }

    /// A quorum may need the distant node, so the requests get the time for several round trips. It could never keep up within the
    /// small windows of other plans.
    fn with_distant_node(self, random: &mut Random) -> Plan {
        if self.nodes < 2 {
            return self;
        }
        Plan {
            distant: Some(DistantNode { at: random.index(self.nodes), delay: random.within(50, 250) * MILLI }),
            client_timeout: 4 * SECOND,
            request_timeout: Duration::from_secs(3),
            window_bytes_max: WINDOW_BYTES_MAX,
            window_messages_max: WINDOW_MESSAGES_MAX,
            ..self
        }
    }

    fn with_unstarted_member(self, _: &mut Random) -> Plan {
        let changes = self.changes.unwrap_or(ChangePlan { founders: self.nodes, every: NEVER, voters_min: self.nodes });
        Plan { nodes: self.nodes + 1, unstarted: Some(self.nodes), changes: Some(changes), ..self }
    }

    /// Only a rejoin lets the successor of a hung process take its place.
    fn with_two_processes(self, _: &mut Random) -> Plan {
        let plan = self.recurring(Nemesis::SecondProcess);
        if plan.rejoins.is_some() { plan.recurring(Nemesis::Hang) } else { plan }
    }

    /// Only an operator changes the URLs of a named member. So some nodes stay without a name if the nodes move.
    fn with_names(self, random: &mut Random) -> Plan {
        let are_all_named = !self.has(Moves) && random.one_in(2);
        Plan { named: (0..self.nodes).map(|at| are_all_named || at == 0 || random.one_in(3)).collect(), ..self }
    }

    fn with_moves(self, _: &mut Random) -> Plan {
        let first_node_stays = self.changes.is_none() && self.damages == Damages::None && !self.has(TwoProcesses);
        Plan { first_node_stays, ..self.recurring(Nemesis::Move) }
    }

    /// Some founders begin with the previous release.
    fn with_older_versions(self, random: &mut Random) -> Plan {
        let first = random.index(self.founders());
        let mut draw = |at: usize| {
            let is_older = at == first || (at < self.founders() && random.one_in(3));
            if is_older { Program::PREVIOUS } else { Program::NEWEST }
        };
        Plan { programs: (0..self.nodes).map(&mut draw).collect(), ..self }
    }

    fn with_holds(mut self, random: &mut Random) -> Plan {
        self.programs.resize(self.nodes, Program::NEWEST);
        let hold = random.pick(&["0.3.4", "0.3.5"]).parse().expect("a hold may name these releases");
        let (founders, are_all_held) = (self.founders(), random.one_in(2));
        let newest = self.programs[..founders].iter_mut().filter(|program| **program == Program::NEWEST);
        newest.take(if are_all_held { founders } else { 1 }).for_each(|program| program.hold = Some(hold));
        self
    }

    /// The log in memory and the unapplied writes must be small beside the limit, as in production.
    fn with_small_log(self) -> Plan {
        let uncommitted_bytes_max = self.uncommitted_bytes_max.min(16 * 1024);
        Plan { log_memory_bytes_max: 16 * 1024, uncommitted_bytes_max, ..self }
    }

    fn with_little_memory(self, random: &mut Random) -> Plan {
        let plan = self.with_small_log().recurring(Nemesis::ResizeMemory);
        // Full buffers are a reason for nearly any refusal, so the other seeds test whether a write clearly fits.
        let plan = if random.one_in(2) { plan.recurring(Nemesis::FillMemory) } else { plan };
        let window_bytes_max = plan.window_bytes_max.min(SMALL_WINDOW_BYTES);
        Plan { memory_bytes_min: Some(random.within(256, 384) * KIB), window_bytes_max, ..plan }
    }

    fn with_etcd_quota(self, random: &mut Random) -> Plan {
        let retention = RetentionPolicy { quota_bytes: Some(random.within(100, 200) * KIB), auto_compaction: None };
        Plan { retention: Some(retention), ..self.with_small_log() }
    }

    /// Each notification wakes the stream, so a short interval hides a lost signal.
    fn with_progress_interval(self, random: &mut Random) -> Plan {
        Plan { etcd_progress_interval: Duration::from_millis(random.pick(&[200, 5000, 5000])), ..self }
    }

    /// In a third of these plans, only a client compacts.
    fn with_compactions(self, random: &mut Random) -> Plan {
        if random.one_in(3) {
            return self;
        }
        let auto_compaction = Some(match random.below(3) {
            0 => AutoCompaction::Revisions(random.skewed(5, 100)),
            _ => AutoCompaction::Periodic(Duration::from_millis(random.within(1000, 5000))),
        });
        Plan { retention: Some(RetentionPolicy { auto_compaction, ..self.retention.unwrap_or_default() }), ..self }
    }
}
