//! Adds a permission to a role as etcd does.
//!
//! etcd sorts a role's permissions by key alone, and a grant replaces only the first permission
//! with its key. So the order of equal keys decides what a user may do later. That order comes from
//! Go's unstable sort, a pattern-defeating quicksort.
//!
//! Law: a grant to a sorted role gives the same order as in etcd. Go keeps the order of equal keys then,
//! unless the number of permissions is in [`PARTITIONED`].
//!
//! Worked example: a role may read `[a, c)` and write `[a, b)`. A grant to read `[a, b)` adds a third
//! permission, and the role may still write.

use std::ops::Range;

use crate::api::auth::{Permission, Role};

const PARTITIONED: Range<usize> = 13..50;

/// The shift amounts of the random number generator in Go's sort.
#[derive(Clone, Copy)]
pub(super) struct Shifts([u32; 3]);

pub(super) const GO_1_23: Shifts = Shifts([13, 17, 5]);
pub(super) const LATER_GO: Shifts = Shifts([13, 7, 17]);

pub(super) fn grant(list: &mut Vec<Permission>, new: &Permission, shifts: Shifts) {
    match list.iter_mut().find(|old| old.key == new.key) {
        Some(old) if old.range_end == new.range_end => old.kind = new.kind,
        _ => {
            list.push(new.clone());
            let shuffles = list.len().ilog2() + 1;
            sort(list, None, shuffles, shifts);
        }
    }
}

/// Sorts a role's permissions, and merges those for the same range. etcd can have several
/// permissions for one range, and grants their union.
pub fn merged(mut role: Role) -> Role {
    role.permissions.sort();
    role.permissions.dedup_by(|later, kept| {
        let is_same = (&later.key, &later.range_end) == (&kept.key, &kept.range_end);
        if is_same {
            kept.kind = kept.kind.union(later.kind);
        }
        is_same
    });
    role
}

/// Sorts a part of the list. `floor` is the pivot to its left. Each uneven partition causes a
/// shuffle. After `shuffles` shuffles, heapsort sorts the rest.
fn sort<'a>(
    mut part: &'a mut [Permission],
    mut floor: Option<&'a [u8]>,
    mut shuffles: u32,
    shifts: Shifts,
) {
    let (mut was_uneven, mut has_swapped) = (false, false);
    while PARTITIONED.contains(&part.len()) {
        let len = part.len();
        if shuffles == 0 {
            return heapsort(part);
        } else if was_uneven {
            shuffle(part, shifts);
            shuffles -= 1;
        } else if !has_swapped && part.is_sorted_by_key(|one| &one.key) {
            return;
        }
        let mut quartiles = [1, 2, 3].map(|number| len / 4 * number);
        quartiles.sort_by_key(|at| &part[*at].key);
        part.swap(0, quartiles[1]);
        let pivot = part[0].key.clone();
        if floor == Some(&pivot[..]) {
            let (equal, _) = split(&mut part[1..], |one| one.key <= pivot);
            part = &mut part[equal + 1..];
            continue;
        }
        let less;
        (less, has_swapped) = split(&mut part[1..], |one| one.key < pivot);
        part.swap(0, less);
        was_uneven = less.min(len - less) < len / 8;
        let (low, rest) = part.split_at_mut(less);
        let (pivot, high) = rest.split_first_mut().expect("the pivot is there");
        let (low, high) = ((low, floor), (high, Some(&pivot.key[..])));
        let (shorter, longer) = if less < len - less { (low, high) } else { (high, low) };
        sort(shorter.0, shorter.1, shuffles, shifts);
        (part, floor) = longer;
    }
    part.sort_by(|a, b| a.key.cmp(&b.key));
}

/// Moves the low items to the front, by Hoare's scheme. Returns their number, and whether any has moved.
fn split(part: &mut [Permission], is_low: impl Fn(&Permission) -> bool) -> (usize, bool) {
    let count = part.iter().filter(|one| is_low(one)).count();
    let (front, back) = part.split_at_mut(count);
    let early = front.iter_mut().filter(|one| !is_low(one));
    let mut has_swapped = false;
    for (high, low) in early.zip(back.iter_mut().rev().filter(|one| is_low(one))) {
        std::mem::swap(high, low);
        has_swapped = true;
    }
    (count, has_swapped)
}

/// Swaps the three middle items with random ones. The length is the seed.
fn shuffle(part: &mut [Permission], Shifts([first, second, third]): Shifts) {
    let (len, middle) = (part.len() as u64, part.len() / 4 * 2);
    let mut random = len;
    for at in middle - 1..=middle + 1 {
        random ^= random << first;
        random ^= random >> second;
        random ^= random << third;
        part.swap(at, (random % (len + 1).next_power_of_two() % len) as usize);
    }
}

fn heapsort(part: &mut [Permission]) {
    fn sink(heap: &mut [Permission], at: usize) {
        let family = [2 * at + 2, 2 * at + 1, at].into_iter().filter(|at| *at < heap.len());
        if let Some(top) = family.max_by_key(|at| &heap[*at].key).filter(|top| *top != at) {
            heap.swap(at, top);
            sink(heap, top);
        }
    }
    (0..part.len()).rev().for_each(|at| sink(part, at));
    for end in (1..part.len()).rev() {
        part.swap(0, end);
        sink(&mut part[..end], 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::auth::PermissionType;

    /// The expected checksums come from the same loops with Go's `sort.Sort`: first of Go 1.23.11,
    /// then of Go 1.24.7 and 1.26.8.
    #[test]
    fn permissions_with_equal_keys_get_the_same_order_as_in_go() {
        for (shifts, wanted) in [(GO_1_23, 3_665_374_124), (LATER_GO, 626_895_890)] {
            let (mut random, mut sum) = (1_u32, 0_u32);
            for round in 0..3000 {
                let mut list = Vec::new();
                for number in 0..60 {
                    random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                    let key = ((random >> 16) % (2 + round % 30)).min(1 + round / 30 % 20);
                    let (key, range_end) = (vec![key as u8].into(), vec![number].into());
                    let new = Permission { key, range_end, kind: PermissionType::READ };
                    grant(&mut list, &new, shifts);
                }
                for one in list {
                    sum = sum.wrapping_mul(31).wrapping_add(one.range_end[0].into());
                }
            }
            assert_eq!(sum, wanted);
        }
    }
}
