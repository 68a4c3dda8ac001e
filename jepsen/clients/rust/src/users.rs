//! Users and roles: with authentication on, a user can access only the range of its role.

use etcd_client::{Client, ConnectOptions, Error, Permission};

use crate::{Outcome, connect, expect};

const ROOT: (&str, &str) = ("root", "root of the test");
const USER: (&str, &str) = ("clients-rust", "secret");
const SPACE: &str = "clients/rust/users/";

pub async fn users(client: &mut Client, endpoint: &str) -> Outcome {
    forget(client).await?;
    for (name, password) in [ROOT, USER] {
        client.user_add(name, password, None).await?;
        client.role_add(name).await?;
        client.user_grant_role(name, name).await?;
    }
    client.role_grant_permission(USER.0, Permission::read_write(SPACE).with_prefix()).await?;
    client.auth_enable().await?;
    let kept_apart = keeps_apart(client, endpoint).await;
    login(endpoint, ROOT).await?.auth_disable().await?;
    forget(client).await?;
    kept_apart
}

async fn keeps_apart(client: &mut Client, endpoint: &str) -> Outcome {
    let mut user = login(endpoint, USER).await?;
    user.put(format!("{SPACE}a"), "mine", None).await?;
    let beside = user.put("clients/rust/a", "not mine", None).await;
    expect_refusal(beside, "permission denied")?;
    expect_refusal(client.get(SPACE, None).await, "user name is empty")
}

fn expect_refusal(answer: Result<impl std::fmt::Debug, Error>, why: &str) -> Outcome {
    let refused = matches!(&answer, Err(error) if error.to_string().contains(why));
    expect(refused, why, answer)
}

async fn login(
    endpoint: &str,
    (name, password): (&str, &str),
) -> Result<Client, Box<dyn std::error::Error>> {
    connect(&[endpoint], ConnectOptions::new().with_user(name, password)).await
}

/// Deletes the users and roles of this check, if they exist.
async fn forget(client: &mut Client) -> Outcome {
    let is_ours = |name: &&String| [ROOT.0, USER.0].contains(&name.as_str());
    for user in client.user_list().await?.users().iter().filter(is_ours) {
        client.user_delete(user).await?;
    }
    for role in client.role_list().await?.roles().iter().filter(is_ours) {
        client.role_delete(role).await?;
    }
    Ok(())
}
