//! Compares the lessor with a simple model: a list of leases that is always searched as a whole.

use std::time::Duration;

use holdfast_core::id::{Index, LeaseId};
use holdfast_core::machine::LeaseRow;
use holdfast_core::node::lessor::{Lessor, Renewal, TimeLeft};
use holdfast_core::time::Instant;
use proptest::prelude::*;

const EXTEND_MS: u64 = 1000;

/// One lease of the model: id, granted seconds, deadline in ms, and whether it was reported
/// expired.
#[derive(Clone, Copy)]
struct Simple {
    id: i64,
    ttl: i64,
    deadline: u64,
    reported: bool,
}

#[derive(Default)]
struct Model {
    primary: bool,
    leases: Vec<Simple>,
}

impl Model {
    fn add(&mut self, id: i64, ttl: i64, deadline: u64) {
        self.leases.retain(|lease| lease.id != id);
        self.leases.push(Simple { id, ttl, deadline, reported: false });
    }

    fn renew(&mut self, now: u64, id: i64) -> Renewal {
        match self.leases.iter_mut().find(|lease| lease.id == id) {
            None => Renewal::Missing,
            Some(lease) if lease.deadline <= now => Renewal::Expiring,
            Some(lease) => {
                lease.deadline = lease.deadline.max(now + lease.ttl as u64 * 1000);
                Renewal::Renewed { ttl: lease.ttl }
            }
        }
    }

    fn expired(&mut self, now: u64, max: usize) -> Vec<LeaseId> {
        let open = |lease: &&mut Simple| !lease.reported && lease.deadline <= now;
        let mut due: Vec<&mut Simple> = self.leases.iter_mut().filter(open).collect();
        due.sort_by_key(|lease| (lease.deadline, lease.id));
        due.truncate(max);
        due.iter_mut().for_each(|lease| lease.reported = true);
        due.iter().map(|lease| LeaseId(lease.id)).collect()
    }
}

#[derive(Clone, Debug)]
enum Step {
    Wait(u64),
    Promote(Vec<(i64, i64)>),
    Demote,
    Grant(i64, i64),
    Revoke(i64),
    Renew(i64),
    Remaining(i64),
    Expired(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let id = 1..8i64;
    let ttl = 1..12i64;
    prop_oneof![
        4 => (0..4000u64).prop_map(Step::Wait),
        1 => prop::collection::btree_map(id.clone(), ttl.clone(), 0..6)
            .prop_map(|leases| Step::Promote(leases.into_iter().collect())),
        1 => Just(Step::Demote),
        3 => (id.clone(), ttl).prop_map(|(id, ttl)| Step::Grant(id, ttl)),
        1 => id.clone().prop_map(Step::Revoke),
        3 => id.clone().prop_map(Step::Renew),
        2 => id.prop_map(Step::Remaining),
        4 => (0..4usize).prop_map(Step::Expired),
    ]
}

/// Does one step on the lessor and on the model, and compares every answer.
fn both(lessor: &mut Lessor, model: &mut Model, ms: &mut u64, step: Step) {
    let now = Instant(*ms * 1_000_000);
    match step {
        Step::Wait(more) => *ms += more,
        Step::Promote(leases) => {
            let given = leases.iter().map(|&(id, ttl)| LeaseRow {
                id: LeaseId(id),
                ttl,
                granted: Index(1),
                left: None,
            });
            lessor.promote(now, Duration::from_millis(EXTEND_MS), given);
            *model = Model { primary: true, leases: Vec::new() };
            for (id, ttl) in leases {
                model.add(id, ttl, *ms + ttl as u64 * 1000 + EXTEND_MS);
            }
        }
        Step::Demote => {
            lessor.demote();
            *model = Model::default();
        }
        Step::Grant(id, ttl) => {
            lessor.granted(now, LeaseId(id), ttl, Index(1));
            if model.primary {
                model.add(id, ttl, *ms + ttl as u64 * 1000);
            }
        }
        Step::Revoke(id) => {
            lessor.revoked(LeaseId(id));
            model.leases.retain(|lease| lease.id != id);
        }
        Step::Renew(id) => assert_eq!(lessor.renew(now, LeaseId(id)), model.renew(*ms, id)),
        Step::Remaining(id) => {
            let lease = model.leases.iter().find(|lease| lease.id == id);
            let left = lease.map(|lease| TimeLeft {
                seconds: (lease.deadline.saturating_sub(*ms) / 1000) as i64,
                ttl: lease.ttl,
            });
            assert_eq!(lessor.remaining(now, LeaseId(id)), left);
        }
        Step::Expired(max) => {
            let expired = lessor.expired(now, max).into_iter().map(|lease| lease.id);
            assert_eq!(expired.collect::<Vec<_>>(), model.expired(*ms, max));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_lessor_answers_like_its_model(steps in prop::collection::vec(step(), 1..120)) {
        live(steps);
    }
}

fn live(steps: Vec<Step>) {
    let mut lessor = Lessor::new();
    let (mut model, mut ms) = (Model::default(), 1000);
    for step in steps {
        both(&mut lessor, &mut model, &mut ms, step);
        assert_eq!(lessor.is_primary(), model.primary);
        let open = model.leases.iter().filter(|lease| !lease.reported);
        let reported = model.leases.iter().filter(|lease| lease.reported).count();
        assert_eq!(lessor.reported(), reported);
        let next = open.map(|lease| lease.deadline).min();
        let next = next.map_or(Instant::NEVER, |ms| Instant(ms * 1_000_000));
        assert_eq!(lessor.deadline(), next);
    }
}

#[cfg(feature = "mutants")]
#[test]
fn the_model_notices_every_lessor_mutant() {
    crate::assert_noticed(&[57, 58], prop::collection::vec(step(), 1..120), live);
}
