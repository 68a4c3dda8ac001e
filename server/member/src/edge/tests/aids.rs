//! The set-up that the tests of edges and of the router share.

use std::sync::Arc;

use holdfast_core::api::request::Request;
use holdfast_core::api::response::{Body, Member, Response};
use holdfast_core::id::{ClusterId, Incarnation, MemberId, Revision, Term};
use holdfast_core::limits::Limits;
use holdfast_core::machine;
use holdfast_core::message::SnapshotMeta;
use holdfast_core::node::input::Input;
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::View;
use holdfast_core::support::answer_memory::AnswerMemory;
use holdfast_storage::disk::{Disk, DiskOp, Token};
use holdfast_storage::engine::{Engine, EngineIdentity, EngineOptions};

use crate::driver::DriverInput;
use crate::edge::EdgeConfig;

pub(crate) const MEMBER: MemberId = MemberId(1);

/// The empty engine of the first of these voters.
pub(crate) fn engine(disk: Arc<dyn Disk>, voters: &[MemberId], options: EngineOptions) -> Engine {
    let identity = EngineIdentity { cluster: ClusterId(1), member: voters[0] };
    let all: Vec<Member> =
        voters.iter().map(|id| Member { id: *id, ..Member::default() }).collect();
    let meta = SnapshotMeta { voters: voters.to_vec(), ..SnapshotMeta::default() };
    Engine::create(disk, identity, options, machine::genesis(&all), meta)
        .expect("an empty disk takes an engine")
}

pub(crate) fn config(limits: Limits) -> EdgeConfig {
    EdgeConfig {
        answers: AnswerMemory::new(limits.answer_bytes_max),
        writes: Default::default(),
        member_id: |_| MemberId(9),
        member: MEMBER,
        incarnation: Incarnation(1),
        sequence_base: 0,
        limits,
        hub: Default::default(),
        seed: 1,
        quota: 0,
        auto_compaction: None,
        hash_checks: Default::default(),
        compaction_hashes: Default::default(),
        archive_failure: Default::default(),
        auth: Default::default(),
    }
}

pub(crate) fn checkpoint(engine: &mut Engine, disk: &dyn Disk, reclaim: Reclaim) {
    let at = engine.mark().applied;
    let (meta, mut ops) = (SnapshotMeta { at, voters: vec![MEMBER], learners: vec![] }, vec![]);
    assert!(engine.begin_checkpoint(meta, reclaim, &mut ops));
    perform(engine, disk, ops);
}

/// Performs these operations, and all that follow from them.
pub(crate) fn perform(engine: &mut Engine, disk: &dyn Disk, mut ops: Vec<(Token, DiskOp)>) {
    while let Some((token, op)) = ops.pop() {
        engine.completed(token.number, disk.perform(op), &mut ops);
    }
}

pub(crate) fn request(input: DriverInput) -> Request {
    let DriverInput::Core(Input::Request(request)) = input else { panic!("no request: {input:?}") };
    request
}

pub(crate) fn response(body: Body) -> Response {
    Response { revision: Revision(1), term: Term(1), body }
}
