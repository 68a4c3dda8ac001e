//! Finds out whether a new member joins a cluster of etcd, or a mixed one (being taken over from etcd).
//!
//! Laws:
//!  1. A peer is asked with Holdfast's protocol first. A cluster that names its founders is not mixed.
//!  2. A member that was added as a voter joins with a warning. It counts for the majority already, so the
//!     cluster may have none until it runs.
//!
//! Worked example: e1 does not answer Holdfast's protocol. It serves `/downgrade/enabled`, which Holdfast
//! does only in a mixed cluster. Its HTTP endpoint `/members` lists a learner with this member's URL.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use holdfast_core::fencing::advice::Finding;
use holdfast_core::id::ClusterId;
use holdfast_core::store::Cause;
use holdfast_core::takeover::Release;
use holdfast_etcd_peer::members;
use holdfast_http::client::{fetch, whole};
use holdfast_net::peer::MemberList;
use holdfast_net::runtime::Runtime;
use holdfast_settings::config::{Config, MemberUrl};
use holdfast_takeover::{CLUSTER_ID, hex};
use http::{Request, Response};
use serde_json::Value;
use tracing::{info, warn};

use super::{
    MemberIdentity, OPTIONAL_PATIENCE, PATIENCE, ask, find_own, refuse_started, unmatched_urls,
    wrong,
};
use crate::start::connection::PeerNetwork;
use crate::start::late_names;
use crate::start::newcomer::is_own;

const PAGE_BYTES_MAX: usize = 4 << 20;

/// The pause between two rounds of questions with `--await-takeover`.
const PAUSE: Duration = Duration::from_secs(5);

/// What a peer has shown of its cluster.
enum Found {
    Holdfast,
    /// The members of a cluster of etcd or a mixed one, and the response from `/version`.
    Mixed(MemberList, Value),
}

/// This member's identity in a cluster of etcd. `None` if no peer shows such a cluster.
///
/// # Errors
/// The member cannot join that cluster.
pub(in crate::start) async fn identity(
    config: &Config,
    network: &PeerNetwork<'_, impl Runtime>,
) -> Result<Option<MemberIdentity>, Cause> {
    let (roster, versions) = loop {
        let is_listed = |roster: &MemberList| roster.members.iter().any(|it| is_own(it, config));
        match first_answer(config, network).await {
            Some(Found::Mixed(roster, _)) if config.awaits_takeover && !is_listed(&roster) => {
                info!("this member waits until `ctl takeover next` has added it");
            }
            None if config.awaits_takeover => {
                warn!(
                    "this member waits for a take-over, and no peer of --initial-cluster answers"
                );
            }
            Some(Found::Mixed(roster, versions)) => break (roster, versions),
            Some(Found::Holdfast) | None => return Ok(None),
        }
        network.runtime.sleep(PAUSE).await;
    };
    // A young cluster has the version 3.0 until its leader has reached all members.
    let cluster = versions["etcdcluster"]
        .as_str()
        .and_then(Release::parse)
        .filter(|it| *it != Release(3, 0, 0));
    let mut releases =
        cluster.into_iter().chain(versions["etcdserver"].as_str().and_then(Release::parse));
    if let Some(release) = releases.find(|release| !matches!(release, Release(3, 6 | 7, _))) {
        return Err(wrong(format!(
            "the cluster runs etcd {release}, and Holdfast joins only 3.6 and 3.7: upgrade etcd first, or \
             move its stopped data directory (docs/MIGRATION.md)"
        )));
    }
    let unmatched = unmatched_urls(config, &roster);
    let own = match roster.members.iter().find(|it| config.awaits_takeover && is_own(it, config)) {
        Some(own) => own,
        None => late_names::compared(network.runtime, &unmatched, || find_own(config, &roster))
            .await
            .map_err(wrong)?,
    };
    let finding = Finding::LostDataInTakeover;
    refuse_started(own, finding)
        .map_err(|why| why.kind.because(format!("{why}; {}", finding.message())))?;
    let learners = roster.members.iter().filter(|member| member.is_learner).count();
    if !own.is_learner {
        warn!(
            "this member was added as a voter, not as a learner, so it votes before its data are compared \
             with etcd's: read `ctl takeover status`, and do not stop it before it is removed"
        );
    }
    if learners as u64 > config.limits.learners_max {
        return Err(wrong(format!(
            "the cluster has {learners} learners: give this member the --max-learners of the others"
        )));
    }
    let (member, MemberList { cluster, members, genesis }) = (own.id, roster.clone());
    Ok(Some(MemberIdentity { member, cluster, genesis, members }))
}

async fn first_answer(config: &Config, network: &PeerNetwork<'_, impl Runtime>) -> Option<Found> {
    let asked: FuturesUnordered<_> =
        super::urls_of_others(config).map(|url| examine(url, network)).collect();
    asked.filter_map(std::future::ready).next().await
}

async fn examine(url: &MemberUrl, network: &PeerNetwork<'_, impl Runtime>) -> Option<Found> {
    let names_founders =
        async |patience| ask(url, network, patience).await.is_some_and(|it| !it.genesis.is_empty());
    if names_founders(OPTIONAL_PATIENCE).await {
        return Some(Found::Holdfast);
    }
    let page = get(url.as_str(), "/version", network, PATIENCE).await?;
    let versions: Value = serde_json::from_slice(page.body()).ok()?;
    if Release::parse(versions["etcdserver"].as_str()?)? >= Release::OLDEST {
        let members = listed(url.as_str(), network).await?.members;
        let awaits_voter = members.iter().any(|it| !it.is_learner && it.client_urls.is_empty());
        // This HTTP request makes the peer read linearizably. Afterwards its list has every member
        // that was added.
        let patience = if awaits_voter { OPTIONAL_PATIENCE * 2 } else { PATIENCE };
        match get(url.as_str(), "/downgrade/enabled", network, patience)
            .await
            .map(|page| page.status())
        {
            Some(status) if status.is_success() => {}
            status if awaits_voter && status.is_none_or(|it| it.is_server_error()) => {
                // The cluster may lack its majority. Or the peer runs Holdfast, and is only slow.
                if names_founders(patience).await {
                    return Some(Found::Holdfast);
                }
            }
            _ => return None,
        }
    }
    Some(Found::Mixed(listed(url.as_str(), network).await?, versions))
}

/// The members that a peer lists over etcd's protocol.
pub(in crate::start) async fn listed(
    url: &str,
    network: &PeerNetwork<'_, impl Runtime>,
) -> Option<MemberList> {
    let page = get(url, "/members", network, PATIENCE).await?;
    let (cluster, members) =
        (ClusterId(hex(page.headers(), CLUSTER_ID)?), members::parse(page.body()).ok()?);
    Some(MemberList { cluster, members, genesis: Vec::new() })
}

async fn get(
    url: &str,
    path: &str,
    network: &PeerNetwork<'_, impl Runtime>,
    patience: Duration,
) -> Option<Response<Bytes>> {
    let stream = network.dial(url, PATIENCE).await.ok()?;
    let request = Request::get(path).header("host", "localhost").body(whole("")).ok()?;
    network.within(patience, fetch(Box::new(stream), request, PAGE_BYTES_MAX)).await?
}
