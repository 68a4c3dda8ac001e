//! Runs the golden scripts of the watch hub (all watch streams of an edge), in `tests/scripts/watch`.
//!
//! A line that starts with `> ` is a command, and one with `#` a comment. The other lines are the
//! hub's answers. `UPDATE=1 cargo test -p holdfast-core watch_scripts` rewrites the answers; check
//! the difference before you commit it.
//!
//! ```text
//! > put a=1 b=2            one revision, published at once (unless held)
//! > delete a..c            a key or a range
//! > txn a=1 a              puts and deletions in one revision
//! > hold, > publish        collects revisions, then publishes them together
//! > lose                   drops the held events without publishing them: a gap
//! > announce               finds watchers for a part of the changes published without events
//! > compact 5              publishes the new mark without events (unless held)
//! > install                a snapshot replaces the store; its events are not published
//! > watch a..c start=3     also: s2 (stream), id=, prev, notify, fragment, noput, nodelete
//! > cancel 0, > progress   on stream s1 unless another is named
//! > open s2, > close s2    a stream
//! > wait 10                seconds pass, ticks are served
//! > poll                   until the stream has no more to say; `poll once` does one poll
//! > budget 10 1000         keys and bytes of each poll from now on
//! > options log_bytes=0    before everything else
//! ```

mod naive;
mod runner;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::key_range::KeyRange;
use holdfast_core::api::kv::KeyValue;
use holdfast_core::api::response::Event;
use holdfast_core::id::Revision;
use holdfast_core::mvcc::Budget;
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_core::watch::{
    Hub, HubOptions, WatchCreate, WatchRequest, WatchResponse, WatchStreamId,
};

use naive::{NaiveStore, Write};

struct Runner {
    store: NaiveStore,
    hub: Hub,
    budget: Budget,
    now: Instant,
    /// Events that are written but not published, while the script holds publications back.
    held: Option<Vec<Event>>,
    /// What the present command has printed.
    lines: Vec<String>,
}

/// The streams that have something to send, each once, by id.
fn ready(hub: &mut Hub) -> BTreeSet<WatchStreamId> {
    std::iter::from_fn(|| hub.next_ready()).collect()
}

impl Runner {
    fn new(options: HubOptions) -> Runner {
        let store = NaiveStore::new();
        let mut hub = Hub::new(options, store.mark());
        for stream in [1, 2] {
            hub.open(WatchStreamId(stream), Instant(0));
        }
        ready(&mut hub);
        let (budget, now) = (Budget::unbounded(), Instant(0));
        Runner { store, hub, budget, now, held: None, lines: Vec::new() }
    }

    fn run(&mut self, command: &str) -> Vec<String> {
        let mut words: Vec<&str> = command.split_whitespace().collect();
        let name = words.remove(0);
        let stream = WatchStreamId(if words.contains(&"s2") { 2 } else { 1 });
        words.retain(|word| !["s1", "s2"].contains(word));
        match name {
            // `options` is a script's first command, so the replaced runner has no state yet.
            "options" => *self = Runner::new(options(&words)),
            "put" => self.write(words.iter().map(|word| put(word)).collect()),
            "delete" => self.write(words.iter().map(|word| Write::Delete(range(word))).collect()),
            "txn" => self.write(words.iter().map(|word| change(word)).collect()),
            "hold" => _ = self.held.get_or_insert_default(),
            "lose" => {
                self.lines.extend(self.held.take().map(|lost| format!("lost {}", lost.len())))
            }
            "publish" => {
                let events = self.held.take().expect("the script holds something");
                self.publish(events)
            }
            "compact" => self.compact(Revision(words[0].parse().expect("a revision"))),
            "install" => {
                self.held = None;
                self.hub.restored(&self.store);
                self.ready()
            }
            "watch" => self.request(stream, WatchRequest::Create(create(&words))),
            "cancel" => {
                let id = words[0].parse().expect("an id");
                self.request(stream, WatchRequest::Cancel { id })
            }
            "progress" => self.request(stream, WatchRequest::Progress),
            "wait" => {
                self.now = self.now + Duration::from_secs(words[0].parse().expect("seconds"));
                self.hub.tick(self.now);
                self.ready()
            }
            "announce" => self.announce(),
            "poll" => self.poll(stream, words.contains(&"once")),
            "budget" => {
                let [keys, bytes] = [0, 1].map(|at| words[at].parse().expect("a number"));
                self.budget = Budget::new(keys, bytes);
            }
            "open" => self.hub.open(stream, self.now),
            "close" => self.hub.close(stream),
            _ => panic!("unknown command {command}"),
        }
        std::mem::take(&mut self.lines)
    }

    /// Compacts the store. The watch streams get the state from before the compaction, as they do
    /// from an edge.
    fn compact(&mut self, revision: Revision) {
        let (before, first) = (self.store.clone(), self.store.mark().compacted);
        self.store.compact(revision);
        if self.held.is_none() {
            self.publish(Vec::new());
            self.hub.keep(before, first, self.now);
        }
    }

    fn write(&mut self, writes: Vec<Write>) {
        let events = self.store.write(&writes);
        match &mut self.held {
            Some(held) => held.extend(events),
            None => self.publish(events),
        }
    }

    fn publish(&mut self, events: Vec<Event>) {
        self.hub.published(events, self.store.mark());
        match self.hub.is_announcing() {
            true => self.lines.push("announcing".to_owned()),
            false => self.ready(),
        }
    }

    /// Matches watchers to some of the changes that were published without their events.
    fn announce(&mut self) {
        let mut budget = self.budget;
        self.hub.announce(&self.store, &mut budget).expect("the store is healthy");
        self.lines.extend(self.hub.is_announcing().then(|| "announcing".to_owned()));
        self.ready();
    }

    fn request(&mut self, stream: WatchStreamId, request: WatchRequest) {
        self.hub.request(stream, request, &self.store);
        ready(&mut self.hub);
    }

    fn ready(&mut self) {
        let names: Vec<String> = ready(&mut self.hub).iter().map(ToString::to_string).collect();
        self.lines.extend((!names.is_empty()).then(|| format!("ready {}", names.join(" "))));
    }

    fn poll(&mut self, stream: WatchStreamId, once: bool) {
        loop {
            let mut out = Vec::new();
            let mut budget = self.budget;
            match self.hub.poll(stream, &self.store, &mut budget, &mut out) {
                Ok(()) => out.iter().for_each(|response| tell(response, &mut self.lines)),
                Err(fault) => self.lines.push(format!("fault: {fault}")),
            }
            let more = ready(&mut self.hub).contains(&stream);
            if once && more {
                self.lines.push("more".to_owned());
            }
            if once || !more {
                return;
            }
        }
    }
}

fn tell(response: &WatchResponse, lines: &mut Vec<String>) {
    let mut line = format!("#{} {}", response.id, response.revision);
    for (flag, name) in [
        (response.created, " created"),
        (response.canceled, " canceled"),
        (response.fragment, " fragment"),
    ] {
        if flag {
            line.push_str(name);
        }
    }
    if response.compact_revision != Revision(0) {
        write!(line, " compacted {}", response.compact_revision).expect("strings take text");
    }
    if !response.cancel_reason.is_empty() {
        write!(line, " \"{}\"", response.cancel_reason).expect("strings take text");
    }
    lines.push(line);
    for event in &response.events {
        let kind = if event.delete { "delete" } else { "put" };
        let prev = event.prev_kv.as_ref().map(|prev| format!(" (was {})", show(prev)));
        lines.push(format!("  {kind} {}{}", show(&event.kv), prev.unwrap_or_default()));
    }
}

/// Prints an encoded pair and its revision.
fn show(kv: &Bytes) -> String {
    let kv = KeyValue::decode(kv).expect("events hold encoded pairs");
    let text = String::from_utf8_lossy;
    match kv.version {
        0 => format!("{} {}", text(kv.key), kv.mod_revision),
        _ if kv.value.len() > 20 => {
            format!("{}=[{} bytes] {}", text(kv.key), kv.value.len(), kv.mod_revision)
        }
        _ => format!("{}={} {}", text(kv.key), text(kv.value), kv.mod_revision),
    }
}

/// Parses `a=1`, or `a=*1000` for a value of 1000 bytes.
fn change(word: &str) -> Write {
    if word.contains('=') { put(word) } else { Write::Delete(range(word)) }
}

fn put(word: &str) -> Write {
    let (key, value) = word.split_once('=').expect("key=value");
    let value = match value.strip_prefix('*') {
        Some(len) => vec![b'x'; len.parse().expect("a length")],
        None => value.as_bytes().to_vec(),
    };
    Write::Put(key.as_bytes().to_vec(), value)
}

/// `a`, `a..c`, or `a..` for everything from `a` on.
fn range(word: &str) -> KeyRange {
    let text = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    match word.split_once("..") {
        None => KeyRange::single(text(word)),
        Some((start, "")) => KeyRange::from_wire(text(start), Bytes::from_static(b"\0")),
        Some((start, end)) => KeyRange::from_wire(text(start), text(end)),
    }
}

fn create(words: &[&str]) -> WatchCreate {
    let number = |name: &str| {
        let found = words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        found.map_or(0, |number| number.parse().expect("a number"))
    };
    WatchCreate {
        id: number("id"),
        keys: range(words[0]),
        start: number("start"),
        progress_notify: words.contains(&"notify"),
        no_put: words.contains(&"noput"),
        no_delete: words.contains(&"nodelete"),
        prev_kv: words.contains(&"prev"),
        fragment: words.contains(&"fragment"),
    }
}

fn options(words: &[&str]) -> HubOptions {
    let mut options = HubOptions::default();
    for (name, value) in words.iter().filter_map(|word| word.split_once('=')) {
        let value: usize = value.parse().expect("a number");
        match name {
            "log_bytes" => options.log_bytes = value,
            "responses" => options.stream_responses_max = value,
            "revisions" => options.catchup_revisions = value,
            "together" => options.catchup_watchers = value,
            "runs" => options.queue_runs_max = value,
            "fragment_bytes" => options.fragment_bytes = value,
            _ => panic!("unknown option {name}"),
        }
    }
    options
}

#[test]
fn watch_scripts_print_their_expected_output() {
    runner::check(&["watch"], 23, || {
        let mut runner = Runner::new(HubOptions::default());
        move |command: &str| Ok(runner.run(command))
    });
}
