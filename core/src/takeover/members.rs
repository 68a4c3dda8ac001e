//! etcd's membership rules, for a cluster that may have members of etcd.
//!
//! ```text
//! Table::Meta  "etcd/" member id (8 bytes big-endian)  → nothing: a mislabelled learner
//! ```
//!
//! Laws:
//!  1. Before 3.6.12, an update of a learner's URLs *mislabels* it: etcd's list calls it a voter, and Raft
//!     does not. Such a learner cannot be promoted, and does not count for `--max-learners`.
//!  2. A member proposes only peer URLs of a plain form. A URL that Go cannot parse crashes every
//!     etcd, also at each later start.
//!
//! Worked example: an operator updates the learner n4 in etcd 3.6.7, and then promotes it. All members
//! refuse the promotion, so all count the same voters.

use std::net::Ipv6Addr;

use bytes::Bytes;

use crate::api::membership::MemberChange;
use crate::api::rejection::Rejection;
use crate::id::MemberId;
use crate::store::{Change, Table, View};

/// Whether etcd lists a learner as a voter, because its URLs were updated (law 1).
pub fn is_mislabelled(view: &dyn View, id: MemberId) -> bool {
    view.table(Table::Meta, &label_key(id)).is_some()
}

/// The table change that marks a learner as mislabelled: etcd's snapshot lists it as a voter.
pub fn mislabel(id: MemberId) -> Change {
    Change::Set { table: Table::Meta, key: label_key(id), value: Bytes::new() }
}

pub(crate) fn label_key(id: MemberId) -> Bytes {
    [&b"etcd/"[..], &id.0.to_be_bytes()].concat().into()
}

/// Refuses peer URLs that do not have a plain form (law 2).
pub(crate) fn check_urls(change: &MemberChange) -> Result<(), Rejection> {
    let (MemberChange::Add { peer_urls, .. } | MemberChange::Update { peer_urls, .. }) = change
    else {
        return Ok(());
    };
    let is_fit = !peer_urls.is_empty() && peer_urls.iter().all(|url| is_plain(url));
    if is_fit { Ok(()) } else { Err(Rejection::MemberBadUrls) }
}

fn is_plain(url: &str) -> bool {
    let Some(("http" | "https" | "unix" | "unixs", address)) = url.split_once("://") else {
        return false;
    };
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)),
    };
    is_host && !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::request::{Identity, Op};
    use crate::entry::command::Command;
    use crate::id::Position;
    use crate::limits::Limits;
    use crate::machine::{Applied, Machine, takeover};
    use crate::mvcc::memory_store::MemoryStore;
    use crate::store::Store;
    use crate::takeover::Release;

    #[test]
    fn a_peer_url_that_go_cannot_parse_is_refused() {
        assert!(["https://a-1.example:2380", "http://[::1]:1"].into_iter().all(is_plain));
        assert!(
            !["http://${HOST}:2380", "http://a|b:1", "unix://%zz", "http://a:+1"]
                .into_iter()
                .any(is_plain)
        );
    }

    #[test]
    fn a_learner_updated_by_etcd_before_3_6_12_cannot_be_promoted() {
        for (release, is_promoted) in [(Release(3, 6, 11), false), (Release(3, 6, 12), true)] {
            let (mut store, mut applied) = (MemoryStore::default(), Applied::default());
            store.absorb(&mut takeover::genesis());
            let (mut machine, id) = (Machine::load(&Limits::default(), &store), MemberId(4));
            let add =
                MemberChange::Add { id, peer_urls: vec![], is_learner: true, learners_max: 1 };
            let changes =
                [add, MemberChange::Update { id, peer_urls: vec![] }, MemberChange::Promote { id }];
            for (index, change) in (1..).zip(changes) {
                let command = Command::of_etcd(release, 7, Identity::SYSTEM, Op::Member(change));
                machine
                    .apply(Position::new(index, 1), &command, &mut store, &mut applied)
                    .expect("no disk");
            }
            assert_eq!(applied.result.is_ok(), is_promoted, "{release}");
        }
    }
}
