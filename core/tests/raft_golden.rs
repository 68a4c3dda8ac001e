//! Runs the golden scripts of consensus, snapshots, membership and disk space.
//!
//! A script drives several nodes with memory stores, links without delay, and disks that it can
//! hold back. Its first comment states the behaviour that it tests.
//! `UPDATE=1 cargo test -p holdfast-core --test raft_golden` rewrites the expected lines; check the
//! difference before you commit it.
//!
//! A script is a sequence of commands. Each is written `> command`, followed by the lines that it
//! prints:
//!
//! ```text
//! cluster N [checkpoint=N] [catchup=N] [cache=BYTES] [timeout=MS] [strict=0] [tell=1]
//!         [quota=BYTES] [sticky=1] [slice=KEYS] [note=SECONDS] [spacing=MS] [large=COMMANDS]
//!         [unsaved=BYTES] [etcds=N] [entry=BYTES] [window=APPENDS] [near=0]
//!                            a new cluster; the first command of a script
//!                            with `etcds` it is mixed, and its last N members greet as etcds
//!                            with `near=0` no leader hands over to a nearer member
//! caught-up n1               n1 hears that the etcds have applied its revocations
//! differs n1                 n1 hears that its data differ from an etcd's
//! unreadable n1 n2           n2 forwards an entry to n1 that only the etcds can apply
//! leases n1 COUNT TTL        grants so many leases, and prints nothing
//! elect n1                   time passes on n1 alone until it leads
//! run 500ms [n1]             time passes on all members, or on n1 alone
//! pause n1 2s                time passes on n1, which gets no turn meanwhile
//! put n1 a=1 b*100 ..        one request for each pair, all in one turn of n1; b gets 100 bytes
//! put n1 a=                  a put with ignore_value
//! del n1 KEY [END]   compact n1 REVISION
//! raise n1 n2 [corrupt]      n1 is asked to raise an alarm for n2: NOSPACE, or CORRUPT
//! clear n1 n2 [corrupt]      n1 is asked to clear it
//! full n1 on|off             whether n1's disk has no room for the log to grow
//! cramp n1                   a snapshot fits on the disk of n1 only in place of its state
//! fence n1 on|off            whether the folder of n1 is gone
//! deaf n1                    n1 gets no messages about disks or health
//! far n1 40ms                the members measure this round trip between n1 and each peer
//! jam n1 40ms                the same, but on the connections that they have
//! mute [n1 ..]               the messages of these members are lost, and no others
//! read n1                    a read index
//! grant n1 ID TTL   revoke n1 ID   keepalive n1 ID   ttl n1 ID   list n1     leases
//! transfer n1                n1 is asked to hand over its leadership
//! move n1 n2                 n1 is asked to hand it to n2
//! cut n1 [n2]                cuts the link from n1 to n2, or all links of n1
//! heal                       repairs all links; the members connect anew
//! crash n1   start n1        unsynced batches are lost; the start reads what is durable
//! refused n1 [n2]            the others notice that the process of n1 has ended, or n2 believes it
//! expel n1 n2                n1 refuses a connection of n2, because n2 was removed
//! add n1 n4 [learner] [URL]  promote n1 n4  update n1 n4 URL  remove n1 n4    n1 is asked to do it
//! join n4 [BIRTH]            n4 starts with an empty disk
//! force n1                   n1 crashes, and starts with --force-new-cluster
//! stateless n1               the next start of n1 finds its state damaged
//! stray n1 a=1               adds a key to n1's data that no log entry has put there
//! members n1                 the members that n1 knows
//! lose n1 N                  the last N entries of n1's durable log disappear
//! copy n1   restore n1       copies n1's disk, and puts that copy back
//! hold n1 sync|ship|install  n1 ends no flush, no snapshot transfer or no installation ..
//! release n1 sync|ship|install   .. until this command
//! fail n1 ship               ends the held transfers without success
//! hold|fail|release n1 checkpoint   the checkpoints of n1 do not end, fail, or succeed again
//! hold|release n1 log        an etcd needs all entries of n1, or none any more
//! fail n1 once               the held checkpoint fails, and the later ones succeed
//! fail n1 slowly             the held checkpoint fails, and the later ones are held
//! flush n1                   flushes the written batches; later ones are held back again
//! hold n1 wake               n1 gets turns only for inputs, until `release n1 wake`
//! turn n1 [N]                n1 gets one turn, or N
//! idle n1                    n1 may apply entries ahead; prints its own and its published revision
//! keys n1                    the published keys of n1
//! trace on|off               prints batches and messages too, but never heartbeats
//! show                       the state of every member
//! log n1                     the entries in n1's durable log after its checkpoint
//! ```
//!
//! Notation: member `n1`, term `t4`, entry `10@4`, batch `w7`, revision `r17`. The runner itself
//! asserts that a term has one leader, that a publish precedes the replies of its turn, and at each
//! `show` that members with the same applied entries have equal states.

mod raft_golden {
    pub(crate) mod asserts;
    pub(crate) mod disk;
    pub(crate) mod script;
    pub(crate) mod show;
    pub(crate) mod world;
}
mod runner;
mod state_hash;

use raft_golden::script::Script;

#[test]
fn raft_scripts_print_their_expected_output() {
    runner::check(&["raft", "snapshot", "membership", "space", "takeover"], 101, || {
        let mut script = Script::default();
        move |command: &str| script.command(command)
    });
}
