//! C1 and C2: for a Go client with all endpoints, a troubled member (up, but unable to follow the
//! log) is no worse than a dead one.
//!
//! A minority of the voters becomes troubled, often including the leader. The others can serve.
//!
//! Laws, from [`Run::grace`] after the last trouble has begun:
//!  1. C1: each put and each linearizable read succeeds within [`PROMPT`].
//!  2. C2: each watch has the event of an acknowledged put within [`PROMPT`]. It may move to another member.
//!  3. Both also hold while the leadership moves between healthy members, and while the troubles end.
//!  4. C1: a member whose trouble has ended comes back into the rotation of each client.
//!
//! Worked example: the disk of m2 is full. A client sends its third put to m2, which refuses it. That
//! breaks C1. A watch stays open on m2 without events. That breaks C2.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::request::{KeyRange, Range};
use holdfast_core::support::rng::Rng;

use super::trouble::Trouble;
use super::{BALLAST_BYTES, Run, config};
use crate::clients::go_client::Finished;
use crate::hardware::clock::Moment;
use crate::world::RunOptions;
use crate::world::scenario::{PATIENCE, Verdict, put_of};

pub(super) const CALLS: &str = "C1";
pub(super) const WATCHES: &str = "C2";

/// The longest time for a call, and for an event to reach a watch.
const PROMPT: Duration = Duration::from_secs(2);

/// The pause between two calls.
const THINK: Duration = Duration::from_millis(80);

/// The key that the clients write, read and watch.
const KEY: &str = "watched";

pub(super) fn play(options: &RunOptions, mut rng: Rng) -> Run {
    let voters = if rng.chance(25) { 5 } else { 3 };
    Run::play(options, config(options.seed, voters, 0), rng, CALLS, |run| {
        Load { run, judged_from: Moment(0), acknowledged: VecDeque::new() }.script(voters)
    })
}

/// Makes the clients' calls, and checks their results.
struct Load<'a> {
    run: &'a mut Run,
    judged_from: Moment,
    /// The revisions of recent puts, with their answer times. The watches need not have them yet.
    acknowledged: VecDeque<(Moment, i64)>,
}

impl Load<'_> {
    fn script(&mut self, voters: usize) -> Verdict {
        self.connect(voters)?;
        self.work(Duration::from_secs(1));
        let healthy = self.begin_troubles(voters)?;
        self.judged_from = self.run.now().after(self.run.grace());
        self.work(self.run.grace() + PROMPT + Duration::from_secs(1));
        if self.run.rng.chance(50) {
            let heir = self.run.choose(&healthy);
            self.run.scenario.move_leader(heir);
            self.work(PROMPT);
        }
        let troubled = self.run.troubled.clone();
        self.run.relieve();
        let end = self.run.now().after(PATIENCE);
        while let Some(member) = (0..voters).find(|member| !self.is_used(*member)) {
            if self.run.now() >= end {
                return Err(format!("m{member} stays away after the end of {troubled:?}"));
            }
            self.work(THINK);
        }
        self.work(PROMPT + Duration::from_secs(1));
        Ok(())
    }

    /// Gives each member a watch that requires a leader, and one that does not.
    fn connect(&mut self, voters: usize) -> Verdict {
        let clients = [self.run.add_client(0..voters), self.run.add_client(0..voters)];
        let have_greeted =
            |run: &Run| run.clients.iter().all(|it| (0..voters).all(|member| it.uses(member)));
        if !self.run.wait(PATIENCE, have_greeted) {
            return Err("a healthy member does not greet".to_owned());
        }
        for (client, requires_leader) in clients.into_iter().zip([true, false]) {
            (0..voters).for_each(|_| self.run.clients[client].watch(KEY, 1, requires_leader));
        }
        self.run.step();
        Ok(())
    }

    /// Makes some members troubled, and returns the voters that stay healthy.
    fn begin_troubles(&mut self, voters: usize) -> Result<Vec<usize>, String> {
        let run = &mut *self.run;
        let (mut healthy, mut victims) = (Vec::from_iter(0..voters), Vec::new());
        for _ in 0..run.rng.between(1, voters as u64 / 2) {
            let leader =
                run.scenario.leader().filter(|it| healthy.contains(it) && run.rng.chance(35));
            let victim = leader.unwrap_or_else(|| run.choose(&healthy));
            healthy.retain(|member| *member != victim);
            victims.push(victim);
        }
        for victim in victims {
            let trouble = Trouble::draw(&mut run.rng);
            run.afflict(victim, trouble, healthy[0])?;
        }
        Ok(healthy)
    }

    fn is_used(&self, member: usize) -> bool {
        self.run.clients.iter().all(|client| client.uses(member))
    }

    fn work(&mut self, time: Duration) {
        let end = self.run.now().after(time);
        while self.run.now() < end {
            let (now, rng) = (self.run.now(), &mut self.run.rng);
            let bytes = if rng.chance(5) { BALLAST_BYTES } else { 8 };
            let query = match rng.chance(50) {
                true => Query::Write(Write::Put(put_of(KEY, vec![7; bytes]))),
                false => Query::Range(Range::of(KeyRange::single(KEY))),
            };
            let client = rng.below(2) as usize;
            self.run.clients[client].call(query, now, PROMPT);
            self.run.pause(THINK);
            self.check_calls();
            self.check_watches();
        }
    }

    fn check_calls(&mut self) {
        let all = self.run.clients.iter_mut().flat_map(|client| client.finished.drain(..));
        for Finished { query, asked, result } in all.collect::<Vec<_>>() {
            let is_put = matches!(query, Query::Write(_));
            if let (true, Ok(revision)) = (is_put, &result) {
                self.acknowledged.push_back((self.run.now(), *revision));
            }
            if asked < self.judged_from {
                continue;
            }
            self.run.count(CALLS);
            if let Err(why) = result {
                let call = if is_put { "put" } else { "read" };
                self.run.broke(CALLS, &format!("the {call} that began at {asked} fails: {why}"));
            }
        }
    }

    fn check_watches(&mut self) {
        while let Some(&(at, revision)) = self.acknowledged.front()
            && self.run.now() >= at.max(self.judged_from).after(PROMPT)
        {
            self.acknowledged.pop_front();
            self.run.count(WATCHES);
            let watches = self.run.clients.iter().flat_map(|client| client.watches());
            if let Some((_, member)) = watches.filter(|(lacks, _)| *lacks <= revision).min() {
                let place = member.map_or("without a stream".to_owned(), |it| format!("on m{it}"));
                let what = format!("a watch {place} lacks r{revision}, acknowledged at {at}");
                self.run.broke(WATCHES, &what);
            }
        }
    }
}
