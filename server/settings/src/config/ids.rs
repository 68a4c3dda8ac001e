//! The ids and the members that a new cluster gets from `--initial-cluster`.

use holdfast_core::api::response::Member;
use holdfast_core::id::{ClusterId, MemberId};
use holdfast_member::identity::{cluster_id, member_id};

use super::scan::Values;
use super::{Config, InitialMember, NO_MACHINE, build};

/// The flags that determine the ids of a member and of its new cluster.
pub struct InitialFlags<'a> {
    pub name: &'a str,
    /// `--initial-advertise-peer-urls`
    pub peer_urls: &'a str,
    pub cluster: &'a str,
    pub token: &'a str,
}

impl InitialFlags<'_> {
    /// The configuration of a server that is started with only these flags. A member that is
    /// restored with this configuration gets the same ids as that server.
    pub fn config(&self) -> Result<Config, String> {
        let values = Values::of([
            ("name", self.name),
            ("initial-advertise-peer-urls", self.peer_urls),
            ("initial-cluster", self.cluster),
            ("initial-cluster-token", self.token),
        ]);
        let config = values.and_then(|values| build(values, &NO_MACHINE));
        match config.map_err(|error| error.message)? {
            Config { initial_flaw: Some(flaw), .. } => Err(flaw),
            config => Ok(config),
        }
    }
}

fn initial_id(member: &InitialMember, token: &str) -> MemberId {
    member_id(member.peer_urls.iter().map(|url| url.as_str()), token)
}

/// The members that a new cluster starts with, in the order of their ids. Client URLs are missing
/// until each member has published its own.
pub fn initial_members(config: &Config) -> Vec<Member> {
    let members = config.initial_cluster.iter().map(|member| Member {
        id: initial_id(member, &config.initial_cluster_token),
        name: member.name.clone(),
        peer_urls: member.peer_urls.iter().map(|url| url.to_string()).collect(),
        client_urls: Vec::new(),
        is_learner: false,
    });
    let mut members: Vec<Member> = members.collect();
    members.sort_by_key(|member| member.id);
    members
}

pub fn of(config: &Config) -> (MemberId, ClusterId) {
    let token = &config.initial_cluster_token;
    let own = config.initial_cluster.iter().find(|member| member.name == config.name);
    let own = own.expect("a Config's initial cluster contains its name (law 2)");
    let all = config.initial_cluster.iter().map(|member| initial_id(member, token));
    (initial_id(own, token), cluster_id(all))
}

#[cfg(test)]
mod tests {
    use holdfast_member::identity::Hex;

    use super::*;
    use crate::config::tests::run;

    #[test]
    fn the_default_member_has_the_same_ids_as_a_default_etcd() {
        let (member, cluster) = of(&run(&[]));
        assert_eq!(Hex::from(member).to_string(), "8e9e05c52164694d");
        assert_eq!(Hex::from(cluster).to_string(), "cdf818194e3a8c32");
    }

    #[test]
    fn every_member_derives_the_same_cluster() {
        let list =
            "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3";
        let mut seen = Vec::new();
        for (name, url) in
            [("a", "http://127.0.0.1:1"), ("b", "http://127.0.0.1:2"), ("c", "http://127.0.0.1:3")]
        {
            let config = run(&["--name", name, "--initial-advertise-peer-urls", url, list]);
            let (member, cluster) = of(&config);
            let members = initial_members(&config);
            assert!(members.is_sorted_by_key(|member| member.id));
            let own = members.iter().find(|one| one.id == member).expect("is one of them");
            assert_eq!((own.name.as_str(), own.peer_urls[0].as_str()), (name, url));
            assert!(own.client_urls.is_empty());
            seen.push((cluster, members));
        }
        assert_eq!(seen[0], seen[1]);
        assert_eq!(seen[0], seen[2]);
    }
}
