//! etcd's search for a permission, for a range whose end lies before its start.
//!
//! etcd keeps a user's permissions in a red-black tree. The model keeps them in a sorted list, each with
//! its depth in that tree. The root of a part of the list is its item with the least depth.
//!
//! Worked example: `b` has the depth 0, and `[c, e)` the depth 1. The search for the range from `d` to
//! `a` ends at `b`, which lies between these keys.

use holdfast_core::api::auth::Permission;

struct Item {
    start: Vec<u8>,
    end: Vec<u8>,
    depth: u32,
    is_red: bool,
}

/// Whether etcd 3.7's search for the range `start..end` finds a permission that contains `start`.
pub(super) fn finds(grants: &[&Permission], start: &[u8], end: &[u8]) -> bool {
    let mut items: Vec<Item> = Vec::new();
    for grant in grants {
        let end = match &grant.range_end[..] {
            b"" => [&grant.key[..], b"\0"].concat(),
            b"\0" => vec![0xff; 64],
            end => end.to_vec(),
        };
        let at = items.partition_point(|it| (&it.start[..], &it.end) <= (&grant.key[..], &end));
        let neighbours = items[..at].last().into_iter().chain(items.get(at));
        let depth = neighbours.map(|it| it.depth + 1).max().unwrap_or(0);
        items.insert(at, Item { start: grant.key.to_vec(), end, depth, is_red: true });
        balance(&mut items, at);
    }
    let stops = |at: &usize| end <= &items[*at].start[..] && &items[*at].end[..] <= start;
    let contains = |at: &usize| (&items[*at].start[..]..&items[*at].end[..]).contains(&start);
    (0..items.len()).filter(contains).any(|at| !ancestors(&items, at).iter().any(stops))
}

/// Rebalances the red-black tree after the item `at` has become red.
fn balance(items: &mut [Item], at: usize) {
    let (parent, top) = match ancestors(items, at)[..] {
        [] => return items[at].is_red = false,
        [parent, top, ..] if items[parent].is_red => (parent, top),
        _ => return,
    };
    items[top].is_red = true;
    let is_uncle = |it: &usize| *it != parent && items[*it].depth == items[parent].depth;
    if let Some(uncle) = subtree(items, top).find(is_uncle).filter(|it| items[*it].is_red) {
        (items[parent].is_red, items[uncle].is_red) = (false, false);
        return balance(items, top);
    }
    // Rotation: the median of the item, its parent and its grandparent becomes the parent of the
    // other two.
    let (mut three, all, depth) = ([at, parent, top], subtree(items, top), items[top].depth);
    three.sort_unstable();
    let [low, middle, high] = three;
    for part in [all.start..low, low + 1..middle, middle + 1..high, high + 1..all.end] {
        let least = items[part.clone()].iter().map(|it| it.depth).min().unwrap_or(0);
        items[part].iter_mut().for_each(|it| it.depth = it.depth - least + depth + 2);
    }
    (items[low].depth, items[middle].depth, items[high].depth) = (depth + 1, depth, depth + 1);
    items[middle].is_red = false;
}

/// The ancestors of an item, the nearest first.
fn ancestors(items: &[Item], at: usize) -> Vec<usize> {
    let is_above = |it: &usize| *it != at && subtree(items, *it).contains(&at);
    let mut all: Vec<usize> = (0..items.len()).filter(is_above).collect();
    all.sort_by_key(|it| std::cmp::Reverse(items[*it].depth));
    all
}

fn subtree(items: &[Item], at: usize) -> std::ops::Range<usize> {
    let is_below = |it: &&Item| it.depth > items[at].depth;
    let before = items[..at].iter().rev().take_while(is_below).count();
    at - before..at + 1 + items[at + 1..].iter().take_while(is_below).count()
}
