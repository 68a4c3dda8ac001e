//! The binary `holdfast`: the server, etcd's two command-line tools as `holdfast ctl` and `holdfast
//! util`, its proxies, and a cluster for tests.
//!
//! The server is a [`Member`] of the library. This file adds what belongs to a whole process: the
//! allocator, the log, signals, limits, the service manager and the exit code.

mod allocator;
mod test_cluster;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use holdfast_cli::dispatch::{Program, advice, chosen};
use holdfast_cli::proxy::command;
use holdfast_cli::proxy::command::{Parsed, Proxy};
use holdfast_cli::{ctl, etcdutl, proxy};
use holdfast_core::fencing::advice::Finding;
use holdfast_core::store::Fault;
use holdfast_host::start;
use holdfast_host::start::supervisor::Signals;
use holdfast_server::{Error, Member};
use holdfast_settings::config;
use holdfast_settings::config::{Command, Config, ConfigError};
use holdfast_settings::log_options::LogOptions;
use holdfast_telemetry::logging;
use holdfast_telemetry::logging::{FLUSH, Logging};

fn main() -> ExitCode {
    // Arguments of the tools need not be UTF-8.
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    let args: Vec<_> = args.collect();
    match chosen(&name, &args) {
        Program::Server => serve(&args),
        Program::Ctl(args) => std::process::exit(ctl::main(args, std::env::vars_os().collect())),
        Program::Util(args) => std::process::exit(etcdutl::main(&args)),
        Program::Proxy(proxy, args) => run_proxy(proxy, &args),
        Program::LockGuard => ctl::commands::lock::guard::main(),
        Program::TestCluster(args) => test_cluster::main(args),
    }
}

fn serve(args: &[OsString]) -> ExitCode {
    allocator::refuse_huge_pages();
    match config::from_process() {
        Ok(Command::Run(config)) => run(*config),
        Ok(Command::Help(text)) => print(&text),
        Ok(Command::Version(text)) => {
            print(&option_env!("HOLDFAST_GIT_SHA").map_or(text, config::version_of_commit))
        }
        // A mistyped command starts no member, so the advice is plain text and not a log line.
        Err(error) if let Some(advice) = advice(args) => {
            ctl::complain(&format!("Error: {}\n{advice}\n", error.cause()));
            ExitCode::from(error.exit_code)
        }
        Err(error) => {
            logging::report_end(&error.message, ConfigError::LOGGED, &[("error", &error.cause())]);
            ExitCode::from(error.exit_code)
        }
    }
}

fn print(text: &str) -> ExitCode {
    // A write error is ignored: the reader may close the output early.
    let _ = std::io::stdout().write_all(text.as_bytes());
    ExitCode::SUCCESS
}

fn run(config: Config) -> ExitCode {
    allocator::register();
    let log = match open_log(&config.log) {
        Ok(log) => log,
        Err(code) => return code,
    };
    let ended = Member::run(config.clone().into(), async |member| operate(member, &config).await);
    let ended = ended.map_err(|error| match error {
        Error::Removed(fault) => Fault::found(Finding::Removed, fault.place, fault.cause),
        Error::Fault(fault) => Fault::new(fault.what, fault.place, fault.cause),
        other => Fault::new("cannot start the member", "the command line", other),
    });
    end(ended, &log)
}

/// Prepares the process for its member, and stops the member at the first signal. Returns that signal.
async fn operate(member: Member, config: &Config) -> Result<i32, Error> {
    start::prepare_process(config)?;
    let mut signals = Signals::listen()?;
    let failed = async {
        if member.ready().await.is_ok() {
            start::announce_readiness("member");
        }
        member.failed().await
    };
    let signal = tokio::select! {
        biased;
        signal = signals.next() => signal,
        error = failed => return Err(error),
    };
    // An error of the stop is ignored, because the process ends by the signal in any case.
    drop(member.stop().await);
    Ok(signal)
}

/// Runs a proxy. It logs as etcd's proxies do: JSON lines on the standard error.
fn run_proxy(proxy: Proxy, args: &[OsString]) -> ExitCode {
    allocator::refuse_huge_pages();
    match command::parse(proxy, args) {
        Ok(Parsed::Help(text)) => print(&text),
        Ok(Parsed::Run(order)) => match open_log(&order.log()) {
            Ok(log) => end(proxy::run(&order), &log),
            Err(code) => code,
        },
        Err(text) => {
            // A failed write to the standard error cannot be reported.
            let _ = writeln!(std::io::stderr(), "{text}");
            ExitCode::FAILURE
        }
    }
}

fn open_log(options: &LogOptions) -> Result<Logging, ExitCode> {
    logging::install(options).map_err(|cause| {
        let what = "the log cannot be opened";
        logging::report_end(&format!("{what}: {cause}"), what, &[("error", &cause)]);
        ExitCode::FAILURE
    })
}

/// Ends the log. Returns the exit code, or ends the process by the signal that has stopped the
/// server.
fn end(ended: Result<i32, Fault>, log: &Logging) -> ExitCode {
    let code = match ended {
        Ok(signal) => {
            tracing::info!(signal, "stopped");
            log.flush(FLUSH);
            die_by(signal)
        }
        Err(fault) => start::report(&fault, log),
    };
    ExitCode::from(u8::try_from(code).unwrap_or(1))
}

/// Ends the process by a signal. Like etcd, it raises the signal again, so that its parent sees a
/// death by signal. As the first process of a container it returns 0 instead.
fn die_by(signal: i32) -> i32 {
    if std::process::id() == 1 {
        return 0;
    }
    // The installed handlers only record a signal, so run its default action to end the process.
    drop(signal_hook::low_level::emulate_default_handler(signal));
    1
}
