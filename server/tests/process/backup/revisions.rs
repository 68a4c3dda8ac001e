//! Tests that a restored cluster gives out no revision a second time.

use crate::rig::{Server, ctl, ctl_lines, fails, has_all, revision, run, util};

fn save(server: &Server, name: &str) -> String {
    let file = server.path(name);
    ctl(server, &["snapshot", "save", &file]);
    file
}

/// Replaces the member's data by a snapshot, and returns the output of the restore.
async fn roll_back(server: &mut Server, snapshot: &str, flags: &[&str]) -> String {
    server.lose_data(0);
    let said = server.restore(&[&[snapshot], flags].concat());
    server.restart().await;
    said
}

/// Checks that the history ends at revision 3 and goes on at `first`.
fn assert_skips(server: &Server, first: i64) {
    let endpoint = format!("--endpoints=127.0.0.1:{}", server.port());
    for (revision, value) in [(2, "1"), (3, "2"), (first, "2")] {
        let found = ctl(server, &["get", "a", &format!("--rev={revision}")]);
        assert_eq!(found, format!("a\n{value}\n"));
    }
    for skipped in [4, first - 1] {
        let (at, number) = (format!("--rev={skipped}"), skipped.to_string());
        for call in [
            &["get", "a", &at][..],
            &["endpoint", "hashkv", &at],
            &["compaction", "--physical", &number],
        ] {
            fails(run("ctl", &[call, &[&endpoint]].concat()), "has been compacted");
        }
        let (_, said) = run("ctl", &["watch", "a", &at, "-w", "json", &endpoint]);
        has_all(&said, &[&format!(r#""CompactRevision":{first},"#)]);
    }
}

#[tokio::test]
async fn each_restore_begins_above_all_earlier_histories_and_keeps_the_old_revisions() {
    let mut server = Server::start("raise", &[]).await;
    ctl_lines(&server, &["put a 1", "put a 2"]);
    let old = save(&server, "old.db");
    ctl(&server, &["put", "a", "lost"]);
    let said = roll_back(&mut server, &old, &[]).await;
    has_all(&said, &["the cluster will go on at revision ", "--bump-revision"]);
    let first = revision(&server);
    assert!((1_000_000_000..10_i64.pow(14)).contains(&first), "{first}");
    assert_skips(&server, first);
    server.kill_and_restart().await;
    assert_eq!(revision(&server), first, "a restart raises nothing");

    // No key has the newest revision of this snapshot.
    let idle = save(&server, "idle.db");
    let status = util(&["snapshot", "status", &idle, "-w", "fields"]);
    has_all(&status, &[&format!(r#""Revision" : {first}"#)]);
    roll_back(&mut server, &idle, &["--bump-revision=0"]).await;
    assert_eq!(revision(&server), first);
    assert_skips(&server, first);

    let mut seen = first;
    for snapshot in [&idle, &idle, &old] {
        roll_back(&mut server, snapshot, &[]).await;
        assert!(revision(&server) > seen, "{snapshot}");
        ctl(&server, &["put", "a", "lost"]);
        seen = revision(&server);
    }
}
