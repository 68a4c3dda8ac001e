//! Runs the golden scripts under `tests/scripts/multi_step`. They test Lock, Election and
//! RangeStream step by step, over a state machine in memory. Each script shows one behaviour, which
//! its first comment states. `UPDATE=1 cargo test -p holdfast-server --test multi_step` rewrites
//! the expected output. Read the difference before you trust it.
//!
//! Leaves out sessions, full streams and the real dispatch of watch events:
//! `tests/process/api/services.rs` tests them.
//!
//! ```text
//! A = lock NAME [LEASE]             A = campaign NAME VALUE [LEASE]     A = observe NAME
//! A = unlock KEY                    A = proclaim KEY REV VALUE [LEASE]  A = resign KEY REV
//! A = leader NAME
//! A = stream KEY [END] [limit=N] [rev=N] [by=TARGET] [count-only]
//!                                   END is a key, or `*` for "no end"
//! hold A = CALL                     begins a call that only does a step at the command `step`
//! step A                            does one step
//! go A                              lets the call do its steps by itself
//! hold A                            stops that again
//! fail A                            the call's last request times out
//! cancel A                          the call's client has gone
//! put KEY VALUE [LEASE]    del KEY  grant ID    revoke ID    compact REV
//! fill KEY FROM TO                  puts KEYnn=nn
//! bytes N                           `--max-request-bytes`, for calls that begin then
//! ```
//!
//! After each command, every call that the script has not held runs until it blocks. A pair prints
//! as `a="1" c2 m3 l7`: created at r2, modified at r3, lease 7. Leases are hexadecimal, as in keys.

mod multi_step {
    pub(crate) mod show;
    mod streamed;
    pub(crate) mod world;
}
#[path = "../../core/tests/runner/mod.rs"]
mod runner;

use multi_step::world::World;

#[test]
fn multi_step_scripts_print_their_expected_output() {
    let folders = ["multi_step/election", "multi_step/lock", "multi_step/range_stream"];
    runner::check(&folders, 10, || {
        let mut world = World::new();
        move |command: &str| world.command(command)
    });
}
