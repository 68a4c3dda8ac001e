//! Shows the progress of a download in one line of a terminal.
//!
//! Laws: 1. nothing is printed unless the standard error is a terminal; 2. the line ends before the
//! next message, also after a failure.
//!
//! Worked example: a quarter has arrived after two seconds. The line is
//! ` 25%  100 MB of 400 MB, 50 MB/s`.

use std::io::IsTerminal;
use std::time::Duration;

use holdfast_settings::go_notation::size;
use tokio::time::Instant;

use crate::ctl::complain;

const BETWEEN_DRAWS: Duration = Duration::from_millis(100);

pub(super) struct Progress {
    is_terminal: bool,
    start: Instant,
    drawn: Option<Instant>,
    received: u64,
    total: u64,
}

impl Progress {
    pub(super) fn start() -> Progress {
        let is_terminal = std::io::stderr().is_terminal();
        Progress { is_terminal, start: Instant::now(), drawn: None, received: 0, total: 0 }
    }

    /// Records how many bytes have arrived, and how many the server has still to send.
    pub(super) fn update(&mut self, received: u64, remaining: u64) {
        (self.received, self.total) = (received, received.saturating_add(remaining));
        if self.is_terminal && self.drawn.is_none_or(|at| at.elapsed() >= BETWEEN_DRAWS) {
            self.drawn = Some(Instant::now());
            self.draw("");
        }
    }

    fn draw(&self, end: &str) {
        let percent = self.received.saturating_mul(100) / self.total.max(1);
        let seconds = self.start.elapsed().max(BETWEEN_DRAWS).as_secs_f64();
        let rate = (self.received as f64 / seconds) as u64;
        let [received, total, rate] = [self.received, self.total, rate].map(size);
        let line = format!("{percent:3}%  {received} of {total}, {rate}/s");
        // The blanks overwrite the end of a longer line.
        complain(&format!("\r{line:36}{end}"));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.drawn.is_some() {
            self.draw("\n");
        }
    }
}
