//! The features that a seed may use, and how often each pair of them has met.
//!
//! New faults mostly lie where two features meet. So each seed draws its features independently of each other. A feature counts only
//! if it has really *acted*: a store that never got full has met no other feature.

use crate::faults::Tally;
use crate::prelude::*;

macro_rules! features {
    ($($name:ident: $($sign:ident)|+,)*) => {
        listed_enum! { pub enum Feature { $($name,)* } }

        impl Feature {
            /// Each of these events shows that the feature has acted.
            fn signs(self) -> &'static [Fault] {
                match self { $(Feature::$name => &[$(Fault::$sign),+],)* }
            }
        }
    };
}

features! {
    Transactions: Transacted,
    Routines: ScriptAnswered,
    KeptLeases: LeaseKept | KeptWithoutEntry,
    Locks: LockAcquired,
    Watches: ChangeDelivered,
    LargeDeletes: DeletedInSlices,
    ExpiringSessions: SessionEvicted,
    FullStore: StoreFull,
    FullDisk: Full | FullForSmall | FullForOverwrite,
    EtcdQuota: EtcdQuotaReached,
    EtcdCompaction: Compacted,
    EtcdNames: MemberNamed,
    Users: UserWrote,
    RateLimits: RateLimited,
    Quotas: QuotaReached,
    MemberChanges: VoterAdded | VoterReplaced | VoterDemoted | VoterRemoved,
    UnstartedMember: UnstartedAdded,
    Rejoins: VoterRejoined,
    TwoProcesses: DuplicateReported,
    Moves: MoveFollowed,
    DistantNode: DistantNodeCommitted,
    MixedVersions: OlderVersionCommitted,
    HeldUpgrade: LevelHeld,
    CleanStops: StoppedCleanly,
    Damage: Damaged | Wiped,
    Backups: ImageTaken,
    AuditLog: Audited,
    EtcdClients: EtcdAnswerChecked,
}

/// The chance of each feature in a seed, in percent. Seeds with few features reach rare states of consensus, which many features
/// would hide.
const DENSITIES_PERCENT: [u64; 6] = [10, 25, 25, 40, 60, 90];

/// Each pair must act in this share of the seeds, in percent.
const PAIR_PERCENT_MIN: u64 = 1;
/// With fewer seeds, chance decides whether a pair reaches that share.
const SEEDS_FOR_PAIRS: u64 = 2000;
const PAIRS_SHOWN: usize = 8;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Features(u32);

impl Features {
    pub fn new(some: impl IntoIterator<Item = Feature>) -> Features {
        Features(some.into_iter().fold(0, |bits, feature| bits | 1 << feature as u32))
    }

    pub fn draw(random: &mut Random) -> Features {
        let percent = random.pick(&DENSITIES_PERCENT);
        Features::new(Feature::ALL.iter().copied().filter(|_| random.below(100) < percent))
    }

    /// The features that have acted in a run.
    pub fn acted(tally: &Tally) -> Features {
        let has_acted = |feature: &Feature| feature.signs().iter().any(|sign| tally.times(*sign) > 0);
        Features::new(Feature::ALL.iter().copied().filter(has_acted))
    }

    pub fn has(self, feature: Feature) -> bool {
        self.0 & 1 << feature as u32 != 0
    }

    pub fn has_any(self, some: &[Feature]) -> bool {
        some.iter().any(|feature| self.has(*feature))
    }

    pub fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.iter().copied().filter(move |feature| self.has(*feature))
    }

    pub fn only(self, keeps: impl Fn(Feature) -> bool) -> Features {
        Features::new(self.iter().filter(|feature| keeps(*feature)))
    }

    /// Adds the features without which the drawn ones can't act.
    pub fn with_prerequisites(self) -> Features {
        use Feature::*;
        let prerequisites = |feature| match feature {
            RateLimits => &[Users, KeptLeases, Transactions][..],
            Quotas => &[Users],
            Routines | KeptLeases | Locks | Watches | ExpiringSessions | EtcdClients => &[Transactions],
            _ => &[],
        };
        Features::new(self.iter().chain(self.iter().flat_map(prerequisites).copied()))
    }
}

impl fmt::Debug for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", Vec::from_iter(self.iter()))
    }
}

/// For each pair of features, the seeds in which both have acted.
#[derive(Default)]
pub struct PairCounts {
    seeds: u64,
    counts: [[u64; Feature::ALL.len()]; Feature::ALL.len()],
}

impl PairCounts {
    pub fn add_seed(&mut self, acted: Features) {
        self.seeds += 1;
        for one in acted.iter() {
            for other in acted.iter() {
                self.counts[one as usize][other as usize] += 1;
            }
        }
    }

    fn rarest_first(&self) -> Vec<(u64, Feature, Feature)> {
        let mut pairs = Vec::new();
        for (position, one) in Feature::ALL.into_iter().enumerate() {
            let others = Feature::ALL.into_iter().skip(position + 1);
            pairs.extend(others.map(|other| (self.counts[one as usize][other as usize], one, other)));
        }
        pairs.sort_by_key(|(seeds, ..)| *seeds);
        pairs
    }

    /// Whether each pair has acted often enough, as far as this number of seeds can tell.
    pub fn are_enough(&self) -> bool {
        self.seeds < SEEDS_FOR_PAIRS || self.rarest_first()[0].0 * 100 >= self.seeds * PAIR_PERCENT_MIN
    }
}

impl fmt::Display for PairCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seeds in which a feature has acted:")?;
        for feature in Feature::ALL {
            writeln!(f, "  {:>10}  {feature:?}", self.counts[feature as usize][feature as usize])?;
        }
        writeln!(f, "the rarest pairs:")?;
        for (seeds, one, other) in self.rarest_first().into_iter().take(PAIRS_SHOWN) {
            writeln!(f, "  {seeds:>10}  {one:?} and {other:?}")?;
        }
        Ok(())
    }
}
