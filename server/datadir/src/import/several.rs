//! The instructions for moving an etcd cluster with several members: commands that can be pasted.
//!
//! Worked example: three members in `/var/lib/etcd` get three commands, each of which makes
//! `/var/lib/etcd.holdfast`.

use std::path::Path;

use holdfast_core::api::response::Member;
use holdfast_member::identity::Hex;

use crate::shell::quoted;

/// Says why the data is not imported, and how to move all members. `last` is index and term of
/// the log's last entry.
pub(super) fn advice(data_dir: &Path, members: &[Member], last: (u64, u64)) -> String {
    let place = data_dir.to_string_lossy();
    let place = place.trim_end_matches('/');
    let (newest, new) = (quoted(&format!("{place}.newest")), quoted(&format!("{place}.holdfast")));
    let cluster = members.iter().flat_map(|member| {
        member.peer_urls.iter().map(move |url| format!("{}={url}", name(member)))
    });
    let cluster = quoted(&cluster.collect::<Vec<String>>().join(","));
    let mut text = format!(
        "{place} is of an etcd with {count} members. Holdfast takes over only a member that is alone, because members \
         of etcd and of Holdfast do not understand each other. Nothing was changed. To move the whole cluster:\n\
         1. Stop all members. Start Holdfast on each as here, to see where its log ends. This one ends with entry {index} \
         of term {term}.\n\
         2. Choose the member with the highest term, and of several the one with the highest entry. Copy its data \
         directory to {newest} on every machine.\n\
         3. Run the command of each member on its machine:\n",
        count = members.len(),
        index = last.0,
        term = last.1,
    );
    for member in members {
        let urls = quoted(&member.peer_urls.join(","));
        let name = quoted(&name(member));
        text += &format!(
            "holdfast util snapshot restore {newest} --data-dir {new} --name {name} \
             --initial-advertise-peer-urls {urls} --initial-cluster {cluster} --bump-revision 0\n"
        );
    }
    text += &format!("4. Start all members with --data-dir {new} and their other flags as before.");
    text
}

/// The member's name, or its id if it has never started and so has no name.
fn name(member: &Member) -> String {
    if member.name.is_empty() { Hex::from(member.id).to_string() } else { member.name.clone() }
}

#[cfg(test)]
mod tests {
    use holdfast_core::id::MemberId;

    use super::*;

    #[test]
    fn the_advice_has_a_command_for_each_member() {
        let member = |id, name: &str| Member {
            id: MemberId(id),
            name: name.into(),
            peer_urls: vec![format!("http://10.0.0.{id}:2380")],
            ..Member::default()
        };
        let members = [member(1, "m1"), member(2, "it's")];
        let text = advice(Path::new("/var/lib/etcd/"), &members, (12, 3));
        let commands: Vec<&str> =
            text.lines().filter(|line| line.starts_with("holdfast util")).collect();
        let cluster = r#""m1=http://10.0.0.1:2380,it's=http://10.0.0.2:2380""#;
        let command = |name: &str, url: &str| {
            format!(
                "holdfast util snapshot restore /var/lib/etcd.newest --data-dir /var/lib/etcd.holdfast \
                 --name {name} --initial-advertise-peer-urls {url} --initial-cluster {cluster} --bump-revision 0"
            )
        };
        let wanted =
            [command("m1", "http://10.0.0.1:2380"), command(r#""it's""#, "http://10.0.0.2:2380")];
        assert_eq!(commands, wanted);
        assert!(text.contains("entry 12 of term 3"), "{text}");
    }
}
