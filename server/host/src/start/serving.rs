//! Lets a started member serve its clients, and stops it gracefully.
//!
//! Worked example: a leader is told to stop. It hands over the leadership, its clients get their last
//! answers, and it saves a checkpoint. So its next start replays no log.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::status::Role;
use holdfast_core::store::Fault;
use holdfast_member::driver_loop::LogEnd;
use holdfast_member::member::{Member, on_tokio};
use holdfast_net::grpc::GrpcOptions;
use holdfast_net::runtime::{Runtime, RuntimeTimer};

use super::control::{Control, Failure, Request};
pub use crate::edge_threads::FurtherEdges;

/// How long a leader that stops waits for another to take over.
const HANDOVER: Duration = Duration::from_millis(1200);

/// How long a member that stops waits for its open calls, and for its clients to read the answers
/// and disconnect. A connection gives its calls slightly less time to end.
const DRAIN: Duration = Duration::from_secs(6);

/// How long a member that stops waits for its checkpoint. Without one the next start replays the
/// log.
const SAVE: Duration = Duration::from_secs(5);

/// The longest wait for the small write that records the end of the log. A full disk may refuse it.
const NOTE_LOG_END: Duration = Duration::from_secs(1);

/// Serves clients until an order or a fault ends the member. `serving` is the future of
/// [`Member::serve_clients`]. `on_ready` is called when the member begins to answer calls.
pub async fn serve_until_stopped<R: Runtime>(
    member: &Member<R>,
    serving: impl Future<Output = Result<(), Fault>>,
    edges: &impl FurtherEdges,
    control: &Arc<Control>,
    on_ready: impl FnOnce(),
) -> Result<(), Failure> {
    tokio::select! {
        biased;
        () = control.stopping() => return Ok(()),
        fault = halted(member, edges) => return Err(Failure::Halted(fault)),
        served = serving => served?,
    }
    on_ready();
    serve_owner(member, control.clone());
    tokio::select! {
        biased;
        () = control.stopping() => {}
        fault = halted(member, edges) => return Err(Failure::Halted(fault)),
    }
    tokio::select! {
        biased;
        () = control.killed() => {}
        () = stop(member, edges) => {}
    }
    member.fault.take().map_or(Ok(()), |fault| Err(Failure::Halted(fault)))
}

async fn halted<R: Runtime>(member: &Member<R>, edges: &impl FurtherEdges) -> Fault {
    tokio::select! {
        biased;
        () = member.stopped.notified() => {
            member.fault.take().expect("the driver leaves its fault before it rings")
        }
        fault = edges.failed() => fault,
    }
}

/// Reports the member as ready, and serves the requests of its owner.
fn serve_owner<R: Runtime>(member: &Member<R>, control: Arc<Control>) {
    let mut options = GrpcOptions::new(Rc::new(RuntimeTimer(member.runtime.clone())));
    *options = member.config.connections.clone();
    // No keepalive is needed: the other end is in this process, and cannot vanish without closing.
    options.keepalive = None;
    let (services, streams) = (member.services.clone(), member.streams.clone());
    member.peers.isolate_while(control.isolations.clone());
    let (peers, mut requests) = (member.peers.clone(), control.set_ready());
    let runtime = member.runtime.clone();
    member.runtime.spawn(async move {
        while let Some(request) = requests.recv().await.filter(|_| !control.is_stopping()) {
            match request {
                Request::Serve(io) => {
                    let (services, streams) = (services.clone(), streams.clone());
                    runtime.spawn(on_tokio::serve_pipe(io, services, streams, options.clone()));
                }
                Request::ConnectedPeers(answer) => {
                    let mut connected = Vec::new();
                    peers.tallies(&mut |peer, _, is_up| connected.extend(is_up.then_some(peer)));
                    // Sending fails if the owner has stopped waiting.
                    drop(answer.send(connected));
                }
                Request::Freeze(thawed) => _ = thawed.recv(),
            }
        }
    });
}

/// Stops a member in this order: stop accepting clients, hand over the leadership, let open calls
/// end, save the applied state, record the end of the log, and replace lost log files.
async fn stop<R: Runtime>(member: &Member<R>, edges: &impl FurtherEdges) {
    let wait_until = async |patience: Duration, done: &dyn Fn() -> bool| {
        let end = member.runtime.now() + patience;
        while !done() && member.runtime.now() < end {
            member.runtime.sleep(Duration::from_millis(10)).await;
        }
    };
    member.close();
    member.sessions.borrow_mut().hand_over();
    member.sessions.borrow_mut().stop();
    member.streams.drain();
    edges.stop();
    let leads = || member.sessions.borrow().view().status().role == Role::Leader;
    let alone = member.peers.connected() == 0;
    wait_until(HANDOVER, &|| alone || !leads()).await;
    wait_until(DRAIN, &|| member.streams.connections() + edges.connections() == 0).await;
    let archive = member.archive.as_ref();
    archive.inspect(|archive| archive.borrow_mut().stop());
    let status = || member.sessions.borrow().view().status();
    // The calls that have ended meanwhile may have written. A second request saves these writes, too.
    let answered = status().applied.index;
    if status().saved < answered {
        member.sessions.borrow_mut().hand_over();
    }
    wait_until(SAVE, &|| status().has_saved(answered) || status().refusal().is_some()).await;
    // All members may be stopping, so each one writes the entries that the archive lacks. What is
    // left stays in the log until the next start.
    let is_archived = || archive.is_none_or(|one| !one.borrow().delays_stop());
    wait_until(SAVE, &|| is_archived() || status().fence.is_some()).await;
    archive.inspect(|archive| archive.borrow().warn_of_rest());
    member.log_end.set(LogEnd::Wanted);
    member.wake.notify_one();
    wait_until(NOTE_LOG_END, &|| member.log_end.get() == LogEnd::Noted).await;
    wait_until(SAVE, &|| !matches!(member.log_end.get(), LogEnd::Checking(_))).await;
}
