//! Three copies of a scheduler elect a leader, so that each job runs once. Each leader runs two
//! jobs and then goes away, as in a rolling update. Another task follows who leads.
//!
//! Run it with `cargo run --example elect_a_leader`.

use std::time::Duration;

use holdfast_server::{Client, Config, Error, Get, Keys, Leadership, Member, Put, Txn};
use tokio::task::JoinSet;

const ELECTION: &str = "scheduler";

/// How long the other copies wait for a leader that has crashed.
const TTL: Duration = Duration::from_secs(10);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let member = Member::start(Config::temporary()).await?;
    let client = member.client();
    let follower = tokio::spawn(follow(member.client()));

    let mut schedulers = JoinSet::new();
    for name in ["amber", "birch", "cedar"] {
        schedulers.spawn(schedule(member.client(), name));
    }
    schedulers.join_all().await.into_iter().collect::<Result<(), Error>>()?;

    let jobs = client.range(Keys::prefix("jobs/")).await?.entries;
    assert_eq!(jobs.len(), 6);
    assert!(jobs.iter().all(|job| job.version == 1), "no job has run twice");
    follower.abort();
    member.stop().await
}

/// One copy of the service. It works only while it leads.
async fn schedule(client: Client, name: &str) -> Result<(), Error> {
    let leadership = client.campaign(ELECTION, name, TTL).await?;
    tokio::select! {
        biased;
        () = leadership.lost() => return Err(Error::LockLost),
        done = run_jobs(&client, &leadership, name) => done?,
    }
    leadership.resign().await
}

async fn run_jobs(client: &Client, leadership: &Leadership, name: &str) -> Result<(), Error> {
    for _ in 0..2 {
        let job = client.range(Get::new(Keys::prefix("jobs/")).limit(0)).await?.count;
        // The condition stops a leader that was replaced and has not noticed that yet.
        let claim =
            Txn::new().when(leadership.is_held()).then(Put::new(format!("jobs/{job}"), name));
        if !client.txn(claim).await?.succeeded {
            return Err(Error::LockLost);
        }
        println!("{name} runs job {job}");
    }
    Ok(())
}

/// Prints each new leader. A load balancer would send its requests there.
async fn follow(client: Client) -> Result<(), Error> {
    let mut leaders = client.observe(ELECTION);
    loop {
        match leaders.next().await? {
            Some(leader) => println!("{} leads", leader.value.escape_ascii()),
            None => println!("nobody leads"),
        }
    }
}

#[test]
fn each_job_runs_once() -> Result<(), Error> {
    main()
}
