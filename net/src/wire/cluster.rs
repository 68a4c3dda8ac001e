//! The Cluster service. The headers of its answers have no revision.
//!
//! Not handled here: whether a change is allowed. Peer URLs are checked as by Go's `types.NewURLs`:
//! a scheme, a host with a port, and no path. The URLs of a new member are sorted, those of an
//! update keep their order. As in the flags, a URL loses its user, query and fragment.
//!
//! Worked example: `http://10.0.0.1:2380/` has a path, `/`, and is refused.

use bytes::Bytes;
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::{Header, Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::response::Member;
use holdfast_core::id::{MemberId, Revision};

use super::decode;
use super::header::Origin;
use crate::call::GrpcStatus;
use crate::proto::etcdserverpb as pb;
use crate::runtime::address::address_and_path;

pub(super) fn decode_member_add(message: &Bytes) -> Result<Query, GrpcStatus> {
    let request: pb::MemberAddRequest = decode(message)?;
    let mut peer_urls = peer_urls(&request.peer_ur_ls)?;
    peer_urls.sort();
    Ok(Query::Write(Write::MemberAdd { peer_urls, is_learner: request.is_learner }))
}

pub(super) fn decode_member_remove(message: &Bytes) -> Result<Query, GrpcStatus> {
    let request: pb::MemberRemoveRequest = decode(message)?;
    Ok(Query::Write(Write::MemberChange(MemberChange::Remove { id: MemberId(request.id) })))
}

pub(super) fn decode_member_update(message: &Bytes) -> Result<Query, GrpcStatus> {
    let request: pb::MemberUpdateRequest = decode(message)?;
    let (id, peer_urls) = (MemberId(request.id), peer_urls(&request.peer_ur_ls)?);
    Ok(Query::Write(Write::MemberChange(MemberChange::Update { id, peer_urls })))
}

pub(super) fn decode_member_promote(message: &Bytes) -> Result<Query, GrpcStatus> {
    let request: pb::MemberPromoteRequest = decode(message)?;
    Ok(Query::Write(Write::MemberChange(MemberChange::Promote { id: MemberId(request.id) })))
}

fn peer_urls(given: &[String]) -> Result<Vec<String>, Rejection> {
    let urls: Option<Vec<String>> = given.iter().map(|url| peer_url(url.trim())).collect();
    urls.filter(|urls| !urls.is_empty()).ok_or(Rejection::MemberBadUrls)
}

/// Normalises a peer URL to the form that members dial. `None` if it is invalid: an unreachable
/// member could cost the cluster its quorum.
fn peer_url(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once(':')?;
    let scheme = scheme.to_ascii_lowercase();
    let place = match (scheme.as_str(), rest.strip_prefix("//")) {
        ("http" | "https", Some(rest)) => match address_and_path(rest) {
            (address, "") if has_port(address) => address,
            _ => return None,
        },
        // The path of a Unix socket.
        ("unix" | "unixs", file) => file.unwrap_or(rest),
        _ => return None,
    };
    let is_word =
        !place.is_empty() && !place.contains(|c: char| c.is_whitespace() || c.is_control());
    is_word.then(|| format!("{scheme}://{place}"))
}

fn has_port(host: &str) -> bool {
    let Some((name, port)) = host.rsplit_once(':') else { return false };
    let bracketed = name.starts_with('[') && name.ends_with(']') && name.contains(':');
    let name_fits = bracketed || !name.contains([':', '[', ']']);
    let port_fits = port.bytes().all(|digit| digit.is_ascii_digit());
    name_fits && port_fits && !name.contains('%')
}

pub(super) fn member_add_response(
    origin: Origin,
    header: Header,
    added: &Member,
    members: &[Member],
) -> pb::MemberAddResponse {
    let list = member_list_response(origin, header, members);
    pb::MemberAddResponse {
        header: list.header,
        member: Some(member(added)),
        members: list.members,
    }
}

pub(super) fn member_list_response(
    origin: Origin,
    header: Header,
    members: &[Member],
) -> pb::MemberListResponse {
    let header = origin.header(Header { revision: Revision(0), ..header });
    pb::MemberListResponse { header: Some(header), members: members.iter().map(member).collect() }
}

fn member(member: &Member) -> pb::Member {
    pb::Member {
        id: member.id.0,
        name: member.name.clone(),
        peer_ur_ls: member.peer_urls.clone(),
        client_ur_ls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn peer_urls_are_checked_as_go_checks_them() {
        let hosts = ["http://a:2380", "https://10.0.0.1:2380", "http://[::1]:2380"];
        for good in hosts.into_iter().chain(["unix:///run/a.sock", "unixs://a:1"]) {
            assert_eq!(peer_url(good).as_deref(), Some(good));
        }
        assert_eq!(peer_url("HTTP://u:p@a:1?q#f").as_deref(), Some("http://a:1"));
        assert_eq!(peer_url("unix:/run/a").as_deref(), Some("unix:///run/a"));
        let hosts = ["http://a", "http://a:2380/", "http://a:x", "http://::1:2", "http://[a]:1"];
        for bad in hosts.into_iter().chain(["", "a:2380", "ftp://a:1", "unix://", "unix:///a b"]) {
            assert_eq!(peer_urls(&[bad.into()]), Err(Rejection::MemberBadUrls), "{bad}");
        }
        assert_eq!(peer_urls(&[]), Err(Rejection::MemberBadUrls));
    }

    #[test]
    fn peer_urls_are_sorted_for_a_new_member_but_not_for_an_update() {
        let urls = vec![" http://b:1".to_owned(), "http://a:1 ".to_owned()];
        let add = pb::MemberAddRequest { peer_ur_ls: urls, is_learner: false };
        let add = decode_member_add(&add.encode_to_vec().into()).expect("good URLs");
        let Query::Write(Write::MemberAdd { peer_urls, .. }) = add else { panic!("{add:?}") };
        assert_eq!(peer_urls, ["http://a:1", "http://b:1"]);
        let urls = vec!["http://b:1".to_owned(), "http://a:1".to_owned()];
        let update = pb::MemberUpdateRequest { id: 7, peer_ur_ls: urls.clone() };
        let update = decode_member_update(&update.encode_to_vec().into()).expect("good URLs");
        let change = MemberChange::Update { id: MemberId(7), peer_urls: urls };
        assert_eq!(update, Query::Write(Write::MemberChange(change)));
    }
}
