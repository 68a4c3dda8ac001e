//! Makes etcd's database file of a state, as the snapshot for a member of etcd.
//!
//! Law: the snapshot has the published state, which may be later than the one that Raft has asked for.

use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::{MemberId, Position};
use holdfast_core::machine;
use holdfast_core::store::View;
use holdfast_core::takeover::{self, Mixed, Release};
use holdfast_etcd_peer::{members, raftpb};
use holdfast_etcdfile::{Downgrade, State};

use super::Shipment;
use crate::backup::making::Making;
use crate::backup::state;

impl Shipment {
    /// Returns the snapshot's Raft message, and the generator of its database file. The generator's
    /// last piece is a checksum, which is not sent.
    ///
    /// # Errors
    /// The state does not fit into etcd's format.
    pub fn begin(self) -> Result<(raftpb::Message, Making), Rejection> {
        let version = machine::cluster_version(&self.state);
        let target = Mixed::of(&self.state).and_then(|mixed| mixed.downgrade);
        let mut content = State {
            cluster_version: version.map(|version| version.to_string()),
            storage_version: version
                .filter(|it| *it >= Release::OLDEST.version())
                .map(|it| it.to_string()),
            downgrade: target.map(|it| Downgrade { target_version: it.to_string(), enabled: true }),
            ..state::of(&self.state)
        };
        for member in &mut content.members {
            member.is_learner &= !takeover::is_mislabelled(&self.state, MemberId(member.id));
        }
        let members = content
            .conf_state
            .clone()
            .map(|it| raftpb::ConfState { voters: it.voters, learners: it.learners });
        let Position { term, index } = self.state.mark().applied;
        let snapshot = raftpb::Snapshot {
            data: members::old_store(&machine::membership(&self.state), version).into(),
            metadata: Some(raftpb::Metadata { members, index: index.0, term: term.0 }),
        };
        let message = raftpb::Message {
            kind: raftpb::SNAPSHOT,
            from: self.from.0,
            to: self.to.0,
            term: self.term.0,
            snapshot: Some(snapshot),
            ..raftpb::Message::default()
        };
        Ok((message, Making::with_content(self.state, &content)?))
    }
}
