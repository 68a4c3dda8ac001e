//! Metrics of the connections to the other members, under etcd's names, from the [`PeerTally`] of
//! each.
//!
//! Labels begin with capital letters, as etcd's do. A member without peers has none of these
//! series.

use holdfast_core::id::MemberId;
use holdfast_member::identity::Hex;
use holdfast_member::peers::{PeerTally, Peers, Shipments};
use holdfast_member::telemetry::series::{Exposition, Family, Histogram};

/// Selects a number or a histogram of `T`.
enum Value<T: 'static> {
    Number(fn(&T) -> u64),
    Times(fn(&T) -> &Histogram),
}

use Value::{Number, Times};

/// Name for snapshots to a peer, name for those from it, help, type, value.
type SnapshotRow = (&'static str, &'static str, &'static str, &'static str, Value<Shipments>);

/// The metrics of snapshots in either direction.
const SNAPSHOTS: [SnapshotRow; 4] = [
    (
        "etcd_network_snapshot_send_inflights_total",
        "etcd_network_snapshot_receive_inflights_total",
        "Snapshots that are under way.",
        "gauge",
        Number(|shipments| u64::from(shipments.is_open())),
    ),
    (
        "etcd_network_snapshot_send_success",
        "etcd_network_snapshot_receive_success",
        "Snapshots that have arrived.",
        "counter",
        Number(|shipments| shipments.done.get()),
    ),
    (
        "etcd_network_snapshot_send_failures",
        "etcd_network_snapshot_receive_failures",
        "Snapshots that were given up.",
        "counter",
        Number(|shipments| shipments.failed.get()),
    ),
    (
        "etcd_network_snapshot_send_total_duration_seconds",
        "etcd_network_snapshot_receive_total_duration_seconds",
        "Snapshots that have arrived, from the offer to the last byte.",
        "histogram",
        Times(|shipments| &shipments.took),
    ),
];

pub(super) fn render(exposition: &mut Exposition<'_>, own: MemberId, peers: &Peers) {
    let (mut any, mut arriving) = (false, false);
    peers.tallies(&mut |_, peer, _| {
        any = true;
        arriving |= peer.receiving.is_open();
    });
    let help = "Whether a snapshot arrives from another member.";
    exposition
        .gauge("etcd_server_snapshot_apply_in_progress_total", help)
        .value(u64::from(arriving));
    if !any {
        return;
    }
    render_traffic(exposition, peers);
    for (sent, received, help, kind, value) in SNAPSHOTS {
        let mut family = exposition.family(sent, help, kind);
        peers.tallies(&mut |id, peer, _| put(&mut family, "To", id, &value, &peer.sending));
        let mut family = exposition.family(received, help, kind);
        peers.tallies(&mut |id, peer, _| put(&mut family, "From", id, &value, &peer.receiving));
    }
    let both =
        |id: MemberId| format!("{{Local=\"{}\",Remote=\"{}\"}}", Hex::from(own), Hex::from(id));
    let mut family = exposition.gauge("etcd_network_known_peers", "The other members.");
    peers.tallies(&mut |id, _, _| family.labelled(&both(id), 1));
    let mut family = exposition.gauge("etcd_network_active_peers", "Peers that are connected.");
    peers.tallies(&mut |id, _, active| family.labelled(&both(id), u64::from(active)));
    let help = "Times that the connection to a peer was lost.";
    let mut family = exposition.counter("etcd_network_disconnected_peers_total", help);
    peers.tallies(&mut |id, peer, _| family.labelled(&both(id), peer.lost.get()));
}

fn render_traffic(exposition: &mut Exposition<'_>, peers: &Peers) {
    let mut count = |name, help, label, number: fn(&PeerTally) -> u64| {
        let mut family = exposition.counter(name, help);
        peers.tallies(&mut |id, peer, _| put(&mut family, label, id, &Number(number), peer));
    };
    let help = "Bytes to a peer.";
    count("etcd_network_peer_sent_bytes_total", help, "To", |it| it.sent_bytes.get());
    let help = "Bytes from a peer.";
    count("etcd_network_peer_received_bytes_total", help, "From", |it| it.received_bytes.get());
    let help = "Messages to a peer that were dropped.";
    count("etcd_network_peer_sent_failures_total", help, "To", |it| it.sent_failures.get());
    let help = "Connections of a peer that ended in an error.";
    count("etcd_network_peer_received_failures_total", help, "From", |it| {
        it.received_failures.get()
    });
    let help = "From a ping to its answer.";
    let mut family = exposition.histogram("etcd_network_peer_round_trip_time_seconds", help);
    let round_trips = Times(|it: &PeerTally| &it.round_trips);
    peers.tallies(&mut |id, peer, _| put(&mut family, "To", id, &round_trips, peer));
}

/// Appends one series, or one histogram, of a peer.
fn put<T>(family: &mut Family<'_>, label: &str, id: MemberId, value: &Value<T>, of: &T) {
    let label = format!("{label}=\"{}\"", Hex::from(id));
    match value {
        Number(number) => family.labelled(&format!("{{{label}}}"), number(of)),
        Times(times) => family.labelled_buckets(&label, times(of)),
    }
}
