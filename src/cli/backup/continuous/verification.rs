//! `raftkv verify DIR`: replays every chain, and reports the spans that can be restored, the gaps, and the damage.

use std::path::Path;

use raftkv_base::{ClusterId, counted};
use serde_json::{Value, json};

use super::base::OpenBase;
use super::catalog::{Catalog, Part, without_base};
use super::replay::{ChainReplay, Goal, RestorePoint, Stop};
use crate::Exit;
use crate::backup::crypt::{KeyArgs, Keyring};
use crate::backup::file::Refusal;
use crate::output::{emit, emit_json};

/// Every moment from `from` to `to` can be restored.
struct RestorableSpan {
    cluster_name: String,
    cluster: ClusterId,
    chain: u64,
    from: RestorePoint,
    to: RestorePoint,
    bases: u64,
}

pub struct Verification {
    name: String,
    spans: Vec<RestorableSpan>,
    damage: Vec<Refusal>,
    /// The last files of chains that end within a write, and the chains without a base.
    unfinished: Vec<String>,
}

pub fn verify(directory: &Path, keys: &KeyArgs) -> Result<Verification, Refusal> {
    let mut keyring = Keyring::new(keys);
    loop {
        let catalog = Catalog::read_backup(directory)?;
        let name = directory.display().to_string();
        let mut verification = Verification { name, spans: Vec::new(), damage: Vec::new(), unfinished: Vec::new() };
        for chain in catalog.chains() {
            verification.walk(chain, &mut keyring)?;
        }
        // The service has removed outdated files meanwhile. They are no damage.
        if !verification.damage.is_empty() && catalog.parts.iter().any(|part| part.path.symlink_metadata().is_err()) {
            continue;
        }
        // No base can be read. All files then have the same fault, such as a wrong key.
        return if verification.spans.is_empty() { Err(verification.damage.swap_remove(0)) } else { Ok(verification) };
    }
}

impl Verification {
    fn walk(&mut self, chain: &[Part], keyring: &mut Keyring) -> Result<(), Refusal> {
        if !chain.iter().any(Part::is_base) {
            self.unfinished.push(without_base(chain));
        }
        let mut running: Option<ChainReplay> = None;
        for part in chain.iter().filter(|part| part.is_base()) {
            if let Some(replay) = running.take() {
                running = self.extend(replay, Goal::Base(part.index), keyring)?;
            }
            let visited = OpenBase::open(part, keyring).and_then(|base| self.visit(base, chain, &mut running));
            self.damage.extend(visited.err());
        }
        if let Some(replay) = running {
            self.extend(replay, Goal::End, keyring)?;
        }
        Ok(())
    }

    /// Compares a base with the replay that has reached it, or else begins a span with it.
    fn visit(&mut self, mut base: OpenBase, chain: &[Part], running: &mut Option<ChainReplay>) -> Result<(), Refusal> {
        let point = RestorePoint::of_base(&base);
        if let (Some(replay), Some(span)) = (&running, self.spans.last_mut()) {
            if replay.store.view().digest() == base.image.about().digest {
                base.check()?;
                span.bases += 1;
                span.to.date_ms = span.to.date_ms.max(point.date_ms);
                return Ok(());
            }
            let message = format!("{}: its state differs from the changes before it", base.part.name());
            self.damage.push(Refusal { code: "damaged", message });
            *running = None;
        }
        let number = base.part.chain;
        let position = &running.insert(ChainReplay::begin(base, chain)?).position;
        let (cluster_name, cluster) = (position.cluster_name.clone(), position.cluster());
        self.spans.push(RestorableSpan { cluster_name, cluster, chain: number, from: point, to: point, bases: 1 });
        Ok(())
    }

    /// Extends the last span. Returns the replay if it has reached `goal`.
    fn extend(
        &mut self,
        mut replay: ChainReplay,
        goal: Goal,
        keyring: &mut Keyring,
    ) -> Result<Option<ChainReplay>, Refusal> {
        let stop = replay.run(goal, keyring)?;
        self.damage.extend(replay.damage.drain(..).map(|message| Refusal { code: "damaged", message }));
        self.unfinished.extend(replay.unfinished.take());
        let end = if let Stop::Diverged(checked) = stop { checked } else { replay.position.point };
        let span = self.spans.last_mut().expect("each replay has begun a span");
        span.to = RestorePoint { revision: end.revision, date_ms: end.date_ms.max(span.to.date_ms) };
        Ok((stop == Stop::Reached).then_some(replay))
    }

    /// Prints the report. Gaps don't make it fail, because nothing can repair them.
    pub fn say(&self, as_json: bool) -> Exit {
        let printed = if as_json { emit_json(&self.json()) } else { emit(self.text().as_bytes()) };
        printed.max(if self.damage.is_empty() { Exit::Done } else { Exit::Refused })
    }

    fn text(&self) -> String {
        let verdict = if self.damage.is_empty() { "intact" } else { "damaged" };
        let spans = counted(self.spans.len() as u64, "span", "spans");
        let mut lines = vec![format!("{}: {verdict}; continuous backup with {spans}", self.name)];
        for (at, span) in self.spans.iter().enumerate() {
            if let Some(earlier) = self.spans[..at].last() {
                lines.push(format!("gap: {}", cause(earlier, span).1));
            }
            let RestorableSpan { cluster_name, cluster, from, to, .. } = span;
            let bases = counted(span.bases, "base", "bases");
            lines.push(format!("span: {from} to {to}, {bases}, cluster {cluster_name} ({cluster})"));
        }
        lines.extend(self.damage.iter().map(|fault| format!("damage: {}", fault.message)));
        lines.extend(self.unfinished.iter().map(|why| format!("note: {why}, as after a kill or during a write")));
        lines.iter().map(|line| format!("{}\n", raftkv_wire::sentence(line))).collect()
    }

    fn json(&self) -> Value {
        let span = |span: &RestorableSpan| {
            json!({
                "cluster": span.cluster_name,
                "cluster_id": span.cluster.to_string(),
                "from": span.from.json(),
                "to": span.to.json(),
                "bases": span.bases,
            })
        };
        let gap = |pair: &[RestorableSpan]| json!({ "after": pair[0].to.json(), "before": pair[1].from.json(), "cause": cause(&pair[0], &pair[1]).0 });
        json!({
            "file": self.name,
            "ok": self.damage.is_empty(),
            "format": "continuous",
            "spans": self.spans.iter().map(span).collect::<Vec<_>>(),
            "gaps": self.spans.windows(2).map(gap).collect::<Vec<_>>(),
            "damage": self.damage.iter().map(|fault| &fault.message).collect::<Vec<_>>(),
            "unfinished": self.unfinished,
        })
    }
}

/// The cause of the gap between two spans, for programs and for people.
fn cause(earlier: &RestorableSpan, later: &RestorableSpan) -> (&'static str, &'static str) {
    if earlier.cluster != later.cluster {
        ("another_cluster", "another cluster has answered")
    } else if earlier.chain != later.chain {
        ("missed", "the service has missed changes")
    } else {
        ("lost", "changes are damaged or missing")
    }
}
