//! Orders the keys of an undo so that Kubernetes keeps the objects that come back.
//!
//! The garbage collector deletes an object whose owners are missing. So an owner is written before its
//! children. Objects without a namespace come first, because namespaces and the definitions of custom
//! resources are among them. Other values come last, because they may be encrypted children.
//!
//! Owners come late within their generation, so that controllers have little time to replace their children.
//!
//! Worked example: the order is Namespace, ConfigMap, Deployment, ReplicaSet, Pod.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_kubernetes_yaml::{Ownership, ownership};

use super::plan::Plan;

/// Owners may form a cycle, so the search for the depths ends after this many generations.
const GENERATIONS_MAX: usize = 16;

/// The plan's keys in the order of writing, and the number of objects that were already being deleted.
pub(super) fn order(plan: &Plan) -> (Vec<Bytes>, usize) {
    let objects: Vec<Option<Ownership>> =
        plan.keys.values().map(|wish| ownership(&wish.wanted.as_ref()?.value)).collect();
    let known = || objects.iter().flatten();
    let mut depths: BTreeMap<&str, usize> = known().map(|object| (&object.uid[..], 0)).collect();
    for _ in 0..GENERATIONS_MAX {
        for object in known() {
            let deepest = object.owners.iter().filter_map(|owner| depths.get(&owner[..])).max();
            depths.insert(&object.uid, deepest.map_or(0, |depth| depth + 1));
        }
    }
    let owners: BTreeSet<&String> = known().flat_map(|object| &object.owners).collect();
    let rank = |object: &Option<Ownership>| match object {
        Some(it) => (depths[&it.uid[..]], it.has_namespace, owners.contains(&it.uid)),
        None => (usize::MAX, true, true),
    };
    let mut ranked: Vec<_> = objects.iter().map(rank).zip(plan.keys.keys().cloned()).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    let doomed = known().filter(|object| object.is_being_deleted).count();
    (ranked.into_iter().map(|(_, key)| key).collect(), doomed)
}
