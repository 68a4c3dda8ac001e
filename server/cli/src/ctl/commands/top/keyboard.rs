//! Waits for the key `q`.
//!
//! Law: the terminal gets its settings back, also if SIGINT, SIGQUIT or SIGTERM ends the command.
//!
//! Worked example: ctrl-c turns the echo on again, and then ends the process as usual.

use std::io::{Read, stdin};

use holdfast_net::runtime::aside::start_aside;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr};
use signal_hook::consts::{SIGINT, SIGQUIT, SIGTERM};
use signal_hook::low_level::emulate_default_handler;
use tokio::signal::unix::{SignalKind, signal};

/// The former settings of the terminal, which are restored on drop.
struct Saved(Termios);

impl Drop for Saved {
    fn drop(&mut self) {
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}

/// Waits for the key `q`. Never returns if the command cannot read the terminal.
pub(crate) async fn until_quit() {
    if read_keys().await.is_none() {
        std::future::pending().await
    }
}

async fn read_keys() -> Option<()> {
    // A job in the background would be stopped for touching the terminal.
    tcgetpgrp(stdin()).ok().filter(|group| *group == rustix::process::getpgrp())?;
    let saved = Saved(tcgetattr(stdin()).ok()?);
    let on = |number| signal(SignalKind::from_raw(number)).ok();
    let (mut interrupt, mut abort, mut terminate) = (on(SIGINT)?, on(SIGQUIT)?, on(SIGTERM)?);
    let mut unbuffered = saved.0.clone();
    unbuffered.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
    // If this fails, the user must press Enter after `q`.
    let _ = tcsetattr(stdin(), OptionalActions::Now, &unbuffered);
    let quit = || stdin().lock().bytes().map_while(Result::ok).any(|key| b"qQ".contains(&key));
    let has_quit = async { start_aside(quit).ok()?.await.then_some(()) };
    let number = tokio::select! {
        biased;
        _ = interrupt.recv() => SIGINT,
        _ = abort.recv() => SIGQUIT,
        _ = terminate.recv() => SIGTERM,
        Some(()) = has_quit => return Some(()),
    };
    drop(saved);
    emulate_default_handler(number).ok()
}
