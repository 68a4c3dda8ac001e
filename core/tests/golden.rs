//! Runs the golden scripts of the state machine, in `tests/scripts`.
//!
//! The first comment of a script states the behaviour that it tests.
//! `UPDATE=1 cargo test -p holdfast-core --test golden` rewrites the expected lines; check the
//! difference before you commit it.
//!
//! A script is a sequence of commands. Each is written `> command`, followed by the lines that it
//! prints:
//!
//! ```text
//! put KEY VALUE [lease=N] [prev] [ignore-value] [ignore-lease]       del KEY [END] [prev]
//! range KEY [END] [rev=N] [limit=N] [asc|desc] [by=version|create|mod|value] [keys-only]
//!           [count-only] [mod>=N] [mod<=N] [create>=N] [create<=N]
//! txn [if CMP ..] [then OP ; ..] [else OP ; ..] end   CMP is version(a)=1, value(a)!x, mod(a,c)>3
//! compact N      slice      grant ID TTL      revoke ID      lease ID      leases
//! raise MEMBER KIND  notice MEMBER KIND (by the member itself)  clear MEMBER KIND  alarms [KIND]
//! add ID URL ..  learner ID URL ..  promote ID  update ID URL ..  remove ID  force ID
//! started ID BIRTH    version MAJOR MINOR     known (removed ids, births, version)
//! bytes          publish MEMBER NAME URL ..   members        skip
//! rows           restart    reclaim           codec COMMAND (the bytes of its log entry)
//! auth CALL ..   (golden/auth.rs lists them)   as USER[@REV] COMMAND    renew ID    lease-keys ID
//! ```
//!
//! `as` names the user of a command. Without it, or with the user `-`, the command has no user. REV
//! is the auth revision of the user's token, by default the present one.
//!
//! END is a key, or `*` for "no end". A pair prints as `a="1" c2 m3 v2 l7`: created r2, modified
//! r3, version 2, lease 7.

mod golden {
    pub(crate) mod auth;
    pub(crate) mod parse;
    pub(crate) mod world;
}
mod runner;
mod state_hash;

use golden::world::World;

#[test]
fn state_machine_scripts_print_their_expected_output() {
    runner::check(&["mvcc", "txn", "lease", "compaction", "auth", "members", "alarm"], 40, || {
        let mut world = World::new();
        move |command: &str| world.command(command)
    });
}
