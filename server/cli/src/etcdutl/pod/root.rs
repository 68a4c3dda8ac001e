//! Enables authentication with a password for the user root (`pod scale --enable-auth`).
//!
//! Law: nothing is changed if authentication is on.
//!
//! Worked example: restored data have a user root, and authentication is off. root gets the given
//! password and the role root. Then authentication is enabled.

use holdfast_client::client::Failure;
use holdfast_client::method;
use holdfast_client::options::Caller;
use holdfast_core::api::rejection::Rejection;
use holdfast_net::proto::etcdserverpb as pb;

use crate::ctl::client::Client;
use crate::ctl::complain;

pub(super) fn password(client: &Client) -> Result<String, &'static str> {
    match &client.settings.caller {
        Caller::User(name, password) if name == b"root" => {
            String::from_utf8(password.0.to_vec()).map_err(|_| "ETCDCTL_PASSWORD is not UTF-8")
        }
        _ => Err("--enable-auth needs ETCDCTL_USER=root, and a password in ETCDCTL_PASSWORD"),
    }
}

/// Enables authentication, and skips the steps that were already done.
pub(crate) async fn enable_auth(client: &Client, password: &str) -> Result<(), Failure> {
    if client.ask(&method::AUTH_STATUS, &pb::AuthStatusRequest {}).await?.enabled {
        return Ok(());
    }
    let root = || "root".to_owned();
    let user =
        pb::AuthUserAddRequest { name: root(), password: password.into(), ..Default::default() };
    match client.ask(&method::USER_ADD, &user).await {
        Err(failure) if failure.is(Rejection::UserAlreadyExists) => {
            let pb::AuthUserAddRequest { name, password, hashed_password, .. } = user;
            let change = pb::AuthUserChangePasswordRequest { name, password, hashed_password };
            client.ask(&method::USER_CHANGE_PASSWORD, &change).await?;
        }
        added => _ = added?,
    }
    if let Err(failure) =
        client.ask(&method::ROLE_ADD, &pb::AuthRoleAddRequest { name: root() }).await
        && !failure.is(Rejection::RoleAlreadyExists)
    {
        return Err(failure);
    }
    let grant = pb::AuthUserGrantRoleRequest { user: root(), role: root() };
    client.ask(&method::USER_GRANT_ROLE, &grant).await?;
    client.ask(&method::AUTH_ENABLE, &pb::AuthEnableRequest {}).await?;
    complain("enabled authentication\n");
    Ok(())
}
