//! The nodes and deployments of the cluster, and the clients that keep it busy.
//!
//! Worked example: 30,000 pods are 1,000 deployments. One of them gets new pods every five seconds, so
//! each pod is replaced once in 83 minutes.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::api::Api;
use super::cells::{CELLS_MAX, mark};
use super::patiently;

const REPLICAS: u64 = 30;
const CELL_PODS_MAX: u64 = 100 * REPLICAS;
const CELL_NAMESPACES: u64 = 5;
const PODS_PER_NODE_MAX: u64 = 110;
const ROLL_DISTANCE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Size {
    pub nodes: u64,
    pub pods: u64,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Calls {
    pub answered: u64,
    pub failed: u64,
}

impl Size {
    /// Rounds both numbers up, so that all cells are equal and hold only whole deployments.
    pub(super) fn new(nodes: u64, pods: u64) -> Result<Size, String> {
        let cells = Size { nodes, pods }.cells();
        if !(1..=CELLS_MAX).contains(&cells) {
            return Err(format!("--objects must be 1 to {}", CELLS_MAX * CELL_PODS_MAX));
        }
        let pods = pods.next_multiple_of(cells * REPLICAS);
        let needed = cells * (pods / cells + REPLICAS).div_ceil(PODS_PER_NODE_MAX);
        match nodes >= needed {
            true => Ok(Size { nodes: nodes.next_multiple_of(cells), pods }),
            false => Err(format!("{pods} pods need --nodes {needed} or more")),
        }
    }

    pub(super) fn cells(self) -> u64 {
        self.pods.div_ceil(CELL_PODS_MAX)
    }

    pub(super) fn cell(self) -> Size {
        Size { nodes: self.nodes / self.cells(), pods: self.pods / self.cells() }
    }

    fn deployments(self) -> u64 {
        self.pods / REPLICAS
    }
}

pub(super) fn create_cell(api: &Api, size: Size) -> Result<(), String> {
    let create = |path: &str, object: Value| patiently(|| api.create(path, &object));
    for number in 0..size.cell().nodes {
        create("/api/v1/nodes", node(number))?;
    }
    for number in 0..CELL_NAMESPACES {
        create("/api/v1/namespaces", json!({"metadata": {"name": namespace(0, number)}}))?;
    }
    (0..size.cell().deployments())
        .try_for_each(|number| create(&deployments_of(0, number), deployment(number)))
}

pub(super) fn ready_nodes(api: &Api) -> Result<u64, String> {
    let rows = patiently(|| api.table("/api/v1/nodes"))?;
    Ok(rows.iter().filter(|cells| cells[1] == "Ready").count() as u64)
}

pub(super) fn ready_pods(api: &Api) -> Result<u64, String> {
    let rows = patiently(|| api.table("/apis/apps/v1/deployments"))?;
    Ok(rows.iter().filter_map(|cells| cells[3].as_u64()).sum())
}

/// Restarts the deployments one after the other, as `kubectl rollout restart` does.
pub(super) fn roll(api: &Api, size: Size, is_over: &AtomicBool) -> Calls {
    repeat(ROLL_DISTANCE, is_over, |nth| {
        let (cell, number) = (nth % size.cells(), nth / size.cells() % size.cell().deployments());
        let metadata = json!({"annotations": {"example.com/rollout": nth.to_string()}});
        let changes = json!({"spec": {"template": {"metadata": metadata}}});
        api.patch(&format!("{}/app-{number}", deployments_of(cell, number)), &changes).is_ok()
    })
}

/// Lists all pods every two minutes, and at least ten times.
pub(super) fn list(api: &Api, size: Size, time: Duration, is_over: &AtomicBool) -> Calls {
    let distance = (time / 10).clamp(Duration::from_secs(1), Duration::from_secs(120));
    // A deployment may lack a quarter of its pods while it rolls.
    let is_whole = |rows: Vec<Value>| rows.len() as u64 >= size.pods * 3 / 4;
    repeat(distance, is_over, |_| api.table("/api/v1/pods").is_ok_and(is_whole))
}

fn repeat(distance: Duration, is_over: &AtomicBool, call: impl Fn(u64) -> bool) -> Calls {
    let (mut calls, mut due) = (Calls::default(), Instant::now());
    while !is_over.load(Relaxed) {
        if Instant::now() < due {
            std::thread::sleep(Duration::from_millis(100));
            continue;
        }
        match call(calls.answered + calls.failed) {
            true => calls.answered += 1,
            false => calls.failed += 1,
        }
        due = (due + distance).max(Instant::now());
    }
    calls
}

fn namespace(cell: u64, deployment: u64) -> String {
    format!("team{}{}", mark(cell), deployment % CELL_NAMESPACES)
}

fn deployments_of(cell: u64, deployment: u64) -> String {
    format!("/apis/apps/v1/namespaces/{}/deployments", namespace(cell, deployment))
}

fn node(number: u64) -> Value {
    let name = format!("node{}{number}", mark(0));
    let room = json!({"cpu": "64", "memory": "256Gi", "pods": PODS_PER_NODE_MAX.to_string()});
    let image = |nth: u64| {
        let names = [format!("registry.example.com/team/app-{nth}@sha256:{:064x}", nth << 40)];
        json!({"names": names, "sizeBytes": 50_000_000 + nth})
    };
    json!({
        "metadata": {"name": name, "labels": {
            "kubernetes.io/hostname": name,
            "kubernetes.io/os": "linux",
            "topology.kubernetes.io/zone": format!("zone-{}", number % 3),
        }},
        "status": {
            "capacity": room,
            "allocatable": room,
            "images": Vec::from_iter((number..number + 20).map(image)),
        },
    })
}

fn deployment(number: u64) -> Value {
    let name = format!("app-{number}");
    let labels = json!({"app.kubernetes.io/name": name, "app.kubernetes.io/part-of": "shop"});
    let variable =
        |nth| json!({"name": format!("SETTING_{nth}"), "value": format!("{name}-{nth}")});
    let probe = |path| json!({"httpGet": {"path": path, "port": 8080}});
    let container = json!({
        "name": "app",
        "image": format!("registry.example.com/team/{name}:1.0"),
        "env": Vec::from_iter((0..10).map(variable)),
        "ports": [{"name": "http", "containerPort": 8080}],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
        "livenessProbe": probe("/livez"),
        "readinessProbe": probe("/readyz"),
    });
    json!({
        "metadata": {"name": name, "labels": labels},
        "spec": {
            "replicas": REPLICAS,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    })
}
