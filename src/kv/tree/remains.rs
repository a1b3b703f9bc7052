//! Frees a tree in steps, because a drop would free all its nodes at once.

use triomphe::{Arc, UniqueArc};

use super::{Node, Tree};

/// The nodes of a tree that is no longer needed. Other trees may share some of them.
#[derive(Debug)]
pub struct Remains<R>(pub(super) Vec<Arc<Node<R>>>);

impl<R> Default for Remains<R> {
    fn default() -> Remains<R> {
        Remains(Vec::new())
    }
}

impl<R> From<Tree<R>> for Remains<R> {
    fn from(tree: Tree<R>) -> Remains<R> {
        Remains(vec![tree.root])
    }
}

impl<R> Remains<R> {
    /// Visits at most `nodes` nodes, and frees those that no other tree shares. Returns true if no node is left.
    pub fn free_some(&mut self, nodes: usize) -> bool {
        for _ in 0..nodes {
            let Some(node) = self.0.pop() else { break };
            // The nodes below a shared node are shared, too.
            if let Some(Node::Inner(inner)) = Arc::into_unique(node).map(UniqueArc::into_inner) {
                self.0.extend(inner.children);
            }
        }
        self.0.is_empty()
    }
}
