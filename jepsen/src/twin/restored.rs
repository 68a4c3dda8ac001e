//! Restores the snapshot of each server for the other one, and compares the answers. `etcdutl`
//! restores Holdfast's snapshot for etcd.
//!
//! The restored server must give the same answers as the server that the snapshot came from: all
//! keys and HashKV at each revision, leases, users and roles.
//!
//! The remaining TTLs of leases are not compared.

use std::path::Path;
use std::process::Command;

use prost_reflect::{DynamicMessage, Value};

use super::FLAGS;
use super::client::wire::CallMetadata;
use super::client::{ClusterClient, schema};
use super::differences::rules;
use crate::faults::programs::output;
use crate::harness::{Cluster, Folder, Side};

/// Restores a server's snapshot for the other server. Returns the differences between their
/// answers, and the number of compared revisions.
///
/// # Errors
/// The snapshot cannot be taken or restored, or a server does not answer.
pub(super) async fn compare(
    holdfast: &Path,
    source: &mut ClusterClient,
    (side, server): (Side, &Path),
    out: &Path,
) -> Result<(Vec<String>, u64), String> {
    let folder = Folder::within(out, "restored")?;
    let file = folder.path().join("snapshot.db");
    let endpoint = source.first_address().to_string();
    let save = ["ctl", "--endpoints", &endpoint, "snapshot", "save"];
    output(Command::new(holdfast).args(save).arg(&file))?;
    let mut restored = Cluster::for_comparison(server, folder, 1)?;
    restored.layout.flags.extend(FLAGS.map(str::to_owned));
    let mut restore = side.tool(server, "etcdutl");
    restore.args(["snapshot", "restore", "--bump-revision=0"]).arg(&file);
    output(restore.args(restored.identity(0)))?;
    let addresses = super::start(side, &mut restored).await?;
    let name = format!("{} with the snapshot of {}", side.name(), source.name);
    let mut copy = ClusterClient::connect(&name, &addresses, super::Access::default()).await?;
    let (before, after) = (state(source).await, state(&mut copy).await);
    let (revisions, before) = before?;
    let (_, after) = after?;
    let differs = before.iter().zip(&after).filter(|(one, other)| one != other);
    let mut differences: Vec<_> = differs
        .map(|(one, other)| format!("{}:\n    {one}\n  {name}:\n    {other}", source.name))
        .collect();
    if before.len() != after.len() {
        differences.push(format!("{name} has {} answers instead of {}", after.len(), before.len()));
    }
    Ok((differences, revisions))
}

/// Disables authentication, so that everything can be read. Returns whether that was possible.
pub(super) async fn open(side: &mut ClusterClient) -> bool {
    if side.ask("KV.Range", "key:\"a\"").await.is_ok() {
        return true;
    }
    // The passwords that generated requests give to root.
    for password in ["root", "wrong", ""] {
        let login = format!("name:\"root\",password:{password:?}");
        let Ok(answer) = side.ask("Auth.Authenticate", &login).await else { continue };
        let token = rules::texts_at(&answer, "token").pop();
        let ticket = CallMetadata { token, ..CallMetadata::default() };
        return side.ask_as(ticket, "Auth.AuthDisable", "").await.is_ok();
    }
    false
}

/// Reads a server's data. Returns a line for each answer, and the number of revisions that are not
/// compacted.
async fn state(side: &mut ClusterClient) -> Result<(u64, Vec<String>), String> {
    let newest = side.ask("KV.Range", "key:\"a\"").await?;
    let newest = rules::number_at(&newest, "header.revision");
    let mut lines = vec![format!("revision {newest}")];
    let mut kept = 0;
    for revision in 1..=newest {
        let range = format!("key:\"\\000\" range_end:\"\\000\" revision:{revision}");
        let pairs = told(side, "KV.Range", &range).await;
        let is_compacted = pairs.contains("has been compacted");
        lines.push(pairs);
        // Compares hashes only after the last compaction. For earlier revisions the original server
        // remembers hashes, and the restored one does not.
        if kept > 0 {
            lines.push(told(side, "Maintenance.HashKV", &format!("revision:{revision}")).await);
        }
        kept += u64::from(!is_compacted);
    }
    let leases = side.ask("Lease.LeaseLeases", "").await?;
    let mut ids: Vec<u64> = rules::messages_at(&leases, "leases")
        .iter()
        .map(|lease| rules::number_at(lease, "ID"))
        .collect();
    ids.sort_unstable();
    for id in ids {
        lines.push(told(side, "Lease.LeaseTimeToLive", &format!("ID:{id} keys:true")).await);
    }
    for (list, get, names) in
        [("Auth.UserList", "Auth.UserGet", "users"), ("Auth.RoleList", "Auth.RoleGet", "roles")]
    {
        let all = side.ask(list, "").await?;
        for name in rules::texts_at(&all, names) {
            let field = if names == "users" { "name" } else { "role" };
            lines.push(told(side, get, &format!("{field}:{name:?}")).await);
        }
    }
    Ok((kept, lines))
}

/// An answer without the fields that differ between any two servers.
async fn told(side: &mut ClusterClient, method: &str, message: &str) -> String {
    let answer = side.ask(method, message).await;
    let text = answer.map(|mut answer: DynamicMessage| {
        for field in ["header", "TTL"] {
            answer.clear_field_by_name(field);
        }
        // A lease's keys have no order.
        if let Some(Value::List(keys)) = answer.get_field_by_name_mut("keys") {
            keys.sort_by_key(|key| key.as_bytes().cloned());
        }
        schema::print(&answer)
    });
    format!("{method} {message}: {}", text.unwrap_or_else(|refused| refused))
}
