//! A progress bar on the standard error. It is shown only on a terminal.

use std::io::{self, IsTerminal, Write};

use holdfast_settings::go_notation;

pub(crate) struct Bar {
    shown: Option<u64>,
    is_terminal: bool,
}

impl Bar {
    pub(crate) fn new() -> Bar {
        Bar { shown: None, is_terminal: io::stderr().is_terminal() }
    }

    /// Shows how many bytes are done.
    pub(crate) fn show(&mut self, done: u64, total: u64) {
        self.show_as(done, total, go_notation::size);
    }

    pub(crate) fn show_as(&mut self, done: u64, total: u64, text: fn(u64) -> String) {
        let percent = done.saturating_mul(100) / total.max(1);
        if !self.is_terminal || self.shown == Some(percent) {
            return;
        }
        self.shown = Some(percent);
        let bar = "#".repeat((percent / 4) as usize);
        let (done, total) = (text(done), text(total));
        // The command goes on if the bar cannot be shown.
        let _ = write!(io::stderr(), "\r[{bar:25}] {percent:3} %  {done} of {total}   ");
    }

    /// Erases the bar, so that other text can take its line. The next [`Bar::show`] draws it again.
    pub(crate) fn clear(&mut self) {
        if self.shown.take().is_some() {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }

    pub(crate) fn end(&mut self) {
        if self.shown.is_some() {
            let _ = writeln!(io::stderr());
        }
    }
}
