//! A map from stream ids to the streams of one connection. Runs on an event loop of the HTTP port.
//!
//! One call looks its stream up about ten times, so the lookup must be cheap. The table is a list that is sorted by id.
//! Clients open streams with consecutive odd ids, and most streams close in that order too. So the distance from the
//! newest id usually gives the position directly. Only after a gap does the table fall back to a binary search.

use std::collections::VecDeque;

use raftkv_http2::StreamId;

/// The table shrinks when many streams have closed, but never below this capacity.
const KEPT_CAPACITY: usize = 256;

pub struct StreamTable<T>(VecDeque<(StreamId, T)>);

impl<T> Default for StreamTable<T> {
    fn default() -> Self {
        StreamTable(VecDeque::new())
    }
}

impl<T> StreamTable<T> {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn first_id(&self) -> Option<StreamId> {
        self.0.front().map(|(id, _)| *id)
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, stream)| stream)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (StreamId, &mut T)> {
        self.0.iter_mut().map(|(id, stream)| (*id, stream))
    }

    #[inline]
    pub fn get_mut(&mut self, id: StreamId) -> Option<&mut T> {
        let position = self.find(id).ok()?;
        Some(&mut self.0[position].1)
    }

    pub fn insert(&mut self, id: StreamId, stream: T) {
        match self.find(id) {
            Ok(position) => self.0[position].1 = stream,
            Err(position) if position == self.len() => self.0.push_back((id, stream)),
            Err(position) => self.0.insert(position, (id, stream)),
        }
    }

    pub fn remove(&mut self, id: StreamId) -> Option<T> {
        let (_, stream) =
            if self.first_id()? == id { self.0.pop_front()? } else { self.0.remove(self.find(id).ok()?)? };
        if self.0.capacity() > KEPT_CAPACITY.max(4 * self.len()) {
            self.0.shrink_to(KEPT_CAPACITY.max(2 * self.len()));
        }
        Some(stream)
    }

    /// Like `binary_search`: returns the position of `id`, or as an error the position at which to insert it.
    #[inline(always)]
    fn find(&self, id: StreamId) -> Result<usize, usize> {
        let Some((newest, _)) = self.0.back().filter(|(newest, _)| *newest >= id) else { return Err(self.len()) };
        let likely = (self.len() - 1).saturating_sub(newest.abs_diff(id) as usize / 2);
        if self.0[likely].0 == id { Ok(likely) } else { self.search(id) }
    }

    #[inline(never)]
    fn search(&self, id: StreamId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&id, |(id, _)| *id)
    }
}

#[cfg(feature = "mutants")]
impl<T> StreamTable<T> {
    pub fn get(&self, id: StreamId) -> Option<&T> {
        Some(&self.0[self.find(id).ok()?].1)
    }

    pub fn iter(&self) -> impl Iterator<Item = (StreamId, &T)> {
        self.0.iter().map(|(id, stream)| (*id, stream))
    }

    pub fn check_invariants(&self) {
        for ((older, _), (newer, _)) in self.iter().zip(self.iter().skip(1)) {
            assert!(older < newer, "stream {older} precedes stream {newer} in the table");
        }
        let (capacity, streams) = (self.0.capacity(), self.len());
        assert!(capacity <= KEPT_CAPACITY.max(4 * streams), "{streams} streams keep a table for {capacity}");
    }

    /// Panics unless the open streams in `list` are those with the flag. The list may also hold closed streams.
    pub fn check_list<'a>(
        &self,
        name: &str,
        list: impl IntoIterator<Item = &'a StreamId>,
        has_flag: impl Fn(&T) -> bool,
    ) {
        let mut listed = 0;
        for (id, stream) in list.into_iter().filter_map(|id| Some((id, self.get(*id)?))) {
            assert!(has_flag(stream), "stream {id} is listed as {name}, and lacks that flag");
            listed += 1;
        }
        let flagged = self.values().filter(|stream| has_flag(stream)).count();
        assert!(listed == flagged, "{listed} open streams are listed as {name}, and {flagged} have that flag");
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_table_with_gaps_in_its_ids_behaves_like_a_map() {
        let (mut table, mut map) = (StreamTable::default(), BTreeMap::new());
        let mut random = raftkv_base::Random::new(1);
        for step in 0..5000 {
            let id = 1 + 2 * random.below(40) as StreamId;
            assert_eq!(table.get_mut(id), map.get_mut(&id));
            if random.below(3) == 0 {
                assert_eq!(table.remove(id), map.remove(&id));
            } else {
                table.insert(id, step);
                map.insert(id, step);
            }
            assert!(table.iter_mut().map(|(id, _)| id).eq(map.keys().copied()));
        }
    }
}
