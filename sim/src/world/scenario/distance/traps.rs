//! Short runs in which a message or a flush is late at the worst moment, for law R15.
//!
//! A follower answers half a round trip before the leader knows of a commit, and a leader answers without
//! asking the others. Random faults rarely hit these moments. The scripts judge only by the answers.
//!
//! Worked example: a follower answers a put, and its acknowledgement is lost. The other follower's disk is
//! slow. A read at the leader must wait, or show the put.

use std::time::Duration;

use holdfast_core::api::query::{AnswerBody, Query, Write};
use holdfast_core::id::LeaseId;
use holdfast_core::node::input::Input;

use super::{BYSTANDER, Call, Far, MILLISECOND, ROUND_TRIP, get, grant, link, put, within};
use crate::config::member_id;
use crate::world::RunOptions;
use crate::world::report::Report;
use crate::world::scenario::{PATIENCE, Verdict};

pub(in crate::world::scenario) const LAW: &str = "R15";

const LEASE: LeaseId = LeaseId(7);
const KEY: &str = "answered";
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Case {
    Put,
    /// As `Put`, and the reads begin when the leader has stopped announcing.
    PutLongAgo,
    Grant,
    Revoke,
    SlowLeader,
    NewTerm,
    OlderCopy,
    LateRequest,
    NewLeader,
    FiveVoters,
}

const CASES: [Case; 10] = {
    use Case::*;
    [
        Put,
        PutLongAgo,
        Grant,
        Revoke,
        SlowLeader,
        NewTerm,
        OlderCopy,
        LateRequest,
        NewLeader,
        FiveVoters,
    ]
};

pub(in crate::world::scenario) fn play(options: &RunOptions, report: &mut Report) {
    let case = CASES[(options.seed / 6 % CASES.len() as u64) as usize];
    let voters = if case == Case::FiveVoters { 5 } else { 3 };
    let scenario = Far::play(LAW, options, voters, |far| match case {
        Case::Put => far.read_after_put(Duration::ZERO),
        Case::PutLongAgo => far.read_after_put(SECOND * 3 / 2),
        Case::Grant => far.renew_after(grant(LEASE), true),
        Case::Revoke => {
            far.complete(far.leader, grant(LEASE))?;
            far.renew_after(Query::Write(Write::LeaseRevoke { id: LEASE }), false)
        }
        Case::SlowLeader => far.put_beside_a_slow_leader(),
        Case::NewTerm => far.put_after_a_void_announcement(),
        Case::OlderCopy => far.roll_back_after_put(),
        Case::LateRequest => far.read_before_a_late_request(),
        Case::NewLeader => far.read_at_a_new_leader(),
        Case::FiveVoters => far.read_beside_a_deposed_leader(),
    });
    scenario.finish(&format!("the run with far members ({case:?})"), report);
}

impl Far<'_> {
    /// The first follower answers a write. Its acknowledgement is lost, and the other follower's is late.
    fn answer_unnoticed(&mut self, write: Query) -> Verdict {
        let [follower, other] = self.followers;
        // The flush must outlast the two seconds of the longest script. A read at that member may wait for
        // three flushes, and these must fit into the request timeout.
        self.set_flushes(&[other], MILLISECOND * 2_200);
        let call = self.call(follower, write);
        self.it.run_for(ROUND_TRIP / 4);
        self.it.world.cluster.cut(&[(follower, self.leader)]);
        within(1.2, self.wait_for(call)?, "a write at a follower")
    }

    /// Gives the open calls time for a wrong answer, and then lets acknowledgements pass again.
    fn let_leader_notice(&mut self) {
        self.it.run_for(SECOND / 2);
        self.it.world.cluster.undo_cuts(&[(self.followers[0], self.leader)]);
    }

    /// Requires that all these reads end with the key.
    fn must_show_key(&mut self, reads: &[Call]) -> Verdict {
        reads.iter().try_for_each(|read| self.wait_for(*read).map(drop))?;
        self.must_not_lack_key(reads)
    }

    /// Requires that none of these reads has been answered without the key.
    fn must_not_lack_key(&self, reads: &[Call]) -> Verdict {
        let mut answers = reads.iter().filter_map(|read| self.answer(*read));
        match answers.any(|it| !matches!(&it.body, AnswerBody::Range(range) if range.count == 1)) {
            true => Err("a read lacks a put that was answered before it".to_owned()),
            false => Ok(()),
        }
    }

    /// Requires that the first follower does not answer a put while only its own disk can have it.
    fn must_not_answer_alone(&mut self) -> Verdict {
        let call = self.call(self.followers[0], put(KEY));
        match self.run_until(SECOND / 2, |far| far.answer(call).is_some()) {
            true => Err("a put is answered, and only one disk has it".to_owned()),
            false => Ok(()),
        }
    }

    /// Lets these members elect one of them at once, as if the leader's process had ended.
    fn give_up_leader(&mut self, members: &[usize]) {
        let (world, peer) = (&mut self.it.world, member_id(self.leader));
        members
            .iter()
            .for_each(|at| world.cluster.hand_over(*at, Input::Ended { peer }, &mut world.cx));
    }

    /// Lets these members elect one of them, and put the key.
    fn depose_leader(&mut self, members: &[usize]) -> Verdict {
        self.it.run_for(ROUND_TRIP);
        self.give_up_leader(members);
        self.complete(members[0], put(KEY)).map(drop)
    }

    fn read_after_put(&mut self, pause: Duration) -> Verdict {
        self.answer_unnoticed(put(KEY))?;
        self.it.run_for(pause);
        let reads = [self.leader, self.followers[1]].map(|member| self.call(member, get(KEY)));
        self.let_leader_notice();
        self.must_show_key(&reads)
    }

    fn renew_after(&mut self, write: Query, lives: bool) -> Verdict {
        self.answer_unnoticed(write)?;
        let members = [self.leader, self.followers[1]];
        let renewals = members.map(|member| self.call(member, Query::LeaseKeepAlive { id: LEASE }));
        for member in members {
            let took = self.complete(member, Query::LeaseKeepAlive { id: BYSTANDER })?;
            within(1.2, took, "the renewal of another lease")?;
        }
        self.let_leader_notice();
        for renewal in renewals {
            self.wait_for(renewal)?;
            let body = self.answer(renewal).map(|answer| &answer.body);
            if matches!(body, Some(AnswerBody::LeaseKeepAlive { ttl: 1.., .. })) != lives {
                return Err(format!(
                    "a renewal ignores a write that was answered before it: {body:?}"
                ));
            }
        }
        Ok(())
    }

    fn put_beside_a_slow_leader(&mut self) -> Verdict {
        self.set_flushes(&[self.leader, self.followers[1]], SECOND);
        self.must_not_answer_alone()
    }

    /// The followers get the announcement of three entries, but not the entries. Then they elect a leader.
    fn put_after_a_void_announcement(&mut self) -> Verdict {
        let (leader, followers) = (self.leader, self.followers);
        self.set_flushes(&[leader], ROUND_TRIP / 4);
        let links = self.it.cut_off(leader);
        for _ in 0..3 {
            self.call(leader, put("lost"));
            self.it.run_for(MILLISECOND * 2);
        }
        self.it.world.cluster.undo_cuts(&links);
        self.it.world.cluster.cut(&followers.map(|follower| (follower, leader)));
        self.it.run_for(ROUND_TRIP);
        self.it.cut_off(leader);
        self.depose_leader(&followers)?;
        self.set_flushes(&[followers[1]], SECOND);
        self.must_not_answer_alone()
    }

    /// A follower answers a put, and returns with an older copy of its disk. The leader talks to it, and fails.
    fn roll_back_after_put(&mut self) -> Verdict {
        let (leader, [follower, other]) = (self.leader, self.followers);
        self.it.crash(follower, true, MILLISECOND * 50);
        let copy = self.it.world.cluster[follower].disk.copied(self.rng.fork(1));
        self.it.run_for(SECOND * 2);
        self.complete(follower, put("before"))?;
        self.it.run_for(SECOND);
        let links = self.it.cut_off(other);
        self.answer_unnoticed(put(KEY))?;
        self.it.crash(follower, true, MILLISECOND * 50);
        let slot = &mut self.it.world.cluster[follower];
        copy.replace(&slot.disk);
        slot.disk = copy.into();
        self.it.world.cluster.undo_cuts(&[(follower, leader)]);
        self.run_until(SECOND, |far| far.it.world.cluster.network.connection(leader, follower).up);
        self.it.run_for(ROUND_TRIP + MILLISECOND * 5);
        if !self.it.leads(leader) {
            return Err("the leader has stepped down within its election timeout".to_owned());
        }
        self.it.crash(leader, true, SECOND * 8);
        self.set_flushes(&[other], Duration::ZERO);
        self.it.world.cluster.undo_cuts(&links);
        self.it.run_for(SECOND * 8);
        self.it.wait(PATIENCE, "the put that was answered", |it| it.has(other, KEY))
    }

    /// A follower's request for a read index reaches a deposed leader after a read of that leader's own.
    fn read_before_a_late_request(&mut self) -> Verdict {
        let (leader, [follower, other]) = (self.leader, self.followers);
        self.it.world.cluster.network.link(follower, leader).set_quality(link(SECOND * 7 / 10));
        self.call(follower, get("other"));
        self.it.run_for(MILLISECOND);
        self.it.cut_off(leader);
        self.depose_leader(&[follower, other])?;
        let read = self.call(leader, get(KEY));
        self.it.run_for(SECOND);
        self.must_not_lack_key(&[read])
    }

    /// The leader answers a put, and is cut off before a follower has heard of its flush or of the commit.
    fn read_at_a_new_leader(&mut self) -> Verdict {
        let (leader, followers) = (self.leader, self.followers);
        self.set_flushes(&[leader], ROUND_TRIP / 4);
        let call = self.call(leader, put(KEY));
        self.it.run_for(MILLISECOND * 2);
        self.it.world.cluster.cut(&followers.map(|follower| (leader, follower)));
        self.wait_for(call)?;
        self.it.cut_off(leader);
        self.set_flushes(&followers, ROUND_TRIP);
        self.give_up_leader(&followers);
        let mut reads = Vec::new();
        for _ in 0..200 {
            reads.extend(followers.map(|follower| self.call(follower, get(KEY))));
            self.it.run_for(MILLISECOND * 4);
        }
        self.must_show_key(&reads)
    }

    /// The leader and one of its four followers are cut off from the others.
    fn read_beside_a_deposed_leader(&mut self) -> Verdict {
        let pair = [self.leader, self.followers[0]];
        let others = Vec::from_iter((0..5).filter(|member| !pair.contains(member)));
        for (one, other) in others.iter().flat_map(|other| pair.map(|one| (one, *other))) {
            self.it.world.cluster.cut(&[(one, other), (other, one)]);
        }
        self.depose_leader(&others)?;
        let read = self.call(pair[1], get(KEY));
        self.it.run_for(SECOND);
        self.must_not_lack_key(&[read])
    }
}
