//! Members: a learner is added, promoted and removed.
//!
//! `SPARE_MEMBER` is the peer URL of a process that joins as soon as it is added. If it is set, the
//! promotion must succeed. Otherwise the learner never starts, and the promotion must be refused.

use std::time::Duration;

use etcd_client::{Client, Error, MemberAddOptions};

use crate::{Outcome, PREFIX, expect};

const NOT_IN_SYNC: &str = "can only promote a learner member which is in sync with leader";

pub async fn members(client: &mut Client) -> Outcome {
    let spare = std::env::var("SPARE_MEMBER").ok();
    let url = spare.as_deref().unwrap_or("http://127.0.0.1:1");
    let added = client.member_add([url], Some(MemberAddOptions::new().with_is_learner())).await?;
    let id = added.member().ok_or("an answer without the member")?.id();
    let promoted = promote(client, id, spare.is_some()).await;
    client.member_remove(id).await?;
    promoted?;
    expect_member(client, id, None).await
}

async fn promote(client: &mut Client, id: u64, comes: bool) -> Outcome {
    expect_member(client, id, Some("learner")).await?;
    loop {
        match client.member_promote(id).await {
            Ok(_) => break,
            Err(error) if !is_not_in_sync(&error) => return Err(error.into()),
            Err(_) if !comes => return Ok(()),
            Err(_) => tokio::time::sleep(Duration::from_millis(500)).await,
        }
    }
    expect(comes, "nobody to promote", id)?;
    expect_member(client, id, Some("voter")).await
}

fn is_not_in_sync(error: &Error) -> bool {
    matches!(error, Error::GRpcStatus(status) if status.message().contains(NOT_IN_SYNC))
}

/// Checks a member's role in the member list; `None` means that it is not listed. The list is not
/// read linearizably, so a linearizable get first makes the server catch up.
async fn expect_member(client: &mut Client, id: u64, role: Option<&str>) -> Outcome {
    client.get(PREFIX, None).await?;
    let list = client.member_list().await?;
    let member = list.members().iter().find(|member| member.id() == id);
    let found = member.map(|member| if member.is_learner() { "learner" } else { "voter" });
    expect(found == role, "the member in the list", list.members())
}
