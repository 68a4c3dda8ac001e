//! Maintenance: status, hash, snapshot, defragmentation, moving the leader, alarms.

use std::collections::BTreeSet;

use etcd_client::{AlarmAction, AlarmOptions, AlarmType, Client, ConnectOptions};

use crate::{Outcome, Skipped, connect, expect};

const A: &str = "clients/rust/a";

pub async fn status(client: &mut Client) -> Outcome {
    let answer = client.status().await?;
    let whole = answer.version().starts_with("3.") && answer.leader() != 0 && answer.db_size() > 0;
    expect(whole, "a version, a leader and a size", answer)
}

/// Members have the same hash at the same revision.
pub async fn hash(client: &mut Client) -> Outcome {
    let written = client.put(A, "hashed", None).await?;
    let revision = written.header().ok_or("an answer without a header")?.revision();
    let mut hashes = BTreeSet::new();
    for member in client.member_list().await?.members() {
        let mut there = connect(member.client_urls(), ConnectOptions::new()).await?;
        there.get(A, None).await?; // a linearizable read waits until the member has caught up
        hashes.insert(there.hash_kv(revision).await?.hash());
    }
    expect(hashes.len() == 1, "one hash", hashes)
}

/// A snapshot consists of blocks of 512 bytes, followed by their SHA-256.
pub async fn snapshot(client: &mut Client) -> Outcome {
    let mut pieces = client.snapshot().await?;
    let (mut length, mut left) = (0, 0);
    while let Some(piece) = pieces.message().await? {
        length += piece.blob().len();
        left = piece.remaining_bytes();
    }
    expect(length % 512 == 32 && left == 0, "blocks and a checksum", (length, left))
}

pub async fn defragment(client: &mut Client) -> Outcome {
    client.defragment().await?;
    Ok(())
}

pub async fn move_leader(client: &mut Client) -> Outcome {
    let list = client.member_list().await?;
    let before = client.status().await?.leader();
    let next = list.members().iter().find(|member| member.id() != before && !member.is_learner());
    let next = next.ok_or(Skipped("there is one member"))?.id();
    let leader = list.members().iter().find(|member| member.id() == before);
    let leader = leader.ok_or("the leader is not in the list")?;
    let mut leading = connect(leader.client_urls(), ConnectOptions::new()).await?;
    leading.move_leader(next).await?;
    let after = leading.status().await?.leader();
    expect(after == next, "the other member leads", after)
}

/// Writes fail while the NOSPACE alarm is raised.
pub async fn alarms(client: &mut Client) -> Outcome {
    let status = client.status().await?;
    let mut here = AlarmOptions::new();
    here.with_member(status.header().ok_or("an answer without a header")?.member_id());
    client.alarm(AlarmAction::Activate, AlarmType::Nospace, Some(here.clone())).await?;
    let raised = client.alarm(AlarmAction::Get, AlarmType::None, None).await;
    let refused = client.put(A, "x", None).await;
    client.alarm(AlarmAction::Deactivate, AlarmType::Nospace, Some(here)).await?;
    let raised = raised?;
    expect(raised.alarms().len() == 1, "one alarm", raised)?;
    let full = matches!(&refused, Err(error) if error.to_string().contains("space exceeded"));
    expect(full, "a refusal for want of space", refused)?;
    client.put(A, "x", None).await?;
    Ok(())
}
