//! Generates the requests of a load. The same seed gives the same requests.

use std::sync::Arc;

use bytes::Bytes;
use clap::ValueEnum;
use raftkv_api::{Operation, Request, Transaction};
use raftkv_base::Random;

use crate::shape::{WriteKind, WriteShape};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Distribution {
    /// Every key is equally likely
    Uniform,
    /// Few keys get most requests (Zipf's law, exponent 0.99); they are scattered over the key space
    Zipf,
    /// One key after the other, then again from the first
    Sequential,
}

/// Which requests to send. `driver::Settings` says when and where.
#[derive(Clone, Debug)]
pub struct Plan {
    pub keys: u64,
    pub value_bytes: usize,
    pub distribution: Distribution,
    /// 0: only writes, 1: only reads.
    pub read_share: f64,
    pub seed: u64,
    /// The name of a recorded run. Every key contains it, so that all keys are absent at first. Each value is put only
    /// once, so that a read shows which put it found.
    pub run: Option<String>,
}

impl Plan {
    /// Names the keys that the writes of this plan leave, and the command that deletes them.
    pub fn describe_keys(&self) -> String {
        let [first, last, end] = [0, self.keys - 1, self.keys].map(|rank| self.key(rank).escape_ascii().to_string());
        format!("the run leaves its keys, from {first} to {last}; raftkv delete {first} --before {end} deletes them")
    }

    /// A key has 16 bytes.
    fn key(&self, rank: u64) -> Bytes {
        match &self.run {
            None => format!("load/{rank:011}").into(),
            Some(run) => format!("load/{run}/{rank:010}").into(),
        }
    }
}

/// Draws requests according to a plan.
#[derive(Debug)]
pub struct Mixer {
    plan: Plan,
    random: Random,
    zipf: Option<Zipf>,
    sequence: u64,
    value: Bytes,
    shape: WriteShape,
    /// The last transaction and the ranks of its keys. The next transaction reuses their memory.
    transaction: Arc<Transaction>,
    ranks: Vec<u64>,
    /// This request replaces the plan.
    repeated: Option<Request>,
}

impl Mixer {
    pub fn new(plan: Plan) -> Mixer {
        let mut random = Random::new(plan.seed);
        let zipf = (plan.distribution == Distribution::Zipf).then(|| Zipf::new(plan.keys));
        // Letters need no quotes in the line protocol. Random letters keep disks and links from compressing the values.
        let letter = |_| b'a' + u8::try_from(random.below(26)).expect("26 fits");
        let value: Vec<u8> = (0..plan.value_bytes).map(letter).collect();
        let (shape, transaction, ranks) = (WriteShape::PUT, Arc::default(), Vec::new());
        Mixer { plan, random, zipf, sequence: 0, value: value.into(), shape, transaction, ranks, repeated: None }
    }

    /// Draws only this request.
    pub fn repeating(request: Request) -> Mixer {
        let plan =
            Plan { keys: 1, value_bytes: 0, distribution: Distribution::Uniform, read_share: 0.0, seed: 1, run: None };
        Mixer { repeated: Some(request), ..Mixer::new(plan) }
    }

    /// Sets the shape of the writes. Only frames can carry a shape other than the plain put.
    pub fn writing(self, shape: WriteShape) -> Mixer {
        assert!((1..=self.plan.keys).contains(&shape.operations), "each put needs its own key");
        assert!(shape == WriteShape::PUT || self.plan.run.is_none(), "histories and ledgers record no transactions");
        Mixer { shape, ..self }
    }

    pub fn draw(&mut self) -> Request {
        if let Some(request) = &self.repeated {
            return request.clone();
        }
        let rank = self.draw_rank();
        if self.plan.read_share > 0.0 && fraction(&mut self.random) < self.plan.read_share {
            Request::Get { key: self.plan.key(rank), revision: None }
        } else if self.shape.kind == WriteKind::Put {
            Request::Write(Operation::Put { key: self.plan.key(rank), value: self.value() })
        } else {
            self.draw_transaction(rank)
        }
    }

    fn draw_transaction(&mut self, first_rank: u64) -> Request {
        self.ranks.clear();
        self.ranks.push(first_rank);
        for _ in 1..self.shape.operations {
            let mut rank = self.draw_rank();
            // Drawing again might never end, because `scatter` does not reach every key.
            while self.ranks.contains(&rank) {
                rank = (rank + 1) % self.plan.keys;
            }
            self.ranks.push(rank);
        }
        let keys = self.ranks.iter().map(|rank| self.plan.key(*rank));
        self.shape.fill(Arc::make_mut(&mut self.transaction), keys, &self.value);
        Request::Transaction(Arc::clone(&self.transaction))
    }

    fn draw_rank(&mut self) -> u64 {
        let rank = match self.plan.distribution {
            Distribution::Zipf => {
                let fraction = fraction(&mut self.random);
                let rank = self.zipf.as_ref().map_or(0, |zipf| zipf.rank(fraction));
                scatter(rank, self.plan.keys)
            }
            Distribution::Sequential => self.sequence % self.plan.keys,
            Distribution::Uniform => self.random.below(self.plan.keys),
        };
        self.sequence += 1;
        rank
    }

    fn value(&self) -> Bytes {
        if self.plan.run.is_none() {
            return self.value.clone();
        }
        let mut value = format!("{}-", self.sequence).into_bytes();
        value.extend_from_slice(self.value.get(value.len()..).unwrap_or_default());
        value.into()
    }
}

/// A number from 0 to below 1, with all 53 bits of a double's precision.
pub(crate) fn fraction(random: &mut Random) -> f64 {
    (random.next() >> 11) as f64 / (1_u64 << 53) as f64
}

/// Maps neighbouring ranks to distant keys, so that the frequent keys do not share a page by accident.
fn scatter(rank: u64, keys: u64) -> u64 {
    Random::new(rank).next() % keys
}

/// Zipf's law with exponent 0.99 (Gray et al.: "Quickly generating billion-record synthetic databases", SIGMOD
/// 1994, section 3.3; as YCSB does it).
#[derive(Debug)]
struct Zipf {
    keys: f64,
    zeta: f64,
    alpha: f64,
    eta: f64,
}

impl Zipf {
    const EXPONENT: f64 = 0.99;

    fn new(keys: u64) -> Zipf {
        let zeta = |keys: u64| (1..=keys).map(|rank| (rank as f64).powf(-Zipf::EXPONENT)).sum::<f64>();
        let all = zeta(keys);
        let n = keys as f64;
        let eta = (1.0 - (2.0 / n).powf(1.0 - Zipf::EXPONENT)) / (1.0 - zeta(keys.min(2)) / all);
        Zipf { keys: n, zeta: all, alpha: 1.0 / (1.0 - Zipf::EXPONENT), eta }
    }

    /// Rank 0 is the most frequent.
    fn rank(&self, fraction: f64) -> u64 {
        let scaled = fraction * self.zeta;
        if scaled < 1.0 || self.keys < 2.0 {
            return 0;
        }
        if scaled < 1.0 + 0.5_f64.powf(Zipf::EXPONENT) || self.keys < 3.0 {
            return 1;
        }
        let rank = self.keys * (self.eta * fraction - self.eta + 1.0).powf(self.alpha);
        (rank as u64).min(self.keys as u64 - 1)
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::{Action, Command, CommandKind};
    use raftkv_kv::{CommandResult, Store};

    use super::*;

    fn mixer(distribution: Distribution, read_share: f64) -> Mixer {
        Mixer::new(Plan { keys: 100, value_bytes: 8, distribution, read_share, seed: 3, run: None })
    }

    fn key(request: &Request) -> &Bytes {
        match request {
            Request::Get { key, .. } | Request::Write(Operation::Put { key, .. }) => key,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_same_seed_asks_the_same() {
        let (mut a, mut b) = (mixer(Distribution::Zipf, 0.5), mixer(Distribution::Zipf, 0.5));
        assert!((0..1000).all(|_| a.draw() == b.draw()));
    }

    #[test]
    fn a_recorded_run_has_its_own_keys_and_puts_each_value_once() {
        let mut mixer = mixer(Distribution::Uniform, 0.0);
        mixer.plan.run = Some("a".to_string());
        let mut values = std::collections::BTreeSet::new();
        for _ in 0..1000 {
            let Request::Write(Operation::Put { key, value }) = mixer.draw() else {
                panic!("only puts were asked for")
            };
            assert!(key.starts_with(b"load/a/"), "{key:?}");
            assert_eq!(value.len(), 8);
            assert!(values.insert(value));
        }
    }

    #[test]
    fn a_repeated_request_replaces_the_plan() {
        let request = Request::Get { key: "chosen".into(), revision: None };
        let mut mixer = Mixer::repeating(request.clone());
        assert!((0..3).all(|_| mixer.draw() == request));
    }

    #[test]
    fn the_read_share_is_kept() {
        let reads = |share| {
            let mut mixer = mixer(Distribution::Uniform, share);
            (0..10_000).filter(|_| !mixer.draw().is_write()).count()
        };
        assert_eq!((reads(0.0), reads(1.0)), (0, 10_000));
        assert!((2300..2700).contains(&reads(0.25)), "{}", reads(0.25));
    }

    #[test]
    fn sequential_visits_each_key_once_a_round() {
        let mut mixer = mixer(Distribution::Sequential, 0.0);
        let keys: std::collections::BTreeSet<Bytes> = (0..100).map(|_| key(&mixer.draw()).clone()).collect();
        assert_eq!(keys.len(), 100);
    }

    #[test]
    fn zipf_prefers_few_and_stays_within_the_keys() {
        for keys in [1, 2, 3, 1000] {
            let (zipf, mut random) = (Zipf::new(keys), Random::new(1));
            let ranks: Vec<u64> =
                (0..10_000).map(|_| zipf.rank(random.below(1 << 30) as f64 / (1 << 30) as f64)).collect();
            assert!(ranks.iter().all(|rank| *rank < keys), "{keys}");
            let first = ranks.iter().filter(|rank| **rank == 0).count();
            assert!(first > 1000, "{keys}: rank 0 came {first} times of 10,000");
        }
    }

    fn transaction(mixer: &mut Mixer) -> Arc<Transaction> {
        let Request::Transaction(transaction) = mixer.draw() else { panic!("only transactions were asked for") };
        transaction
    }

    #[test]
    fn a_transaction_puts_distinct_keys_and_checks_the_first() {
        for distribution in Distribution::value_variants() {
            let mut mixer =
                mixer(*distribution, 0.0).writing(WriteShape { kind: WriteKind::Transaction, operations: 100 });
            mixer.draw();
            let drawn = transaction(&mut mixer);
            let [condition] = &drawn.conditions[..] else { panic!("{drawn:?}") };
            let put = |key| Action::Put { key, value: mixer.value() };
            assert_eq!(drawn.then.len(), 100);
            assert!((0..100).all(|rank| drawn.then.contains(&put(mixer.plan.key(rank)))));
            assert_eq!(drawn.then[0], put(condition.key.clone()));
            assert_eq!(drawn.otherwise, [Action::Get { key: condition.key.clone() }]);
        }
    }

    #[test]
    fn a_conditional_write_commits_on_absent_and_on_stored_keys() {
        let mut mixer =
            mixer(Distribution::Sequential, 0.0).writing(WriteShape { kind: WriteKind::Conditional, operations: 1 });
        let mut store = Store::new();
        for _ in 0..200 {
            let drawn = transaction(&mut mixer);
            assert_eq!((drawn.conditions.len(), drawn.then.len(), drawn.otherwise.len()), (1, 1, 0));
            let result = store.apply(&Command::from(CommandKind::Transaction(drawn)));
            assert!(matches!(result, CommandResult::Transaction(result) if result.is_committed()));
        }
    }
}
