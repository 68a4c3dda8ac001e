//! A member in a program that has used up its file descriptors. The test runs in a process of its
//! own, because other tests need descriptors.

use std::fs::File;
use std::io::Read;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use holdfast_server::{Config, Keys, Member};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{ALONE, FREE_PORT, Outcome, block_on};

#[test]
fn a_member_writes_on_while_its_program_has_all_descriptors() -> Outcome {
    if std::env::var_os(ALONE).is_some() {
        return block_on(alone());
    }
    let name = "descriptors::a_member_writes_on_while_its_program_has_all_descriptors";
    let mut command = Command::new(std::env::current_exe().expect("it runs"));
    let output = command.args(["--exact", name]).env(ALONE, "1").output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
    Ok(())
}

async fn alone() -> Outcome {
    let limit = Rlimit { current: Some(200), ..getrlimit(Resource::Nofile) };
    setrlimit(Resource::Nofile, limit).expect("it is lower");
    let folder = tempfile::tempdir().expect("a folder");
    let config = || {
        let data = format!("--data-dir={}", folder.path().join("data").display());
        let config =
            Config::from_flags([&data, "--snapshot-count=3"]).expect("the flags are valid");
        config.listen_clients(FREE_PORT).listen_peers(FREE_PORT).log_file_mib(1)
    };
    let member = Member::start(config()).await?;
    let take_all = || std::iter::from_fn(|| File::open(folder.path()).ok());
    let (mut taken, address) = (Vec::<File>::new(), member.client_address().expect("it listens"));
    // The member may still close files of its first checkpoint, which frees a descriptor for a connection.
    let is_refused = |_| {
        std::thread::sleep(Duration::from_millis(200));
        taken.extend(take_all());
        // The program's end of this connection gets the last descriptor.
        taken.pop();
        let mut connection = TcpStream::connect(address).expect("the system takes it");
        connection.set_read_timeout(Some(Duration::from_secs(2))).expect("it is above 0");
        matches!(connection.read(&mut [0]), Ok(0))
    };
    assert!((0..10).any(is_refused), "the member closes no connection");
    taken.extend(take_all());
    // These values fill several files of the log, and several checkpoints.
    for key in 1..=12 {
        member.client().put([b'k', key], vec![key; 1 << 19]).await?;
    }
    assert_eq!(member.client().range(Keys::prefix("k")).await?.entries.len(), 12);
    member.stop().await?;
    drop(taken);
    let member = Member::start(config()).await?;
    assert_eq!(member.client().range(Keys::prefix("k")).await?.entries.len(), 12);
    member.stop().await
}
