//! A member in a program that has used up its file descriptors. The test runs in a process of its
//! own, because other tests need descriptors.

use std::fs::File;
use std::io::Read;
use std::net::TcpStream;
use std::process::Command;

use holdfast_server::{Config, Keys, Member};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{FREE_PORT, Outcome};

/// This variable is set in the test's own process.
const ALONE: &str = "HOLDFAST_TEST_ALONE";

#[test]
fn a_member_writes_on_while_its_program_has_all_descriptors() -> Outcome {
    if std::env::var_os(ALONE).is_some() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        return runtime.expect("a runtime").block_on(alone());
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
    let mut taken: Vec<File> = take_all().collect();
    // The program's end of this connection gets the last descriptor.
    taken.pop();
    let address = member.client_address().expect("it listens");
    let mut refused = TcpStream::connect(address).expect("the system takes it");
    refused.set_read_timeout(Some(std::time::Duration::from_secs(9))).expect("it is above 0");
    assert_eq!(refused.read(&mut [0]).expect("the member closes it"), 0);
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
