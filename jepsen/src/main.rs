//! The program `holdfast-jepsen`, which runs the fault test, the power test, the take-over test,
//! the test of file procedures or the twin.
//!
//! ```text
//! cargo run -p holdfast-jepsen -- faults --minutes 10
//! cargo run --release -p holdfast-jepsen -- twin --seed 1 --requests 300
//! ```
//!
//! The exit code is 0 if the test has passed, 1 if it has failed or nothing was tested, 2 if the
//! arguments are invalid, and 130 after an interruption. In every case the members end with the
//! program. [`twin::run`] has the exit codes of `twin`.

use std::process::ExitCode;

use clap::Parser;
use holdfast_jepsen::harness::{kill_all, kill_all_at_exit};
use holdfast_jepsen::runs::{exit_code, print, verdict};
use holdfast_jepsen::{faults, files, power, takeover, twin};
use tokio::signal::unix::{SignalKind, signal};

/// Tests of real processes from the outside.
#[derive(Parser)]
#[command(name = "holdfast-jepsen")]
enum Test {
    /// Sends the same requests to a real etcd and to Holdfast, and compares the answers.
    Twin(twin::Options),
    /// Injects faults of many kinds while clients work, and checks what the clients have seen.
    Faults(faults::Options),
    /// Copies, moves, links and restores the files of etcd and of Holdfast with the usual tools.
    Files(files::Options),
    /// Cuts the power under real file systems, and checks that no acknowledged write is lost.
    Power(power::Options),
    /// Takes over a running cluster of etcd under load and kills, and checks what clients have seen.
    Takeover(takeover::Options),
    /// Adds Holdfast to three etcds, repeats that with a new etcd instead, and compares the pauses
    /// that the etcds' clients see.
    TakeoverControl(takeover::control::Options),
}

fn main() -> ExitCode {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        kill_all();
        default_hook(info);
    }));
    let command = Test::parse();
    if let Err(cause) = kill_all_at_exit() {
        eprintln!("sh does not start, so members may outlive a kill of this program: {cause}");
    }
    let outcome = match command {
        Test::Twin(options) => return verdict("twin: ", twin::run(&options)),
        Test::Faults(options) => {
            let options = options.checked().unwrap_or_else(|refusal| refusal.exit());
            let out = options.out.clone();
            let outcome = until_signal(move || run_fault_test(&options));
            if outcome.is_none() {
                eprintln!("interrupted; the data of the last round stay in {}", out.display());
            }
            outcome
        }
        Test::Files(options) => until_signal(move || verdict("", files::run(&options))),
        Test::Power(options) => until_signal(move || verdict("", power::run(&options))),
        Test::Takeover(options) => until_signal(move || takeover::main(&options)),
        Test::TakeoverControl(options) => until_signal(move || takeover::control::main(&options)),
    };
    outcome.unwrap_or(ExitCode::from(130))
}

fn run_fault_test(options: &faults::Options) -> ExitCode {
    match faults::run(options, &mut print) {
        Ok(summary) => {
            print(&format!("\n{summary}"));
            exit_code(summary.failures().is_empty())
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs a test on a thread of its own, and then ends its members. `None` if SIGINT or SIGTERM comes
/// before the end of the test.
fn until_signal(test: impl FnOnce() -> ExitCode + Send + 'static) -> Option<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a process that has just started can have an event loop");
    let outcome = runtime.block_on(async {
        let (interrupt, terminate) = (SignalKind::interrupt(), SignalKind::terminate());
        let mut interrupt = signal(interrupt).expect("the runtime has its signal driver");
        let mut terminate = signal(terminate).expect("the runtime has its signal driver");
        let (sender, ended) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || sender.send(test()));
        tokio::select! {
            biased;
            _ = interrupt.recv() => None,
            _ = terminate.recv() => None,
            code = ended => Some(code.unwrap_or(ExitCode::FAILURE)),
        }
    });
    kill_all();
    outcome
}
