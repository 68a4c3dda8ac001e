//! Writes log lines with etcd's keys. Each `tracing` event becomes a JSON object, or a line of text
//! for people.
//!
//! `{"level":"info","ts":"2026-11-24T15:04:05.123456Z","caller":"member/driver_loop.rs:42","msg":"…"}`
//! and then the event's fields. Errors go under `error`; durations as text, see
//! [`holdfast_member::telemetry::notation::took`].
//!
//! Spans are not shown.
//!
//! Laws:
//!  1. `level`, `ts`, `caller` and `msg` are the first keys of every line, never empty, never
//!     twice.
//!  2. Logging never waits: lines go through a bounded queue to a thread of their own. If the queue
//!     is full, lines are dropped, and a later line reports their number.
//!  3. A sink that fails loses lines; it stops neither the process nor the other sinks.
//!  4. From other crates, only warnings and errors are shown.
//!  5. Keys, tokens and the passwords of URLs are hidden in every value
//!     ([`holdfast_tls::secrets`]).
//!
//! Worked example: `tracing::info!(took = %took(elapsed), "restored")` in
//! `server/member/src/driver/recovery.rs` becomes
//! `{"level":"info","ts":"…","caller":"driver/recovery.rs:7","msg":"restored","took":"1.5s"}`.

use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant, SystemTime};

use holdfast_settings::log_options::{Format, Level, LogOptions, Output, Rotation};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

mod journal;
mod line;
mod rotate;

fn filter(level: Level) -> LevelFilter {
    match level {
        Level::Debug => LevelFilter::DEBUG,
        Level::Info => LevelFilter::INFO,
        Level::Warn => LevelFilter::WARN,
        Level::Error => LevelFilter::ERROR,
        Level::Panic | Level::Fatal => LevelFilter::OFF,
    }
}

fn open(output: &Output, rotation: Option<&Rotation>) -> Result<Sink, String> {
    match output {
        Output::Stderr => Ok(Box::new(io::stderr())),
        Output::Stdout => Ok(Box::new(io::stdout())),
        Output::Journal => journal::Journal::open().map(|journal| Box::new(journal) as Sink),
        Output::File(path) => {
            let opened = match rotation {
                Some(rotation) => rotate::RotatedFile::open(path, rotation.clone())
                    .map(|file| Box::new(file) as Sink),
                None => rotate::append(path).map(|file| Box::new(file) as Sink),
            };
            opened.map_err(|error| {
                format!(
                    "cannot open the log file {}: {error}: \
                         make its folder writable or change --log-outputs",
                    path.display()
                )
            })
        }
    }
}

pub type Sink = Box<dyn Write + Send>;

/// Starts logging for the whole process.
///
/// # Errors
/// A log file cannot be opened, or logging has been started before.
pub fn install(options: &LogOptions) -> Result<Logging, String> {
    let sinks = options.outputs.iter().map(|output| open(output, options.rotation.as_ref()));
    let sinks = sinks.collect::<Result<Vec<_>, _>>()?;
    let started = start(options.level, options.format, sinks);
    let (layer, logging) = started.map_err(|error| error.to_string())?;
    let subscriber = tracing_subscriber::registry().with(layer);
    tracing::subscriber::set_global_default(subscriber).map_err(|error| error.to_string())?;
    Ok(logging)
}

/// Makes a layer that logs to `sinks`, and the handle that flushes it.
pub fn start(level: Level, format: Format, sinks: Vec<Sink>) -> io::Result<(LineLayer, Logging)> {
    let (queue, lines) = sync_channel(QUEUE_LINES);
    let dropped = Arc::new(AtomicU64::new(0));
    let writer = Writer { sinks, format, lines, dropped: dropped.clone() };
    std::thread::Builder::new().name("log".into()).spawn(move || writer.run())?;
    let layer = LineLayer { filter: filter(level), format, queue: queue.clone(), dropped };
    Ok((layer, Logging { queue }))
}

/// Writes why the process ends to standard error, for when the log is not open yet or hides errors.
/// A terminal gets `sentence`. Any other output gets a line in the log's format, which log
/// collectors expect.
#[track_caller]
pub fn report_end(sentence: &str, message: &str, fields: &[(&str, &str)]) {
    let text = match io::stderr().is_terminal() {
        true => format!("{}\n", holdfast_tls::secrets::hidden(sentence)).into_bytes(),
        false => line::of_texts(Format::Json, "error", message, fields, SystemTime::now()),
    };
    // There is nowhere to report a failure to.
    let _ = io::stderr().write_all(&text);
}

/// Writes a line of the level info to standard error, for a tool that has no log.
#[track_caller]
pub fn report_step(format: Format, message: &str, fields: &[(&str, &str)]) {
    let line = line::of_texts(format, "info", message, fields, SystemTime::now());
    // There is nowhere to report a failure to.
    let _ = io::stderr().write_all(&line);
}

/// The `tracing` target of the error that ends a process. Its line has the level `fatal`, as in etcd.
pub const FATAL: &str = "holdfast::fatal";

/// How long a process that ends waits for the log's last lines.
pub const FLUSH: Duration = Duration::from_secs(1);

enum Item {
    Line(Vec<u8>),
    /// Answered when everything before it is written.
    Flush(SyncSender<()>),
}

/// Flushes the log of a process that is about to end.
pub struct Logging {
    queue: SyncSender<Item>,
}

impl Logging {
    /// Waits at most `patience` until all lines so far are written. Returns whether they were.
    pub fn flush(&self, patience: Duration) -> bool {
        let deadline = Instant::now() + patience;
        let (done, written) = sync_channel(1);
        let mut item = Item::Flush(done);
        loop {
            match self.queue.try_send(item) {
                Ok(()) => break,
                Err(TrySendError::Full(back)) if Instant::now() < deadline => {
                    item = back;
                    std::thread::sleep(Duration::from_millis(1));
                }
                Err(_) => return false,
            }
        }
        written.recv_timeout(deadline.saturating_duration_since(Instant::now())).is_ok()
    }
}

pub struct LineLayer {
    filter: LevelFilter,
    format: Format,
    queue: SyncSender<Item>,
    dropped: Arc<AtomicU64>,
}

impl<S: Subscriber> Layer<S> for LineLayer {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        let ours = metadata.target().starts_with("holdfast");
        let least = if ours { self.filter } else { self.filter.min(LevelFilter::WARN) };
        *metadata.level() <= least
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(self.filter)
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let line = Item::Line(line::of(event, self.format, SystemTime::now()));
        if self.queue.try_send(line).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

struct Writer {
    sinks: Vec<Sink>,
    format: Format,
    lines: Receiver<Item>,
    dropped: Arc<AtomicU64>,
}

impl Writer {
    fn run(mut self) {
        while let Ok(item) = self.lines.recv() {
            match item {
                Item::Line(line) => self.write(&line),
                Item::Flush(done) => drop(done.try_send(())),
            }
            let dropped = self.dropped.swap(0, Ordering::Relaxed);
            if dropped > 0 {
                self.write(&line::of_dropped(dropped, self.format, SystemTime::now()));
            }
        }
    }

    /// Writes a line to all sinks. Failures are ignored (law 3), because there is nowhere to report
    /// them to.
    fn write(&mut self, line: &[u8]) {
        for sink in &mut self.sinks {
            let _ = sink.write_all(line).and_then(|()| sink.flush());
        }
    }
}

/// Maximum number of lines that wait for a slow sink. At about 200 bytes a line, they take 2 MiB.
const QUEUE_LINES: usize = 8192;

#[cfg(test)]
mod tests;
