//! Makes a tree from items in ascending order, from the leaves up. All leaves are full except the last two. On the
//! levels above, the nodes share their children evenly.

use triomphe::Arc;

use super::{InnerNode, KEYS_MAX, KEYS_MIN, Keyed, Separator, Tree, TreeNode, separator_between};

/// The builder keeps this many items back: more than one leaf can hold, so that the last leaf gets at least
/// [`KEYS_MIN`].
const PENDING_MAX: usize = KEYS_MAX + KEYS_MIN;

#[derive(Debug)]
pub struct TreeBuilder<R> {
    level: TreeLevel<R>,
    /// The items after the last finished leaf.
    pending: Vec<R>,
}

/// Nodes of the same depth, in order. Separator n is between node n and node n + 1.
#[derive(Debug)]
struct TreeLevel<R> {
    nodes: Vec<Arc<TreeNode<R>>>,
    separators: Vec<Separator>,
}

impl<R> Default for TreeBuilder<R> {
    fn default() -> TreeBuilder<R> {
        let level = TreeLevel { nodes: Vec::new(), separators: Vec::new() };
        TreeBuilder { level, pending: Vec::with_capacity(PENDING_MAX) }
    }
}

impl<R: Keyed> TreeBuilder<R> {
    /// The greatest item so far.
    pub fn last(&self) -> Option<&R> {
        self.pending.last()
    }

    /// The item's key must be greater than all keys so far.
    pub fn push(&mut self, item: R) {
        debug_assert!(self.last().is_none_or(|last| last.key() < item.key()), "the items are out of order");
        if self.pending.len() == PENDING_MAX {
            self.finish_leaf(KEYS_MAX);
        }
        self.pending.push(item);
    }

    /// Makes a leaf of the first pending items.
    fn finish_leaf(&mut self, items: usize) {
        if let Some(next) = self.pending.get(items) {
            self.level.separators.push(separator_between(&self.pending[items - 1], next));
        }
        self.level.nodes.push(Arc::new(TreeNode::Leaf(self.pending.drain(..items).collect())));
    }

    pub fn finish(mut self) -> Tree<R> {
        if self.pending.len() > KEYS_MAX {
            self.finish_leaf(self.pending.len() / 2);
        }
        self.finish_leaf(self.pending.len());
        let mut level = self.level;
        while level.nodes.len() > 1 {
            level = level.parents();
        }
        Tree { root: level.nodes.remove(0) }
    }
}

impl<R: Keyed> TreeLevel<R> {
    /// As few nodes as can hold all nodes of this level as children.
    fn parents(self) -> TreeLevel<R> {
        let children = self.nodes.len();
        let parents = children.div_ceil(KEYS_MAX + 1);
        let (mut nodes, mut separators) = (self.nodes.into_iter(), self.separators.into_iter());
        let mut above = TreeLevel { nodes: Vec::with_capacity(parents), separators: Vec::with_capacity(parents - 1) };
        for parent in 0..parents {
            let count = children * (parent + 1) / parents - children * parent / parents;
            let separators_within = separators.by_ref().take(count - 1).collect();
            let inner = InnerNode::new(separators_within, nodes.by_ref().take(count).collect());
            above.nodes.push(Arc::new(TreeNode::Inner(inner)));
            above.separators.extend(separators.next());
        }
        above
    }
}
