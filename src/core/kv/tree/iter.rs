//! Iterates over the items of a tree, in both directions. Changes nothing.

use std::ops::Bound;
use std::slice;

use triomphe::Arc;

use super::{Tree, TreeNode};
use crate::keys::{Keyed, KeysIter};

impl<R: Keyed> Tree<R> {
    /// The items with keys less than `end`, in descending order. `None`: all items.
    pub fn iter_below<'a>(&'a self, mut end: Option<&'a [u8]>) -> impl Iterator<Item = &'a R> {
        let mut levels = vec![slice::from_ref(&self.root).iter()];
        let leaves = std::iter::from_fn(move || {
            loop {
                match levels.last_mut()?.next_back().map(|node| &**node) {
                    // Only the way to the first leaf needs `end`.
                    Some(TreeNode::Leaf(leaf)) => {
                        let (Ok(at) | Err(at)) = end.take().map_or(Err(leaf.len()), |end| leaf.search(end));
                        return Some(leaf.iter_below(at));
                    }
                    Some(TreeNode::Inner(inner)) => {
                        let last = end.map_or(inner.separators.len(), |end| inner.child_of(end));
                        levels.push(inner.children[..=last].iter());
                    }
                    None => drop(levels.pop()),
                }
            }
        });
        leaves.flatten()
    }

    /// The items from `start` on, in ascending order.
    pub fn iter_from(&self, start: Bound<&[u8]>) -> Iter<'_, R> {
        let (Bound::Included(key) | Bound::Excluded(key)) = start else {
            return Iter { behind: vec![slice::from_ref(&self.root).iter()], leaf: None };
        };
        let mut behind = Vec::new();
        let mut node = &*self.root;
        loop {
            match node {
                TreeNode::Inner(inner) => {
                    let at = inner.child_of(key);
                    behind.push(inner.children[at + 1..].iter());
                    node = &inner.children[at];
                }
                TreeNode::Leaf(leaf) => {
                    let from = match leaf.search(key) {
                        Ok(at) => at + usize::from(start == Bound::Excluded(key)),
                        Err(at) => at,
                    };
                    return Iter { behind, leaf: Some(leaf.iter_from(from)) };
                }
            }
        }
    }
}

/// See [`Tree::iter_from`].
#[derive(Debug)]
pub struct Iter<'a, R> {
    /// For each level, the nodes after the path to the current leaf. The root's children come first.
    behind: Vec<slice::Iter<'a, Arc<TreeNode<R>>>>,
    /// The rest of the current leaf.
    leaf: Option<KeysIter<'a, R>>,
}

impl<'a, R: Keyed> Iterator for Iter<'a, R> {
    type Item = &'a R;

    fn next(&mut self) -> Option<&'a R> {
        loop {
            if let Some(found) = self.leaf.as_mut().and_then(Iterator::next) {
                return Some(found);
            }
            match self.behind.last_mut()?.next().map(|node| &**node) {
                Some(TreeNode::Leaf(leaf)) => self.leaf = Some(leaf.iter_from(0)),
                Some(TreeNode::Inner(inner)) => self.behind.push(inner.children.iter()),
                None => drop(self.behind.pop()),
            }
        }
    }
}
