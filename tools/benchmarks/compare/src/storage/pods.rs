//! Reads the file of `tools/benchmarks/record-pods`, and makes any number of distinct copies of its pods.
//!
//! ```text
//! file    "pods v1\n" | pod | pod | ...
//! pod     key: string | the uid, then the ids of the containers: list | stored values, the oldest first: list
//! list    count: u32, little-endian | string | string | ...
//! string  length: u32, little-endian | bytes
//! ```
//!
//! A copy replaces the name and the ids by others of the same length, so its values remain valid protobuf.

use std::io;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use raftkv_base::Random;

const MAGIC: &[u8] = b"pods v1\n";
/// Kubernetes ends a generated name with `SUFFIX_BYTES` of these characters.
const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const SUFFIX_BYTES: usize = 5;
/// Each copy has its own suffix.
pub const COPIES_MAX: u64 = (ALPHABET.len() as u64).pow(SUFFIX_BYTES as u32);
/// The creation and the binding come before the first status.
const FIRST_STATUS: usize = 2;

/// One version of one copy. Both numbers count from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodVersion {
    pub copy: usize,
    pub version: usize,
}

pub struct RecordedPods(Vec<RecordedPod>);

struct RecordedPod {
    key: Vec<u8>,
    values: Vec<RecordedValue>,
}

struct RecordedValue {
    bytes: Vec<u8>,
    /// The locations of the pod's name.
    names: Vec<Range<usize>>,
    /// The locations of each id. The uid comes first.
    ids: Vec<Vec<Range<usize>>>,
}

impl RecordedPods {
    pub fn read(file: &Path) -> io::Result<RecordedPods> {
        let failed = |reason: &str| io::Error::other(format!("--pods {}: {reason}", file.display()));
        let bytes = std::fs::read(file).map_err(|error| failed(&error.to_string()))?;
        RecordedPods::decode(&bytes)
            .ok_or_else(|| failed("this is not a complete file of tools/benchmarks/record-pods"))
    }

    fn decode(bytes: &[u8]) -> Option<RecordedPods> {
        let mut rest = bytes.strip_prefix(MAGIC)?;
        let mut pods = vec![take_pod(&mut rest)?];
        while !rest.is_empty() {
            pods.push(take_pod(&mut rest)?);
        }
        Some(RecordedPods(pods))
    }

    pub fn mean_value_bytes(&self) -> usize {
        let sizes = self.0.iter().flat_map(|pod| &pod.values).map(|value| value.bytes.len());
        sizes.clone().sum::<usize>() / sizes.count()
    }

    /// The key and the value. After the last recorded version, the statuses repeat with new ids of the containers.
    pub fn pair(&self, PodVersion { copy, version }: PodVersion) -> (Bytes, Bytes) {
        let pod = &self.0[copy % self.0.len()];
        let statuses = pod.values.len() - FIRST_STATUS;
        let repetition = version.saturating_sub(FIRST_STATUS) / statuses;
        let recorded = &pod.values[version - repetition * statuses];
        let mut key = pod.key.clone();
        rename(&mut key, copy);
        let mut value = recorded.bytes.clone();
        for location in &recorded.names {
            rename(&mut value[location.clone()], copy);
        }
        for (id, locations) in recorded.ids.iter().enumerate() {
            let serial = if id == 0 { 0 } else { repetition * recorded.ids.len() + id };
            for location in locations {
                redraw_digits(&mut value[location.clone()], ((copy as u64) << 32) | serial as u64);
            }
        }
        (key.into(), value.into())
    }
}

fn rename(name: &mut [u8], copy: usize) {
    let mut rest = copy;
    for character in name.iter_mut().rev().take(SUFFIX_BYTES) {
        *character = ALPHABET[rest % ALPHABET.len()];
        rest /= ALPHABET.len();
    }
}

fn redraw_digits(id: &mut [u8], seed: u64) {
    let mut random = Random::new(seed);
    for digit in id.iter_mut().filter(|character| character.is_ascii_hexdigit()) {
        *digit = b"0123456789abcdef"[random.below(16) as usize];
    }
}

fn take_pod(rest: &mut &[u8]) -> Option<RecordedPod> {
    let key = take_string(rest)?;
    let name = key.rsplit(|byte| *byte == b'/').next().filter(|name| name.len() >= SUFFIX_BYTES)?;
    let ids = take_list(rest)?;
    let values = take_list(rest).filter(|values| values.len() > FIRST_STATUS)?;
    let locate = |value: &[u8]| RecordedValue {
        bytes: value.to_vec(),
        names: locations_of(name, value),
        ids: ids.iter().map(|id| locations_of(id, value)).collect(),
    };
    Some(RecordedPod { key: key.to_vec(), values: values.into_iter().map(locate).collect() })
}

fn take_list<'a>(rest: &mut &'a [u8]) -> Option<Vec<&'a [u8]>> {
    (0..take_number(rest)?).map(|_| take_string(rest)).collect()
}

fn take_string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_number(rest).filter(|length| *length > 0)?;
    let (string, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(string)
}

fn take_number(rest: &mut &[u8]) -> Option<usize> {
    let (number, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(u32::from_le_bytes(*number) as usize)
}

fn locations_of(part: &[u8], value: &[u8]) -> Vec<Range<usize>> {
    let starts = (0..value.len()).filter(|start| value[*start] == part[0] && value[*start..].starts_with(part));
    starts.map(|start| start..start + part.len()).collect()
}

/// Yields all versions of all copies. Each step advances a random copy, so the versions of different copies interleave.
pub fn interleave(copies: usize, versions: usize) -> impl Iterator<Item = PodVersion> {
    let mut pending: Vec<PodVersion> = (0..copies).map(|copy| PodVersion { copy, version: 0 }).collect();
    let mut random = Random::new(1);
    std::iter::from_fn(move || {
        if pending.is_empty() {
            return None;
        }
        let at = random.below(pending.len() as u64) as usize;
        let next = pending[at];
        pending[at].version += 1;
        if pending[at].version == versions {
            pending.swap_remove(at);
        }
        Some(next)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> Vec<u8> {
        let number = |number: usize| (number as u32).to_le_bytes().to_vec();
        let string = |text: &str| [number(text.len()), text.into()].concat();
        let mut parts = vec![MAGIC.to_vec(), string("/pods/web-xxxxx")];
        parts.extend([number(2), string("1111-1111"), string("22222222"), number(4)]);
        parts.extend(["new", "bound", "up", "down"].map(|it| string(&format!("{it} web-xxxxx 1111-1111 22222222"))));
        parts.concat()
    }

    /// The state, the name, the uid and the id of the container.
    fn words(copy: usize, version: usize) -> Vec<String> {
        let (key, value) = RecordedPods::decode(&file()).unwrap().pair(PodVersion { copy, version });
        let words: Vec<String> = String::from_utf8_lossy(&value).split(' ').map(String::from).collect();
        assert_eq!(key, format!("/pods/{}", words[1]));
        words
    }

    #[test]
    fn a_copy_has_its_own_name_and_ids_in_all_versions() {
        assert_eq!(words(7, 0)[1..], words(7, 3)[1..]);
        assert!((1..4).all(|at| words(7, 0)[at] != words(8, 0)[at]));
    }

    #[test]
    fn further_versions_repeat_the_statuses_with_new_containers() {
        assert_eq!(words(7, 4)[..3], words(7, 2)[..3]);
        assert_ne!(words(7, 4)[3], words(7, 2)[3]);
    }

    #[test]
    fn a_file_that_ends_within_a_pod_is_refused() {
        let file = file();
        assert!((0..file.len()).all(|length| RecordedPods::decode(&file[..length]).is_none()));
    }

    #[test]
    fn the_copies_interleave_and_each_keeps_the_order_of_its_versions() {
        let all: Vec<PodVersion> = interleave(50, 4).collect();
        for copy in 0..50 {
            assert!(all.iter().filter(|it| it.copy == copy).map(|it| it.version).eq(0..4));
        }
        assert!(all.windows(2).filter(|pair| pair[0].copy == pair[1].copy).count() < 40);
    }
}
