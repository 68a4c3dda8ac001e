//! Injects one fault, which the seed has chosen or the test has ordered, and records it.

use std::time::Duration;

use holdfast_fault_relay::schedule::Kind;
use tokio::time::sleep;

use super::members::{self, Host};
use super::{clients, world};

pub(crate) struct Fault {
    pub kind: Kind,
    /// The target process, if the fault hits a process.
    pub process: usize,
    /// The target member, if the fault hits one chosen member.
    pub member: usize,
    pub lasts: Duration,
    /// Whether a member's machine goes silent and loses its unsynced data.
    pub cuts_power: bool,
}

/// Records each lost answer and broken stream of a process when it happens. These faults wait for a
/// message, which may never come.
pub(crate) async fn record_traps(process: usize) {
    let relay = &world().process(process).relay;
    loop {
        let (kind, what) = tokio::select! {
            biased;
            () = relay.next_lost_answer() => (Kind::LoseAnswer, "loses the answer to a write"),
            () = relay.next_broken_stream() => {
                (Kind::BreakStream, "loses a connection before the next message of a stream")
            }
        };
        world().record().fault(kind.name(), Duration::ZERO, format!("p{process} {what}"));
    }
}

impl Fault {
    pub(crate) async fn inject(self) {
        let Fault { kind, process, member, lasts, cuts_power } = self;
        let (time, down) = (self.time(), if cuts_power { "without power" } else { "down" });
        match kind {
            Kind::KillLeader => {
                let Some(leader) = members::leader().await else {
                    return self.tell("skipped, because no member leads".to_owned());
                };
                self.tell(format!("the leader m{} is {down} for {time}", leader.0));
                members::take_down(&[leader], lasts, cuts_power).await;
            }
            Kind::RestartAll => {
                self.tell(format!("all members are {down} for {time}"));
                members::take_down(&Vec::from_iter(members::hosts()), lasts, cuts_power).await;
            }
            Kind::RestartMember => {
                self.tell(format!("m{member} stops in order, and is down for {time}"));
                Host(member).restart(lasts).await;
            }
            Kind::FreezeMember => {
                self.tell(format!("m{member} stands still for {time}"));
                Host(member).freeze(lasts).await;
            }
            Kind::IsolateMember => {
                self.tell(format!("m{member} reaches its clients, but no peer, for {time}"));
                Host(member).isolate(lasts).await;
            }
            _ => self.hit_process(process).await,
        }
    }

    async fn hit_process(&self, process: usize) {
        let (state, time, lasts) = (world().process(process), self.time(), self.lasts);
        let relay = &state.relay;
        match self.kind {
            Kind::CutOff => {
                self.tell(format!("p{process} is cut off for {time}"));
                relay.cut_off(u64::MAX, lasts).await;
            }
            Kind::Pause => {
                self.tell(format!(
                    "the connections and own tasks of p{process} stand still for {time}"
                ));
                relay.pause(lasts).await;
            }
            Kind::DelayAnswers => {
                self.tell(format!(
                    "the requests of p{process} pass, and its answers wait for {time}"
                ));
                relay.delay_answers(lasts).await;
            }
            Kind::LeaveHalfOpen => {
                self.tell(format!("the connections of p{process} die without a sign"));
                relay.leave_half_open(lasts).await;
            }
            Kind::Crash if state.has_program() => {
                self.tell(format!("the program of p{process} dies, and is down for {time}"));
                state.crash(lasts).await;
            }
            Kind::Crash => {}
            Kind::CompactDuringReconnect => {
                self.tell(format!(
                    "the watches of p{process} get nothing for {time}, and break after a compaction"
                ));
                let compact = async {
                    sleep(lasts).await;
                    clients::client(None).compact_all().await
                };
                if let Err(error) = relay.starve_watches(compact).await {
                    world().record().note(format!("skipped the compaction: {error}"));
                }
            }
            kind => unreachable!("{kind:?} is no fault of a process that takes time"),
        }
    }

    fn time(&self) -> String {
        match self.lasts {
            Duration::MAX => "ever".to_owned(),
            lasts => format!("{:.1} s", lasts.as_secs_f64()),
        }
    }

    fn tell(&self, text: String) {
        world().record().fault(self.kind.name(), self.lasts, text);
    }
}
