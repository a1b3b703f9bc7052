//! The *plan* of a revert: a file with all its steps, and how many of them are done.
//!
//! A revert needs the plan because its own writes push the old versions out of the history. The file has the keys and values in
//! plain text, so only its owner can read it. `packing` describes numbers and bytes.
//!
//! ```text
//! big-endian:
//!   0                  8             12                                                   32
//!   | magic "raftkvRV" | version u32 | steps done u64 | keys left alone u64 | crc32 u32 | record | record | ...
//!
//! record   | length u32 | crc32 u32 | content |
//! head     | 0 | id of the cluster | home | revision |          the first record
//! step     | 1 | key | is present, one byte | option: state |   see `raftkv_api::past`
//! end      | 2 | number of steps | keys without a step |        the last record
//! ```
//!
//! Only the progress changes, in place and without an fsync. Old or damaged progress costs only time, because each step has a
//! condition that fails after the step.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raftkv_api::access::Home;
use raftkv_api::packing::{Pack, Unpacker};
use raftkv_api::past::KeyState;
use raftkv_backup::new_file::{IfExists, NewFile};
use raftkv_base::Revision;
use raftkv_base::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

use super::Failure;
use super::comparison::KeySpace;

const MAGIC: &[u8; 8] = b"raftkvRV";
const VERSION: u32 = 1;
const PROGRESS_AT: usize = 12;
const RECORDS_AT: usize = 32;
const RECORD_BYTES_MAX: usize = KEY_BYTES_MAX + VALUE_BYTES_MAX + 64;
const BUFFER_BYTES: usize = 256 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanHead {
    pub space: KeySpace,
    /// The plan describes the cluster at this revision.
    pub revision: Revision,
}

/// Gives one key its old state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevertStep {
    pub key: Bytes,
    /// Whether the key exists at the plan's revision.
    pub is_present: bool,
    /// `None`: the step deletes the key.
    pub old: Option<KeyState>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PlanProgress {
    pub steps: u64,
    /// The keys whose step has not taken effect.
    pub left_alone: u64,
}

enum Record {
    Head(PlanHead),
    RevertStep(RevertStep),
    End { steps: u64, left_out: u64 },
}

impl PlanProgress {
    fn encode(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let checksum = crc32fast::hash(bytes.number(self.steps).number(self.left_alone));
        bytes.raw(&checksum.to_be_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<PlanProgress> {
        let mut from = Unpacker(bytes);
        let progress = PlanProgress { steps: from.number()?, left_alone: from.number()? };
        (progress.encode() == bytes).then_some(progress)
    }
}

impl Record {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Record::Head(PlanHead { space, revision }) => {
                out.tag(0).sized(space.cluster.as_bytes()).sized(&space.home.0).number(revision.0)
            }
            Record::RevertStep(RevertStep { key, is_present, old }) => {
                out.tag(1).sized(key).tag((*is_present).into()).option(old.as_ref(), KeyState::pack)
            }
            Record::End { steps, left_out } => out.tag(2).number(*steps).number(*left_out),
        };
        out
    }

    fn decode(bytes: &[u8]) -> Option<Record> {
        let mut from = Unpacker(bytes);
        let record = match from.tag()? {
            0 => {
                let space =
                    KeySpace { cluster: str::from_utf8(from.sized()?).ok()?.to_string(), home: Home(from.bytes()?) };
                Record::Head(PlanHead { space, revision: from.revision()? })
            }
            1 => Record::RevertStep(RevertStep {
                key: from.bytes()?,
                is_present: from.flag()?,
                old: from.option(KeyState::unpack)?,
            }),
            2 => Record::End { steps: from.number()?, left_out: from.number()? },
            _ => return None,
        };
        from.end(record)
    }
}

fn unusable(path: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::new("plan", format!("{}: {why}", path.display()))
}

/// A plan that gets its name when it is complete.
pub struct PlanWriter {
    file: BufWriter<NewFile>,
    steps: u64,
}

impl PlanWriter {
    pub fn create(path: &Path, head: PlanHead) -> Result<PlanWriter, Failure> {
        if path.symlink_metadata().is_ok() {
            return Err(unusable(path, "the file exists; go on with it by --resume, or name another file with --plan"));
        }
        let file = NewFile::create(path, IfExists::Refuse)
            .map_err(|error| Failure::new("plan", format!("{error}; --plan names another place for the plan")))?;
        let mut writer = PlanWriter { file: BufWriter::with_capacity(BUFFER_BYTES, file), steps: 0 };
        let beginning = [&MAGIC[..], &VERSION.to_be_bytes(), &PlanProgress::default().encode()].concat();
        writer.file.write_all(&beginning).map_err(unwritten)?;
        writer.write(&Record::Head(head)).map(|()| writer)
    }

    pub fn push(&mut self, step: RevertStep) -> Result<(), Failure> {
        self.steps += 1;
        self.write(&Record::RevertStep(step))
    }

    /// Makes the plan durable under its name. `left_out` keys differ, and have no step.
    pub fn publish(mut self, left_out: u64) -> Result<(), Failure> {
        self.write(&Record::End { steps: self.steps, left_out })?;
        self.file.into_inner().map_err(io::IntoInnerError::into_error).and_then(NewFile::publish).map_err(unwritten)
    }

    fn write(&mut self, record: &Record) -> Result<(), Failure> {
        let content = record.encode();
        let length = u32::try_from(content.len()).expect("keys and values are bounded");
        let parts = [&length.to_be_bytes()[..], &crc32fast::hash(&content).to_be_bytes(), &content];
        parts.into_iter().try_for_each(|part| self.file.write_all(part)).map_err(unwritten)
    }
}

fn unwritten(error: io::Error) -> Failure {
    Failure::new("plan", format!("{error}; nothing has changed"))
}

/// A complete plan. Only one process has it open.
pub struct RevertPlan {
    pub path: PathBuf,
    pub head: PlanHead,
    pub steps: u64,
    /// The keys that differ, and have no step.
    pub left_out: u64,
    /// Whether a step that is not done brings an absent key back.
    pub brings_keys_back: bool,
    pub progress: PlanProgress,
    file: BufReader<File>,
    /// The number of steps after the position in the file.
    unread: u64,
}

impl RevertPlan {
    /// Checks the whole file. The next step is the first one that is not done.
    pub fn open(path: &Path) -> Result<RevertPlan, Failure> {
        RevertPlan::read(path).map_err(|error| unusable(path, error))
    }

    fn read(path: &Path) -> io::Result<RevertPlan> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            return Err(io::Error::other("another raftkv revert works on this plan"));
        }
        let mut file = BufReader::with_capacity(BUFFER_BYTES, file);
        let progress = read_progress(&mut file)?;
        let Record::Head(head) = read_record(&mut file)? else { return Err(damaged()) };
        let (mut steps, mut undone_at) = (0, None);
        let mut brings_keys_back = false;
        let left_out = loop {
            if steps == progress.steps {
                undone_at = Some(file.stream_position()?);
            }
            match read_record(&mut file)? {
                Record::RevertStep(step) => {
                    brings_keys_back |= steps >= progress.steps && !step.is_present;
                    steps += 1;
                }
                Record::End { steps: stated, left_out } if stated == steps => break left_out,
                Record::Head(_) | Record::End { .. } => return Err(damaged()),
            }
        };
        file.seek(SeekFrom::Start(undone_at.ok_or_else(damaged)?))?;
        Ok(RevertPlan {
            path: path.to_path_buf(),
            head,
            steps,
            left_out,
            brings_keys_back,
            progress,
            file,
            unread: steps - progress.steps,
        })
    }

    pub fn next_step(&mut self) -> Result<Option<RevertStep>, Failure> {
        if self.unread == 0 {
            return Ok(None);
        }
        self.unread -= 1;
        match read_record(&mut self.file).map_err(|error| unusable(&self.path, error))? {
            Record::RevertStep(step) => Ok(Some(step)),
            Record::Head(_) | Record::End { .. } => Err(unusable(&self.path, damaged())),
        }
    }

    pub fn save_progress(&self) -> Result<(), Failure> {
        let saved = self.file.get_ref().write_all_at(&self.progress.encode(), PROGRESS_AT as u64);
        saved.map_err(|error| unusable(&self.path, error))
    }
}

fn damaged() -> io::Error {
    io::Error::other("the plan is damaged or cut; begin a new revert, perhaps with --from-backup")
}

fn read_progress(file: &mut impl Read) -> io::Result<PlanProgress> {
    let mut beginning = Vec::new();
    file.take(RECORDS_AT as u64).read_to_end(&mut beginning)?;
    if !beginning.starts_with(MAGIC) {
        return Err(io::Error::other("this is no plan of raftkv revert"));
    }
    if beginning.get(MAGIC.len()..PROGRESS_AT).ok_or_else(damaged)? != VERSION.to_be_bytes() {
        return Err(io::Error::other("another version of raftkv has written this plan; use that version"));
    }
    Ok(PlanProgress::decode(&beginning[PROGRESS_AT..]).unwrap_or_default())
}

fn read_record(file: &mut impl Read) -> io::Result<Record> {
    let mut fill = |bytes: &mut [u8]| {
        file.read_exact(bytes)
            .map_err(|error| if error.kind() == io::ErrorKind::UnexpectedEof { damaged() } else { error })
    };
    let (mut length, mut checksum) = ([0; 4], [0; 4]);
    fill(&mut length).and_then(|()| fill(&mut checksum))?;
    let length = Some(u32::from_be_bytes(length) as usize).filter(|length| *length <= RECORD_BYTES_MAX);
    let mut content = vec![0; length.ok_or_else(damaged)?];
    fill(&mut content)?;
    Record::decode(&content).filter(|_| crc32fast::hash(&content).to_be_bytes() == checksum).ok_or_else(damaged)
}

#[cfg(test)]
mod tests {
    use raftkv_api::past::PastExpiry;
    use raftkv_api::testing::from_hex;
    use raftkv_base::LeaseId;

    use super::*;

    fn steps() -> [RevertStep; 2] {
        let old = Some(KeyState { value: "v".into(), expiry: PastExpiry::Lease(LeaseId(5)) });
        [
            RevertStep { key: "a".into(), is_present: false, old },
            RevertStep { key: "b".into(), is_present: true, old: None },
        ]
    }

    fn write(path: &Path) -> Vec<u8> {
        let space = KeySpace { cluster: "c".into(), home: Home("h".into()) };
        let mut writer = PlanWriter::create(path, PlanHead { space, revision: Revision(9) }).unwrap();
        steps().into_iter().for_each(|step| writer.push(step).unwrap());
        writer.publish(3).unwrap();
        std::fs::read(path).unwrap()
    }

    #[test]
    fn a_plan_keeps_its_bytes() {
        let folder = tempfile::tempdir().unwrap();
        let golden = [
            "726166746b765256 00000001 00000000000000000000000000000000 ecbb4b55",
            "00000013e2ea4853 00000000016300000001680000000000000009",
            "0000001679aed272 01000000016100010000000176020000000000000005",
            "00000008437c969d 0100000001620100",
            "00000011aa2c1846 0200000000000000020000000000000003",
        ];
        assert_eq!(write(&folder.path().join("plan")), from_hex(&golden.concat()));
    }

    #[test]
    fn a_plan_goes_on_after_its_progress_and_admits_one_process() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("plan");
        write(&path);
        let mut plan = RevertPlan::open(&path).unwrap();
        assert!(RevertPlan::open(&path).is_err_and(|failure| failure.message.contains("another raftkv revert")));
        plan.progress = PlanProgress { steps: 1, left_alone: 7 };
        plan.save_progress().unwrap();
        drop(plan);
        let mut plan = RevertPlan::open(&path).unwrap();
        assert_eq!((plan.steps, plan.left_out, plan.progress.left_alone), (2, 3, 7));
        assert_eq!([plan.next_step().unwrap(), plan.next_step().unwrap()], [Some(steps()[1].clone()), None]);
    }

    #[test]
    fn a_cut_or_changed_plan_is_refused_unless_only_its_progress_is_damaged() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("plan");
        let whole = write(&path);
        for at in 0..whole.len() {
            std::fs::write(&path, &whole[..at]).unwrap();
            assert!(RevertPlan::open(&path).is_err(), "cut at {at}");
            let mut changed = whole.clone();
            changed[at] ^= 1;
            std::fs::write(&path, changed).unwrap();
            let progress = RevertPlan::open(&path).ok().map(|plan| plan.progress);
            assert_eq!(progress, (PROGRESS_AT..RECORDS_AT).contains(&at).then(PlanProgress::default), "byte {at}");
        }
    }
}
