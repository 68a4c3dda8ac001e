//! Reads and checks `--initial-cluster`, the members that a new cluster starts with.
//!
//! Worked example: `b=http://10.0.0.2:2380,a=http://10.0.0.1:2380,b=http://10.1.0.2:2380` names two
//! members, `a` with one URL and `b` with two.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::url::{MemberUrl, are_same_places};
use crate::config::{ConfigError, value};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMember {
    pub name: String,
    /// The URLs at which other members reach it, sorted; at least one.
    pub peer_urls: Vec<MemberUrl>,
}

/// `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    /// Every member starts from the same list.
    New,
    /// The member joins a running cluster, to which it was added before.
    Existing,
}

/// Reads a state that [`is_state`] accepts.
pub(crate) fn state(text: &str) -> ClusterState {
    if text == "existing" { ClusterState::Existing } else { ClusterState::New }
}

pub(crate) fn is_state(text: &str) -> bool {
    matches!(text, "new" | "existing")
}

pub(crate) fn accepted_copy(text: &str) -> Result<Option<u32>, ConfigError> {
    let refused = |_| {
        ConfigError::unfit(format!(
            "--accept-copy={text:?} is no code of a copy: start the member without this flag, and take \
             the 8 hex digits from its refusal"
        ))
    };
    (!text.is_empty()).then(|| u32::from_str_radix(text, 16).map_err(refused)).transpose()
}

/// Parses the items of `--initial-cluster`. Returns the members sorted by name.
pub(crate) fn parse(parts: &[&str]) -> Result<Vec<InitialMember>, String> {
    let mut members: BTreeMap<&str, Vec<MemberUrl>> = BTreeMap::new();
    // Trim each part, because a long list is often broken into lines, which YAML joins with spaces.
    for part in parts.iter().map(|part| part.trim()).filter(|part| !part.is_empty()) {
        let (name, url) = part.split_once('=').unwrap_or((part, ""));
        if name.is_empty() {
            return Err(format!("error setting up initial cluster: {part:?} has no name"));
        }
        let url = MemberUrl::parse(url)
            .map_err(|error| format!("error setting up initial cluster: {name:?}: {error}"))?;
        members.entry(name).or_default().push(url);
    }
    let members = members.into_iter().map(|(name, mut peer_urls)| {
        peer_urls.sort();
        InitialMember { name: name.to_owned(), peer_urls }
    });
    Ok(members.collect())
}

/// Reads and checks a list that discovery has found, such as
/// `a=http://10.0.0.1:2380,b=http://10.0.0.2:2380`.
///
/// # Errors
/// The list lacks `name`, has a URL twice, or is malformed.
pub fn initial_members(text: &str, name: &str) -> Result<Vec<InitialMember>, String> {
    parse(&value::list(text)).and_then(|members| check(members, name))
}

/// Checks that the list has `name`, and no URL twice.
pub(crate) fn check(members: Vec<InitialMember>, name: &str) -> Result<Vec<InitialMember>, String> {
    if members.iter().all(|member| member.name != name) {
        return Err(format!(
            "couldn't find local name {name:?} in the initial cluster configuration: \
             --initial-cluster must contain --name exactly"
        ));
    }
    let mut seen = BTreeSet::new();
    let duplicate =
        members.iter().flat_map(|member| &member.peer_urls).find(|url| !seen.insert(*url));
    match duplicate {
        Some(url) => {
            Err(format!("initial cluster {} has duplicate url {url}", cluster_text(&members)))
        }
        None => Ok(members),
    }
}

/// Checks that `--initial-cluster` lists the same URLs for `name` as the member advertises. Do not
/// call it for a joining member, which was added with its own URLs. It can block, because it may
/// resolve host names.
pub fn check_advertised(
    members: &[InitialMember],
    name: &str,
    advertised: &[MemberUrl],
) -> Result<(), String> {
    let own = members.iter().find(|member| member.name == name);
    let own = own.map_or(&[][..], |own| &own.peer_urls);
    let lacks =
        |urls: &[MemberUrl], url: &MemberUrl| !urls.iter().any(|other| other.is_same_place(url));
    let missing = own.iter().filter(|url| lacks(advertised, url));
    let missing: Vec<String> = missing.map(|url| format!("{name}={url}")).collect();
    let flaw = match advertised.iter().find(|url| lacks(own, url)) {
        _ if !missing.is_empty() => format!(
            "--initial-cluster has {} but missing from --initial-advertise-peer-urls={}",
            missing.join(","),
            urls_text(advertised)
        ),
        Some(url) => format!(
            "--initial-advertise-peer-urls has {url} but missing from --initial-cluster={}",
            cluster_text(members)
        ),
        None => return Ok(()),
    };
    // The URLs can differ as text and still lead to the same addresses.
    match are_same_places(
        own.iter().map(MemberUrl::as_str),
        advertised.iter().map(MemberUrl::as_str),
    ) {
        true => Ok(()),
        false => Err(flaw),
    }
}

/// The members, as `--initial-cluster` lists them.
pub fn cluster_text(members: &[InitialMember]) -> String {
    let parts = members
        .iter()
        .flat_map(|member| member.peer_urls.iter().map(|url| format!("{}={url}", member.name)));
    parts.collect::<Vec<_>>().join(",")
}

/// The URLs, as a flag lists them.
pub fn urls_text(urls: &[MemberUrl]) -> String {
    urls.iter().map(MemberUrl::as_str).collect::<Vec<_>>().join(",")
}
