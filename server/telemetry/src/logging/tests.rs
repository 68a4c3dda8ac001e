//! Tests of log lines and of their way to the sinks.

use std::sync::Mutex;
use std::sync::mpsc::Sender;

use holdfast_member::telemetry::notation::took;
use serde_json::Value;
use tracing::{debug, error, info, warn};

use super::*;

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<Vec<u8>>>);

impl Write for Shared {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("nobody panics holding it").extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Shared {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().expect("nobody panics holding it").clone()).expect("UTF-8")
    }
}

/// The text that a sink gets for these events. The sinks `before` get each line first.
fn written(level: Level, format: Format, mut before: Vec<Sink>, events: impl FnOnce()) -> String {
    let sink = Shared::default();
    before.push(Box::new(sink.clone()));
    let (layer, logging) = start(level, format, before).expect("starts");
    tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), events);
    assert!(logging.flush(Duration::from_secs(10)));
    sink.text()
}

fn logged(level: Level, events: impl FnOnce()) -> Vec<Value> {
    written(level, Format::Json, Vec::new(), events)
        .lines()
        .map(|line| serde_json::from_str(line).expect("is JSON"))
        .collect()
}

#[test]
fn a_line_has_etcd_s_keys_first_and_then_the_fields() {
    let text = written(Level::Info, Format::Json, Vec::new(), || {
        let elapsed = Duration::from_millis(1500);
        info!(name = "m\"1", revision = -3, whole = true, took = %took(elapsed), "ready to serve");
    });
    let (head, tail) = text.split_once("\"caller\"").expect("has a caller");
    assert!(head.starts_with(r#"{"level":"info","ts":"20"#), "{head}");
    let (caller, tail) = tail.split_once(',').expect("goes on");
    assert!(caller.starts_with(r#":"logging/tests.rs:"#), "{caller}");
    assert_eq!(
        tail,
        "\"msg\":\"ready to serve\",\"name\":\"m\\\"1\",\"revision\":-3,\"whole\":true,\
         \"took\":\"1.5s\"}\n"
    );
}

#[test]
fn the_console_format_has_columns_separated_by_tabs() {
    let text = written(Level::Info, Format::Console, Vec::new(), || {
        warn!(key = "a\u{1b}[2J", "two\nlines");
        info!("bare");
    });
    let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split('\t').collect()).collect();
    assert_eq!(lines.len(), 2, "{text}");
    assert!(
        lines[0][0].starts_with("20") && lines[0][2].starts_with("logging/tests.rs:"),
        "{text}"
    );
    assert_eq!((lines[0][1], lines[0][3]), ("warn", "two\\nlines"));
    assert_eq!(lines[0][4], "{\"key\":\"a\\u001b[2J\"}");
    assert_eq!((lines[1].len(), lines[1][3]), (4, "bare"));
}

#[test]
fn the_level_filters_lines_and_other_crates_log_only_warnings_and_errors() {
    let all = || {
        debug!("d");
        info!("i");
        warn!("w");
        error!("e");
        info!(target: "h2::frame", "theirs");
        warn!(target: "h2::frame", "their warning");
    };
    let messages = |level: Level| -> Vec<String> {
        let lines = logged(level, all);
        lines.iter().map(|line| line["msg"].as_str().expect("text").to_owned()).collect()
    };
    assert_eq!(messages(Level::Debug), ["d", "i", "w", "e", "their warning"]);
    assert_eq!(messages(Level::Info), ["i", "w", "e", "their warning"]);
    assert_eq!(messages(Level::Warn), ["w", "e", "their warning"]);
    assert_eq!(messages(Level::Error), ["e"]);
    assert!(messages(Level::Panic).is_empty());
    assert!(messages(Level::Fatal).is_empty());
}

#[test]
fn an_error_is_logged_with_its_cause_and_the_message_is_never_empty() {
    let cause = io::Error::new(io::ErrorKind::StorageFull, "no space");
    let fault = io::Error::other(cause);
    let lines = logged(Level::Info, || {
        error!(error = &fault as &dyn std::error::Error, "write failed");
        info!(msg = "twice", ratio = f64::NAN);
    });
    assert_eq!(lines[0]["error"], "no space");
    assert_eq!(lines[0]["level"], "error");
    assert_ne!(lines[1]["msg"], "");
    assert_eq!(lines[1]["field.msg"], "twice");
    assert_eq!(lines[1]["ratio"], "NaN");
}

#[test]
fn a_long_value_is_cut_between_characters() {
    let lines = logged(Level::Info, || info!(key = "é".repeat(100_000), "x"));
    assert_eq!(lines[0]["key"].as_str().expect("text").len(), 8192);
}

/// A sink that writes nothing until the test allows it.
struct Stuck(Receiver<()>, Shared);

impl Write for Stuck {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // An error means that the test allows all further writes.
        let _ = self.0.recv();
        self.1.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_stuck_sink_does_not_block_logging_and_dropped_lines_are_reported() {
    let (handler, closed): (Sender<()>, _) = std::sync::mpsc::channel();
    let sink = Shared::default();
    let stuck: Sink = Box::new(Stuck(closed, sink.clone()));
    let (layer, logging) = start(Level::Info, Format::Json, vec![stuck]).expect("starts");
    tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
        for number in 0..QUEUE_LINES + 100 {
            info!(number, "x");
        }
    });
    assert!(!logging.flush(Duration::from_millis(20)), "nothing is written yet");
    drop(handler);
    while !logging.flush(Duration::from_secs(10)) {}
    let text = sink.text();
    assert!(text.contains("log lines were dropped"), "{}", &text[..500]);
    // The writer may have taken one line from the queue already.
    assert!(text.contains("\"count\":99}") || text.contains("\"count\":100}"));
}

struct Broken;

impl Write for Broken {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Err(io::ErrorKind::BrokenPipe.into())
    }
}

#[test]
fn a_broken_sink_does_not_affect_the_other_sinks() {
    let text = written(Level::Info, Format::Json, vec![Box::new(Broken)], || {
        info!("one");
        info!("two");
    });
    assert_eq!(text.lines().count(), 2);
}

#[test]
fn the_error_for_an_output_that_cannot_be_opened_says_what_to_do() {
    let output = Output::File("/nonexistent/log".into());
    let error = open(&output, None).err().expect("cannot be opened");
    assert!(error.contains("/nonexistent/log"), "{error}");
    assert!(error.ends_with("make its folder writable or change --log-outputs"), "{error}");
}
