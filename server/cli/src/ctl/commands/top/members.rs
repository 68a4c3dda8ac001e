//! Chooses the members that `top` asks.
//!
//! Worked example: the only endpoint is a forwarded port of m1. `top` asks m1 there. It asks m2 and m3
//! at their client URLs, and does not fail if it cannot reach them.

use std::time::Duration;

use holdfast_client::exit::Exit;
use holdfast_client::method;

use crate::ctl::client::Client;
use crate::ctl::settings::Settings;

/// A serializable request, which needs no quorum.
const LIST: method::MemberListRequest = method::MemberListRequest { linearizable: false };
/// The longest wait for a member that the user has not named.
const PATIENCE: Duration = Duration::from_secs(2);

pub(super) struct Target {
    pub name: String,
    pub client: Result<Client, String>,
    /// For a member that the user has not named: the id that it must report, because its URLs may
    /// lead to another member.
    pub expected: Option<u64>,
    /// Whether the command succeeds even if this member does not answer.
    pub is_optional: bool,
}

impl Target {
    fn new(name: String, endpoints: Vec<String>, settings: &Settings) -> Result<Target, Exit> {
        let client = Ok(Client::new(Settings { endpoints, ..settings.with_new_deadline() })?);
        Ok(Target { name, client, expected: None, is_optional: false })
    }

    fn optional(member: method::Member, settings: &Settings) -> Target {
        let (endpoints, time) =
            (settings.as_secure(member.client_ur_ls), settings.time.min(PATIENCE));
        let client = match endpoints.is_empty() {
            true => Err("it has no usable client URL".to_owned()),
            false => Client::new(Settings { endpoints, time, ..settings.with_new_deadline() })
                .map_err(|exit| exit.sentence().to_owned()),
        };
        Target { name: member.name, client, expected: Some(member.id), is_optional: true }
    }
}

pub(super) fn endpoints(settings: &Settings) -> Result<Vec<Target>, Exit> {
    settings
        .endpoints
        .iter()
        .map(|url| Target::new(url.clone(), vec![url.clone()], settings))
        .collect()
}

/// All members, at their client URLs.
pub(super) async fn advertised(settings: &Settings) -> Result<Vec<Target>, Exit> {
    let list = Client::new(settings.with_new_deadline())?.ask(&method::MEMBER_LIST, &LIST).await?;
    let started = list.members.into_iter().filter(has_started);
    started.map(|member| Target::new(member.name, member.client_ur_ls, settings)).collect()
}

/// The members at `--endpoints`, followed by all other members at their client URLs.
pub(crate) async fn endpoints_and_others(settings: &Settings) -> Result<Vec<Target>, Exit> {
    let mut targets = endpoints(settings)?;
    let list =
        |client: Client| tokio::spawn(async move { client.ask(&method::MEMBER_LIST, &LIST).await });
    let lists: Vec<_> =
        targets.iter().flat_map(|it| &it.client).map(Client::restarted).map(list).collect();
    let (mut others, mut reached) = (Vec::new(), Vec::new());
    for (target, list) in targets.iter_mut().zip(lists) {
        let Ok(Ok(list)) = list.await else { continue };
        let id = list.header.unwrap_or_default().member_id;
        others = list.members;
        others.iter().filter(|it| it.id == id).for_each(|own| target.name.clone_from(&own.name));
        reached.push(id);
    }
    if reached.is_empty() {
        let client = Err("they are missing, because no endpoint lists them: name a voter".into());
        targets.push(Target {
            name: "other members".into(),
            client,
            expected: None,
            is_optional: true,
        });
    }
    // A learner refuses to list the members, so its target is still named after its endpoint.
    let is_named =
        |url: &String| targets.iter().any(|it| url.ends_with(&it.name) && it.name.contains(':'));
    others.retain(|it| {
        has_started(it) && !reached.contains(&it.id) && !it.client_ur_ls.iter().any(is_named)
    });
    targets.extend(others.into_iter().map(|member| Target::optional(member, settings)));
    Ok(targets)
}

fn has_started(member: &method::Member) -> bool {
    !member.client_ur_ls.is_empty()
}
