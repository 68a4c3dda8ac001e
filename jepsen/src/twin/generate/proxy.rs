//! Generates calls through the gRPC proxy. Users, roles and leases change meanwhile, by calls to the proxy
//! and by calls to the member.
//!
//! Clients repeat a few watches, renewals and serializable reads, because the proxy shares only
//! identical requests. The messages of watches are collected after each step, so that no later step
//! overtakes them. Watches are closed before a call that can end their permission, because only etcd
//! lets them go on.

use super::auth::{self, Users};
use super::{Draw, kv, lease, txn};
use crate::twin::client::proxy::{MEMBER, below};
use crate::twin::script::step::{Act, Step};

const STREAMS: [&str; 4] = ["w1", "w2", "w3", "w4"];
/// No two ranges begin at the same key, because etcd can store such a permission twice.
const RANGES: [&str; 3] =
    ["key:\"a\"", "key:\"\\000\",range_end:\"c\"", "key:\"b\",range_end:\"\\000\""];
const LEASES: [i64; 2] = [1, 7];
/// The calls that can take the permission of a watch away.
const WITHDRAWALS: [&str; 5] = [
    "Auth.AuthEnable",
    "Auth.UserDelete",
    "Auth.UserRevokeRole",
    "Auth.RoleDelete",
    "Auth.RoleRevokePermission",
];

#[derive(Debug)]
pub(super) struct Clients {
    namespace: String,
    count: usize,
    open: Vec<&'static str>,
    /// The number of calls that bypassed the proxy. The proxy's cache may miss their changes for a
    /// second.
    bypasses: usize,
}

impl Clients {
    pub(super) fn new(namespace: String) -> Clients {
        Clients { namespace, count: 0, open: Vec::new(), bypasses: 0 }
    }

    pub(super) fn steps(&mut self, draw: &mut Draw, users: &Users) -> Vec<Step> {
        let steps = self.calls(draw, users);
        if !steps.iter().filter_map(Step::method).any(|method| WITHDRAWALS.contains(&method)) {
            return steps;
        }
        let closed = self.open.drain(..).map(|name| Act::Cancel(name.to_owned()).into());
        [Act::Gather.into()].into_iter().chain(closed).chain(steps).collect()
    }

    fn calls(&mut self, draw: &mut Draw, users: &Users) -> Vec<Step> {
        self.count += 1;
        let mut steps = match draw.below(100) {
            _ if self.count % 200 == 40 => return auth::enable(),
            _ if self.count.is_multiple_of(200) => return disable(users),
            0..5 => vec![auth::login(draw)],
            5..12 => vec![self.anywhere(management(draw), draw)],
            12..22 => vec![self.anywhere(permission(draw), draw)],
            22..29 => self.watch(draw),
            29..30 => progress(),
            30..34 => renewal(draw),
            34..42 => vec![self.anywhere(grant_or_revoke(draw), draw)],
            42..48 => lease::steps(draw).into_iter().filter(is_call).collect(),
            48..62 => vec![self.cached_read(draw)],
            62..72 => vec![transaction(draw)],
            72..80 => vec![self.anywhere(leased_put(draw), draw)],
            _ => vec![keys(draw)],
        };
        if steps.is_empty() {
            return renewal(draw);
        }
        let token = users.caller(draw, steps[0].method().unwrap_or_default());
        steps.iter_mut().for_each(|step| step.caller.token.clone_from(&token));
        steps
    }

    /// Sends half of the calls directly to the member. Adds the namespace wherever the proxy will
    /// not: to these direct calls, and to Auth calls.
    fn anywhere(&mut self, mut step: Step, draw: &mut Draw) -> Step {
        if draw.chance(50) {
            self.bypasses += 1;
            step.caller.member = MEMBER;
        }
        if let Act::Call { method, message } = &mut step.act
            && (step.caller.member == MEMBER || method.starts_with("Auth."))
        {
            *message = below(&self.namespace, message);
        }
        step
    }

    /// A read that the proxy may cache. Its `limit` changes after each call that bypassed the
    /// proxy, so no stale cache entry matches.
    fn cached_read(&self, draw: &mut Draw) -> Step {
        let (range, limit) = (draw.pick(&RANGES), 100 + self.bypasses);
        Step::call("KV.Range", format!("{range},limit:{limit},serializable:true"))
    }

    fn watch(&mut self, draw: &mut Draw) -> Vec<Step> {
        let mut text = if draw.chance(80) { draw.pick(&RANGES).to_owned() } else { draw.range() };
        text += &draw.maybe(20, |draw| format!("start_revision:{}", draw.revision()));
        text += &draw.maybe(10, |draw| format!("watch_id:{}", draw.below(4)));
        text += &draw.maybe(10, |draw| draw.pick(&["prev_kv:true", "filters:[0]"]).to_owned());
        let (name, create) = (draw.pick(&STREAMS), format!("create_request:{{{text}}}"));
        let step = match draw.below(100) {
            _ if !self.open.contains(&name) => {
                self.open.push(name);
                Step::open(name, "Watch.Watch", create)
            }
            0..65 => Step::send(name, create),
            65..80 => Step::send(name, format!("cancel_request:{{watch_id:{}}}", draw.below(3))),
            _ => {
                self.open.retain(|open| *open != name);
                Act::Cancel(name.to_owned()).into()
            }
        };
        // The first `Gather` collects pending events, which could otherwise come after the end of
        // their watch.
        vec![Act::Gather.into(), step, Act::Gather.into()]
    }
}

fn is_call(step: &Step) -> bool {
    matches!(step.act, Act::Call { .. }) && !step.message().contains("ID:99")
}

fn disable(users: &Users) -> Vec<Step> {
    let token = users.token_of("root").unwrap_or("none".into());
    vec![Step::call("Auth.AuthDisable", "").with_token(&token)]
}

/// Any call of the Auth service. Calls with a key range are replaced by those of [`permission`].
fn management(draw: &mut Draw) -> Step {
    let step = auth::manage(draw);
    if step.message().contains("key:") { permission(draw) } else { step }
}

fn permission(draw: &mut Draw) -> Step {
    let (role, range) = (draw.pick(&["r1", "r1", "r2"]), draw.pick(&RANGES));
    match draw.chance(60) {
        true => {
            let text =
                format!("name:\"{role}\",perm:{{permType:{},{range}}}", draw.pick(&[0, 2, 2]));
            Step::call("Auth.RoleGrantPermission", text)
        }
        false => Step::call("Auth.RoleRevokePermission", format!("role:\"{role}\",{range}")),
    }
}

fn progress() -> Vec<Step> {
    let open = Step::open("p1", "Watch.Watch", "create_request:{key:\"a\"}");
    let ask = Step::send("p1", "progress_request:{}");
    vec![open, Act::Gather.into(), ask, Act::Gather.into(), Act::Cancel("p1".to_owned()).into()]
}

fn renewal(draw: &mut Draw) -> Vec<Step> {
    Step::briefly("k1", "Lease.LeaseKeepAlive", format!("ID:{}", draw.pick(&LEASES)))
}

fn grant_or_revoke(draw: &mut Draw) -> Step {
    let id = draw.pick(&LEASES);
    match draw.chance(60) {
        true => Step::call("Lease.LeaseGrant", format!("TTL:10000,ID:{id}")),
        false => Step::call("Lease.LeaseRevoke", format!("ID:{id}")),
    }
}

fn leased_put(draw: &mut Draw) -> Step {
    let (key, lease) = (draw.pick(&["a", "b", "c"]), draw.pick(&[0, 1, 7]));
    Step::call("KV.Put", format!("key:\"{key}\",value:\"{}\",lease:{lease}", draw.value()))
}

/// A transaction without empty operations, because those crash etcd's proxy.
fn transaction(draw: &mut Draw) -> Step {
    let texts = std::iter::repeat_with(|| txn::without_inverted_range(draw));
    Step::call(
        "KV.Txn",
        texts
            .take(100)
            .find(|text| !text.contains("{}") && is_sorted_validly(text))
            .unwrap_or_default(),
    )
}

/// A call of the KV service, except RangeStream, which etcd's proxy does not have.
fn keys(draw: &mut Draw) -> Step {
    match draw.below(100) {
        0..40 => Step::call("KV.Put", kv::put(draw)),
        40..80 => Step::call("KV.Range", range(draw)),
        80..95 => Step::call("KV.DeleteRange", kv::delete(draw)),
        _ => Step::call("KV.Compact", kv::compact(draw)),
    }
}

fn range(draw: &mut Draw) -> String {
    let texts = std::iter::repeat_with(|| kv::range(draw).replace(",serializable:true", ""));
    texts.take(100).find(|text| is_sorted_validly(text)).unwrap_or_default()
}

/// Whether the sort options are valid. If a request has several mistakes, etcd's proxy reports
/// invalid sort options first.
fn is_sorted_validly(text: &str) -> bool {
    !["sort_order:3", "sort_order:-1", "sort_target:5"].iter().any(|invalid| text.contains(invalid))
}
