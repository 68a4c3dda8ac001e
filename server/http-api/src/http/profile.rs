//! Serves `/debug/pprof/` (`--enable-pprof`): profiles for `go tool pprof`.
//!
//! A CPU profile interrupts each busy thread [`HERTZ`] times per second of its CPU time and records
//! its stack. This costs a busy member less than one per cent. Without a request, it costs nothing.
//!
//! Go's other profiles do not exist here. [`ABSENT`] says what to use instead.
//!
//! Laws: (1) there is one profile at a time; (2) a profile ends when its client has gone, and at
//! the latest after [`SECONDS_MAX`].
//!
//! Worked example: `go tool pprof -top http://127.0.0.1:2379/debug/pprof/profile?seconds=10` lists
//! the functions that have used the CPU most in these ten seconds.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_net::runtime::aside::aside;
use http::{HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use pprof::{ProfilerGuard, ProfilerGuardBuilder};

use super::{HangUp, PLAIN, PROFILES, Query, Reply, RequestBody, error, only_get, typed};

mod encoding;

/// Samples for each second of CPU time, as in Go.
const HERTZ: i32 = 100;

/// The default length of a profile.
const SECONDS: u64 = 30;

const SECONDS_MAX: u64 = 600;

/// The size limit of the address list in one symbol lookup request.
const ADDRESSES_BYTES_MAX: usize = 64 << 10;

/// Go's profiles that have no meaning here, and what to use instead.
const ABSENT: [(&str, &str); 7] = [
    (
        "allocs",
        "the process has no record of its allocations; /metrics has the memory that it uses",
    ),
    ("heap", "the process has no record of its allocations; /metrics has the memory that it uses"),
    ("goroutine", "the process has no goroutines; gdb shows the stacks of its threads"),
    ("threadcreate", "the process creates its threads at the start; `ps -T` lists them"),
    ("block", "no task waits for another one's lock; use the profile of the CPU"),
    ("mutex", "no task waits for another one's lock; use the profile of the CPU"),
    (
        "trace",
        "there is no tracer of Go's kind; use the profile of the CPU, or --enable-distributed-tracing",
    ),
];

/// Answers a request below [`PROFILES`].
pub async fn answer(request: Request<impl Into<RequestBody>>, line: HangUp) -> Reply {
    let path = request.uri().path()[PROFILES.len()..].trim_start_matches('/').to_owned();
    if path == "symbol" {
        return symbols(request.map(Into::into)).await;
    }
    if let Some(refusal) = only_get(&request) {
        return refusal;
    }
    match &*path {
        "" => typed(StatusCode::OK, "text/html; charset=utf-8", index()),
        "cmdline" => typed(StatusCode::OK, PLAIN, command_line()),
        "profile" => match seconds(&Query::parse(request.uri().query())) {
            Ok(seconds) => profile(seconds, line).await,
            Err(why) => error(StatusCode::BAD_REQUEST, &why),
        },
        other => match ABSENT.iter().find(|(name, _)| *name == other) {
            Some((name, why)) => {
                error(StatusCode::NOT_IMPLEMENTED, &format!("There is no profile {name:?}: {why}."))
            }
            None => error(StatusCode::NOT_FOUND, "Unknown profile"),
        },
    }
}

fn index() -> String {
    let absent = ABSENT.map(|(name, why)| format!("<li>{name}: {why}</li>\n")).concat();
    format!(
        "<!DOCTYPE html>\n<title>/debug/pprof/</title>\n<h1>Profiles</h1>\n<ul>\n\
         <li><a href=\"profile?seconds=10\">profile</a>: where the time of the CPU goes; \
         <code>?seconds=</code> says how long to look. Open the file with <code>go tool pprof</code>.</li>\n\
         <li><a href=\"cmdline\">cmdline</a>: the command line of this process</li>\n\
         <li><a href=\"symbol\">symbol</a>: names of addresses</li>\n</ul>\n\
         <h2>Profiles that only programs in Go have</h2>\n<ul>\n{absent}</ul>\n"
    )
}

/// The process's arguments, separated by NUL bytes, as in Linux and Go.
fn command_line() -> String {
    let arguments = holdfast_tls::secrets::command_line(std::env::args_os());
    arguments.collect::<Vec<_>>().join("\0")
}

fn seconds(query: &Query) -> Result<Duration, String> {
    let Some(text) = query.first("seconds") else { return Ok(Duration::from_secs(SECONDS)) };
    match text.parse() {
        Ok(seconds) if (1..=SECONDS_MAX).contains(&seconds) => Ok(Duration::from_secs(seconds)),
        _ => Err(format!("seconds={text:?} is not a number from 1 to {SECONDS_MAX}")),
    }
}

/// The permit for the only profile that may run at a time (law 1).
struct Permit;

static IS_TAKEN: AtomicBool = AtomicBool::new(false);

impl Permit {
    fn take() -> Option<Permit> {
        if IS_TAKEN.swap(true, Ordering::AcqRel) { None } else { Some(Permit) }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        IS_TAKEN.store(false, Ordering::Release);
    }
}

async fn profile(duration: Duration, line: HangUp) -> Reply {
    let Some(_turn) = Permit::take() else {
        let text = "Could not enable CPU profiling: another profile is being made";
        return error(StatusCode::INTERNAL_SERVER_ERROR, text);
    };
    // Both steps read the debugging information of the binary, which can take a second.
    let begun = aside(begin).await;
    let guard = match begun {
        Ok(guard) => guard,
        Err(why) => {
            let text = format!("Could not enable CPU profiling: {why}");
            return error(StatusCode::INTERNAL_SERVER_ERROR, &text);
        }
    };
    _ = tokio::time::timeout(duration, line.wait()).await;
    let report = aside(move || guard.report().build().map(encoding::encode));
    match report.await {
        Ok(bytes) => file(bytes),
        Err(why) => {
            let text = format!("The profile could not be written: {why}");
            error(StatusCode::INTERNAL_SERVER_ERROR, &text)
        }
    }
}

fn begin() -> Result<ProfilerGuard<'static>, pprof::Error> {
    drop(sample_this_thread()?);
    ProfilerGuardBuilder::default().frequency(HERTZ).build()
}

/// The crate `pprof` allocates the tables of its unwinder in its signal handler, at the first sample.
/// This can corrupt the heap if the signal has interrupted the allocator. So this function raises the first
/// signal itself, at a moment when allocating is safe.
fn sample_this_thread() -> Result<ProfilerGuard<'static>, pprof::Error> {
    // `pprof` rounds the interval between samples down to 0 µs, which disables its timer.
    let guard = ProfilerGuardBuilder::default().frequency(i32::MAX).build()?;
    signal_hook::low_level::raise(signal_hook::consts::SIGPROF)?;
    Ok(guard)
}

fn file(bytes: Vec<u8>) -> Reply {
    let mut reply = Reply::new(super::Body::whole(bytes.into()));
    let fields = reply.headers_mut();
    let kind = HeaderValue::from_static("application/octet-stream");
    fields.insert(header::CONTENT_TYPE, kind);
    fields.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let name = HeaderValue::from_static("attachment; filename=\"profile\"");
    fields.insert(header::CONTENT_DISPOSITION, name);
    reply
}

/// Returns the symbol names of addresses. The query or the body lists them in hex, separated by `+`.
async fn symbols(request: Request<RequestBody>) -> Reply {
    let query = request.uri().query().unwrap_or_default().to_owned();
    let body = match Limited::new(request.into_body(), ADDRESSES_BYTES_MAX).collect().await {
        Ok(body) => body.to_bytes(),
        Err(_) => {
            let text = format!("More than {ADDRESSES_BYTES_MAX} bytes of addresses");
            return error(StatusCode::PAYLOAD_TOO_LARGE, &text);
        }
    };
    let page = aside(move || named(&query, &body)).await;
    typed(StatusCode::OK, PLAIN, page)
}

fn named(query: &str, body: &Bytes) -> String {
    let body = String::from_utf8_lossy(body);
    let given = query.split('+').chain(body.split('+'));
    let addresses = given.filter_map(|text| text.trim().strip_prefix("0x"));
    // `num_symbols` is not a real count: any number above 0 means that names are available.
    let mut page = "num_symbols: 1\n".to_owned();
    for address in addresses.filter_map(|digits| usize::from_str_radix(digits, 16).ok()) {
        let mut name = None;
        // Adds 1, because `backtrace` expects a return address and looks up the instruction before it.
        let after = std::ptr::without_provenance_mut(address.wrapping_add(1));
        backtrace::resolve(after, |symbol| {
            name = symbol.name().map(|name| name.to_string()).or(name.take());
        });
        if let Some(name) = name {
            page.push_str(&format!("{address:#x} {name}\n"));
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_sample_is_taken_on_purpose_and_not_by_a_timer() {
        let guard = sample_this_thread().expect("no other test makes a profile");
        // The first report uses much CPU time. If a timer ran, the second report would have more samples.
        for _ in 0..2 {
            let samples = guard.report().build().expect("it has a sample").data;
            assert_eq!(samples.values().sum::<isize>(), 1, "{samples:?}");
            assert!(format!("{samples:?}").contains("sample_this_thread"), "{samples:?}");
        }
    }

    #[test]
    fn the_duration_of_a_profile_is_1_to_600_seconds_and_30_by_default() {
        let of = |query: &str| seconds(&Query::parse(Some(query)));
        assert_eq!(of(""), Ok(Duration::from_secs(30)));
        assert_eq!(of("seconds=5"), Ok(Duration::from_secs(5)));
        for bad in ["0", "601", "-1", "1s", "", "99999999999999999999"] {
            let error = of(&format!("seconds={bad}")).expect_err("is no length");
            assert_eq!(error, format!("seconds={bad:?} is not a number from 1 to 600"));
        }
    }

    #[test]
    fn addresses_are_resolved_to_symbol_names() {
        let address = named as fn(&str, &Bytes) -> String as usize;
        let page = named(&format!("{address:#x}+0x1"), &Bytes::from("nonsense+0x"));
        let lines: Vec<&str> = page.lines().collect();
        assert_eq!((lines.len(), lines[0]), (2, "num_symbols: 1"), "{page}");
        assert!(lines[1].starts_with(&format!("{address:#x} ")), "{page}");
    }
}
