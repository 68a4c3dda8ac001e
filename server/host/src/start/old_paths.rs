//! Earlier ways to start a member, so that programs that use them keep compiling.
//!
//! With `#[inline]`, only a program that calls a function pays for its machine code.

use std::rc::Rc;
use std::sync::Arc;

use holdfast_core::store::{Cause, Fault};
use holdfast_member::telemetry::observer::Observer;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_settings::config::Config;
use holdfast_storage::disk::FileDisk;
use holdfast_storage::wal::WalOptions;
use holdfast_tls::MemberTls;

use super::connection::PeerNetwork;
use super::control::{Control, Failure, Stop};
use super::join::{MemberIdentity, begin_on, join_on};
use super::supervisor::{
    self, Ended, ProcessConfig, Signals, on_own_event_loop, on_start_thread, run_until_stopped,
};
use super::{Hosting, announce_readiness, prepare_process, run, tell_of_config};

pub mod takeover {
    pub use holdfast_recovery::import::{find, run as take_over};
}

#[inline]
pub fn serve(config: &Config) -> Result<Ended, Fault> {
    tell_of_config(config);
    prepare_process(config)?;
    let hosting = Hosting { owns_process: true, wal: WalOptions::default() };
    let control = Arc::<Control>::default();
    supervisor::run(async |signals| {
        let ready = control.clone();
        tokio::task::spawn_local(async move {
            ready.ready().await;
            announce_readiness();
        });
        until_signal(signals, &control, run(config, hosting, &control)).await
    })
}

pub async fn unless_stopped<T: Send + 'static>(
    signals: &mut Signals,
    work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
) -> Result<Result<T, Ended>, Fault> {
    let (_thread, answered) = on_start_thread(work)?;
    tokio::select! {
        biased;
        signal = signals.next() => Ok(Err(Ended::Signal(signal))),
        answer = answered => answer.expect("the thread answers unless it has panicked").map(Ok),
    }
}

pub async fn supervise(
    disk: Arc<FileDisk>,
    config: ProcessConfig,
    observer: Rc<dyn Observer>,
    signals: Signals,
) -> Result<Ended, Fault> {
    let control = Arc::default();
    until_signal(signals, &control, run_until_stopped(disk, config, None, observer, &control)).await
}

/// Waits for the end of `member`. A signal stops it through `control`.
async fn until_signal(
    mut signals: Signals,
    control: &Control,
    member: impl Future<Output = Result<(), Failure>>,
) -> Result<Ended, Fault> {
    let mut member = std::pin::pin!(member);
    tokio::select! {
        biased;
        signal = signals.next() => {
            control.stop(Stop::Orderly);
            // The process ends by the signal, whatever else happens.
            drop(member.await);
            Ok(Ended::Signal(signal))
        }
        ended = &mut member => match ended.expect_err("only a signal orders a stop") {
            Failure::Halted(fault) => Ok(Ended::Fault(fault)),
            Failure::InUse(fault) | Failure::Refused(fault) => Err(fault),
        },
    }
}

#[inline]
pub fn join(config: &Config, tls: &MemberTls) -> Result<MemberIdentity, String> {
    blocking(tls, async |network| join_on(config, network).await)
}

#[inline]
pub fn begin(config: &Config, tls: &MemberTls) -> Result<MemberIdentity, String> {
    blocking(tls, async |network| begin_on(config, network).await)
}

/// Asks on a thread of its own, because the caller's thread may already run an event loop.
fn blocking(
    tls: &MemberTls,
    ask: impl AsyncFnOnce(&PeerNetwork<'_, TokioRuntime>) -> Result<MemberIdentity, Cause> + Send,
) -> Result<MemberIdentity, String> {
    let network = PeerNetwork { runtime: &TokioRuntime::new(), tls };
    let asked = std::thread::scope(|scope| scope.spawn(|| on_own_event_loop(ask(&network))).join());
    let asked = asked.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    asked.map_err(|fault| fault.to_string())?.map_err(|cause| cause.text)
}
