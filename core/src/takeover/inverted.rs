//! etcd's permission check for an *inverted* range, whose end lies before its start.
//!
//! Holdfast allows such a range if a permission contains its start. etcd searches for that permission
//! in a red-black tree of intervals, and can miss it. So this file builds a tree of the same shape.
//!
//! Laws:
//!  1. Permissions are inserted in the order of the user's roles, and of their lists.
//!  2. The search ends at a permission that lies between the range's end and its start.
//!
//! Worked example: bob may read `b`, and then `[c, e)`. So `b` is the root. etcd refuses the range from
//! `d` to `a`, and allows the range from `d` to `c`.

use bytes::Bytes;

use super::Release;
use crate::api::auth::Permission;
use crate::api::request::{DeleteRange, KeyRange, Op, RangeEnd, Txn, TxnOp};
use crate::mvcc::range::after;

/// The inverted ranges of a request: the needed access, the start and the end.
#[derive(Default)]
pub(crate) struct Inverted<'a>(Vec<(Access, &'a Bytes, &'a Bytes)>);

enum Access {
    Read,
    Write,
}

impl<'a> Inverted<'a> {
    /// The inverted ranges of `op` whose permissions `release` checks.
    pub(crate) fn of(op: &'a Op, release: Release) -> Inverted<'a> {
        let mut ranges = Inverted::default();
        match op {
            Op::DeleteRange(delete) => ranges.add_delete(delete),
            Op::Txn(txn) => ranges.add_txn(txn, !release.ignores_ranges(), release.checks_nested()),
            _ => {}
        }
        ranges
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn add_delete(&mut self, delete: &'a DeleteRange) {
        self.add(Access::Write, &delete.keys);
        if delete.prev_kv {
            self.add(Access::Read, &delete.keys);
        }
    }

    /// Adds the inverted ranges of a transaction. `with_ranges` includes its top-level range reads,
    /// and `with_nested` its nested transactions.
    fn add_txn(&mut self, txn: &'a Txn, with_ranges: bool, with_nested: bool) {
        txn.compares.iter().for_each(|compare| self.add(Access::Read, &compare.keys));
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                TxnOp::Range(range) if with_ranges => self.add(Access::Read, &range.keys),
                TxnOp::Txn(inner) if with_nested => self.add_txn(inner, true, true),
                TxnOp::DeleteRange(delete) => self.add_delete(delete),
                TxnOp::Range(_) | TxnOp::Txn(_) | TxnOp::Put(_) => {}
            }
        }
    }

    fn add(&mut self, need: Access, keys: &'a KeyRange) {
        if let RangeEnd::Before(end) = &keys.end
            && *end < keys.start
        {
            self.0.push((need, &keys.start, end));
        }
    }

    /// Whether etcd finds a permission for each range.
    pub(crate) fn are_found(&self, permissions: &[Permission], release: Release) -> bool {
        // Since 3.7, the tree orders equal keys by the ends of their ranges.
        let by_end = release >= Release(3, 7, 0);
        let (mut read, mut write) = (Tree::default(), Tree::default());
        for one in permissions {
            for (tree, has_it) in [(&mut read, one.kind.reads()), (&mut write, one.kind.writes())] {
                if has_it {
                    tree.insert(
                        KeyRange::from_wire(one.key.clone(), one.range_end.clone()),
                        by_end,
                    );
                    tree.node().is_red = false;
                }
            }
        }
        self.0.iter().all(|(need, start, end)| match need {
            Access::Read => read.finds(start, end),
            Access::Write => write.finds(start, end),
        })
    }
}

#[derive(Default)]
struct Tree(Option<Box<Node>>);

struct Node {
    keys: KeyRange,
    is_red: bool,
    children: [Tree; 2],
}

impl Tree {
    /// Whether the search for an inverted range ends at a permission (law 2).
    fn finds(&self, start: &Bytes, end: &Bytes) -> bool {
        let Some(Node { keys, children: [left, right], .. }) = self.0.as_deref() else {
            return false;
        };
        if *start < keys.start {
            return left.finds(start, end);
        }
        keys.contains(start)
            || keys.start < *end && (left.finds(start, end) || right.finds(start, end))
    }

    fn insert(&mut self, keys: KeyRange, by_end: bool) {
        let Some(node) = &mut self.0 else {
            self.0 = Some(Box::new(Node { keys, is_red: true, children: Default::default() }));
            return;
        };
        let rank = |keys: &KeyRange| (keys.start.clone(), by_end.then(|| rank_of_end(keys)));
        let side = usize::from(rank(&keys) >= rank(&node.keys));
        let child = &mut node.children[side];
        child.insert(keys, by_end);
        let red_grandchild = child.node().children.iter().position(Tree::is_red);
        let Some(turn) = red_grandchild.filter(|_| child.is_red()) else { return };
        node.is_red = true;
        if node.children[1 - side].is_red() {
            return node.children.iter_mut().for_each(|child| child.node().is_red = false);
        }
        if turn != side {
            node.children[side].lift(turn);
        }
        self.lift(side);
        self.node().is_red = false;
    }

    /// Rotates a child into the place of its parent.
    fn lift(&mut self, side: usize) {
        let mut child = std::mem::take(&mut self.node().children[side]);
        self.node().children[side] = std::mem::take(&mut child.node().children[1 - side]);
        child.node().children[1 - side] = std::mem::take(self);
        *self = child;
    }

    fn is_red(&self) -> bool {
        self.0.as_ref().is_some_and(|node| node.is_red)
    }

    fn node(&mut self) -> &mut Node {
        self.0.as_mut().expect("the caller has seen the node")
    }
}

/// An open end comes after all others.
fn rank_of_end(keys: &KeyRange) -> (bool, Bytes) {
    match &keys.end {
        RangeEnd::Single => (false, after(&keys.start)),
        RangeEnd::Before(end) => (false, end.clone()),
        RangeEnd::Open => (true, Bytes::new()),
    }
}
