//! Frees a tree incrementally, because a drop would free all its nodes at once. A reader that takes the items in order
//! frees each leaf after its last item.

use triomphe::{Arc, UniqueArc};

use super::{Keyed, Tree, TreeNode};

/// The nodes of a tree that nobody searches any more. Other trees may share some of them.
#[derive(Debug)]
pub struct TreeDrain<R> {
    /// In descending order of their keys.
    pub(super) nodes: Vec<Arc<TreeNode<R>>>,
    /// The number of items that are taken from the last node, which is then a leaf.
    taken: usize,
}

impl<R> Default for TreeDrain<R> {
    fn default() -> TreeDrain<R> {
        TreeDrain { nodes: Vec::new(), taken: 0 }
    }
}

impl<R> From<Tree<R>> for TreeDrain<R> {
    fn from(tree: Tree<R>) -> TreeDrain<R> {
        TreeDrain { nodes: vec![tree.root], taken: 0 }
    }
}

impl<R: Keyed> TreeDrain<R> {
    /// Returns the nodes that have only keys below `start`, and the items from `start` on.
    pub fn split_at(tree: Tree<R>, start: &[u8]) -> (TreeDrain<R>, TreeDrain<R>) {
        let (mut before, mut rest, mut node) = (TreeDrain::default(), TreeDrain::default(), tree.root);
        loop {
            match &*node {
                TreeNode::Inner(inner) => {
                    let at = inner.child_of(start);
                    before.nodes.extend_from_slice(&inner.children[..at]);
                    rest.nodes.extend(inner.children[at + 1..].iter().rev().cloned());
                    node = Arc::clone(&inner.children[at]);
                }
                TreeNode::Leaf(leaf) => {
                    let (Ok(at) | Err(at)) = leaf.search(start);
                    rest.taken = at;
                    rest.nodes.push(node);
                    before.nodes.reverse();
                    return (before, rest);
                }
            }
        }
    }

    /// Passes the items to `take` in ascending order, until `take` returns false. The next call begins with the declined
    /// item.
    pub fn take_while(&mut self, mut take: impl FnMut(&R) -> bool) {
        while let Some(node) = self.nodes.pop() {
            match &*node {
                TreeNode::Inner(inner) => self.nodes.extend(inner.children.iter().rev().cloned()),
                TreeNode::Leaf(leaf) => {
                    self.taken += leaf.iter_from(self.taken).take_while(|item| take(item)).count();
                    if self.taken < leaf.len() {
                        return self.nodes.push(node);
                    }
                    self.taken = 0;
                }
            }
        }
    }

    /// Visits at most `nodes` nodes, and frees those that no other tree shares. Returns true if no node is left.
    pub fn free_some(&mut self, nodes: usize) -> bool {
        for _ in 0..nodes {
            let Some(node) = self.nodes.pop() else { break };
            self.taken = 0;
            // The nodes below a shared node are shared, too.
            if let Some(TreeNode::Inner(inner)) = Arc::into_unique(node).map(UniqueArc::into_inner) {
                self.nodes.extend(inner.children.into_iter().rev());
            }
        }
        self.nodes.is_empty()
    }
}
