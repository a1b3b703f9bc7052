//! A queue of any length that never does much work in one step.
//!
//! A single buffer would be copied as a whole each time it grows: millions of log entries in one step. This queue adds
//! another chunk instead, and frees a chunk once it is empty. A clone shares the chunks, and a change copies only its own
//! chunk.

use std::collections::VecDeque;

use triomphe::Arc;

/// Number of items in a full chunk.
const CHUNK: usize = 1024;

#[derive(Clone, Debug)]
pub struct ChunkedQueue<T> {
    /// No chunk is empty, and all chunks except the first and the last are full.
    chunks: VecDeque<Arc<VecDeque<T>>>,
}

impl<T> Default for ChunkedQueue<T> {
    fn default() -> ChunkedQueue<T> {
        ChunkedQueue { chunks: VecDeque::new() }
    }
}

impl<T: Clone> ChunkedQueue<T> {
    pub fn len(&self) -> usize {
        let [first, last] = [self.chunks.front(), self.chunks.back()].map(|chunk| chunk.map_or(0, |chunk| chunk.len()));
        match self.chunks.len() {
            0 | 1 => first,
            chunks => first + (chunks - 2) * CHUNK + last,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub fn front(&self) -> Option<&T> {
        self.chunks.front()?.front()
    }

    pub fn back(&self) -> Option<&T> {
        self.chunks.back()?.back()
    }

    pub fn get(&self, at: usize) -> Option<&T> {
        let (chunk, within) = self.locate(at);
        self.chunks.get(chunk)?.get(within)
    }

    pub fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        let (chunk, within) = self.locate(at);
        Arc::make_mut(self.chunks.get_mut(chunk)?).get_mut(within)
    }

    /// The items from position `at` on.
    pub fn iter_from(&self, at: usize) -> impl Iterator<Item = &T> {
        let (first, within) = self.locate(at.min(self.len()));
        let chunks = self.chunks.range(first.min(self.chunks.len())..).enumerate();
        chunks.flat_map(move |(number, chunk)| chunk.range(if number == 0 { within } else { 0 }..))
    }

    /// The number of items at the front for which `is_before` is true. It must be false for all later items.
    pub fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        // Each tick asks several times for the size of the whole history. Those searches end at the front.
        if !self.front().is_some_and(&is_before) {
            return 0;
        }
        let number = self.chunks.partition_point(|chunk| chunk.back().is_some_and(&is_before));
        let Some(chunk) = self.chunks.get(number) else { return self.len() };
        let before = number.checked_sub(1).map_or(0, |full| self.chunks[0].len() + full * CHUNK);
        before + chunk.partition_point(is_before)
    }

    /// Drops at most `count` items from the front.
    pub fn drop_front(&mut self, count: usize) {
        let (chunks, within) = self.locate(count);
        self.chunks.drain(..chunks.min(self.chunks.len()));
        match self.chunks.front_mut() {
            Some(first) if within >= first.len() => self.chunks.clear(),
            Some(first) if within > 0 => drop(Arc::make_mut(first).drain(..within)),
            _ => {}
        }
    }

    /// Takes at most `count` items from the front. It moves whole chunks, and touches the items of only one chunk.
    pub fn split_front(&mut self, count: usize) -> ChunkedQueue<T> {
        if count >= self.len() {
            return std::mem::take(self);
        }
        let (whole, within) = self.locate(count);
        let mut chunks: VecDeque<_> = self.chunks.drain(..whole).collect();
        if within > 0 {
            chunks.push_back(Arc::new(Arc::make_mut(&mut self.chunks[0]).drain(..within).collect()));
        }
        ChunkedQueue { chunks }
    }

    /// The chunk of position `at`, and the position within that chunk. `at` may be past the end.
    fn locate(&self, at: usize) -> (usize, usize) {
        let first = self.chunks.front().map_or(0, |chunk| chunk.len());
        match at.checked_sub(first) {
            Some(behind) => (1 + behind / CHUNK, behind % CHUNK),
            None => (0, at),
        }
    }

    pub fn push_back(&mut self, item: T) {
        match self.chunks.back_mut().filter(|chunk| chunk.len() < CHUNK) {
            // `make_mut` is too large to be inlined, and a chunk is seldom shared.
            Some(last) => match Arc::get_mut(last) {
                Some(unshared) => unshared.push_back(item),
                None => Arc::make_mut(last).push_back(item),
            },
            None => {
                let mut chunk = VecDeque::with_capacity(CHUNK);
                chunk.push_back(item);
                self.chunks.push_back(Arc::new(chunk));
            }
        }
    }

    pub fn pop_front(&mut self) -> Option<T> {
        let first = self.chunks.front_mut()?;
        let item = Arc::make_mut(first).pop_front();
        if first.is_empty() {
            self.chunks.pop_front();
        }
        item
    }

    pub fn pop_back(&mut self) -> Option<T> {
        let last = self.chunks.back_mut()?;
        let item = Arc::make_mut(last).pop_back();
        if last.is_empty() {
            self.chunks.pop_back();
        }
        item
    }
}

impl<T: Clone> FromIterator<T> for ChunkedQueue<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> ChunkedQueue<T> {
        let mut queue = ChunkedQueue::default();
        items.into_iter().for_each(|item| queue.push_back(item));
        queue
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Random;

    #[test]
    fn a_chunked_queue_behaves_like_a_queue_of_the_standard_library() {
        for seed in 0..8 {
            let mut random = Random::new(seed);
            let (mut queue, mut model) = (ChunkedQueue::default(), VecDeque::new());
            for round in 0..400 {
                let (count, way) = (random.below(2 * CHUNK as u64), random.below(5));
                if way == 4 {
                    let expected = model.drain(..model.len().min(count as usize));
                    if round % 2 == 0 {
                        queue.drop_front(count as usize);
                    } else {
                        let front = queue.split_front(count as usize);
                        assert_eq!(front.len(), expected.len(), "seed {seed}, round {round}");
                        assert!(front.iter_from(0).copied().eq(expected), "seed {seed}, round {round}");
                    }
                }
                for number in 0..count {
                    match way {
                        0 => assert_eq!(queue.pop_front(), model.pop_front()),
                        1 => assert_eq!(queue.pop_back(), model.pop_back()),
                        4 => {}
                        _ => {
                            queue.push_back(number);
                            model.push_back(number);
                        }
                    }
                }
                let context = format!("seed {seed}, round {round}");
                assert_eq!((queue.len(), queue.is_empty()), (model.len(), model.is_empty()), "{context}");
                assert_eq!((queue.front(), queue.back()), (model.front(), model.back()), "{context}");
                let at = random.below(model.len() as u64 + 2) as usize;
                assert_eq!(queue.get(at), model.get(at), "{context}, {at}");
                assert!(queue.iter_from(at).eq(model.range(at.min(model.len())..)), "{context}, from {at}");
            }
        }
    }

    #[test]
    fn no_chunk_ever_grows_and_empty_chunks_are_freed() {
        let mut queue: ChunkedQueue<usize> = (0..10 * CHUNK).collect();
        let capacity = queue.chunks[0].capacity();
        assert_eq!(queue.chunks.len(), 10);
        for number in 0..100 * CHUNK {
            queue.push_back(number);
            queue.pop_front();
        }
        assert!(queue.chunks.iter().all(|chunk| chunk.capacity() == capacity));
        assert!(queue.chunks.len() <= 11, "{} chunks", queue.chunks.len());
        while queue.pop_back().is_some() {}
        assert!(queue.chunks.is_empty());
    }
}
