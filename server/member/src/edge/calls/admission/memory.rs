//! Decides which writes may wait when their memory is used up.
//!
//! Small and large writes have a pool each, which all edges of a member share. The transport
//! applies backpressure to large requests (`net/src/grpc/pools.rs`). So the pool of large writes
//! fills up only if they come compressed, or very slowly.
//!
//! Laws:
//!  1. A write may wait if its pool has room.
//!  2. Otherwise it may wait if its connection holds less than an equal share of the pool.
//!  3. Otherwise it may wait if its flow holds less than the average flow of its connection, and the pool
//!     is exceeded by less than a quarter. This bound stops a flood that has a new flow for each write.
//!  4. However full the pool is, up to [`QUIET_FLOWS`] flows of a connection may together use one
//!     extra share.
//!
//! Price: waiting writes are never evicted. So the pool is exceeded until the connections that came
//! first are down to their shares.
//!
//! Worked example: one connection has filled the pool with `/registry/events/`. Its further events are
//! refused. Its writes to `/registry/pods/` may wait, and so may the events of another connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use holdfast_net::call::ConnectionId;

use super::flow::Flow;

/// Writes of this size count as large, because the transport counts them.
const LARGE_BYTES: u64 = 16 << 10;

const QUIET_FLOWS: u64 = 16;

/// The memory for the waiting writes of a member. Its clones share it.
#[derive(Clone, Debug)]
pub struct WriteMemory(Arc<[Pool; 2]>);

#[derive(Debug, Default)]
struct Pool {
    bytes_max: u64,
    bytes: AtomicU64,
    /// The number of connections that hold a part of the pool.
    connections: AtomicU64,
}

impl WriteMemory {
    pub fn new(small_bytes: u64, large_bytes: u64) -> WriteMemory {
        let pool = |bytes_max| Pool { bytes_max, ..Pool::default() };
        WriteMemory(Arc::new([small_bytes, large_bytes].map(pool)))
    }

    pub(in crate::edge) fn small_bytes_max(&self) -> u64 {
        self.0[0].bytes_max
    }
}

impl Default for WriteMemory {
    fn default() -> WriteMemory {
        WriteMemory::new(128 << 20, 256 << 20)
    }
}

/// The share of each pool that one edge's waiting writes hold.
#[derive(Default)]
pub(super) struct WaitingMemory {
    pools: WriteMemory,
    holdings: [Holdings; 2],
}

impl WaitingMemory {
    pub(super) fn new(pools: &WriteMemory) -> WaitingMemory {
        WaitingMemory { pools: pools.clone(), holdings: Default::default() }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.holdings.iter().map(Holdings::total).sum()
    }

    /// Takes the memory of a write. False if the write may not wait.
    pub(super) fn take(&mut self, connection: ConnectionId, flow: &Flow, bytes: u64) -> bool {
        let (pool, holdings) = self.pool_for(bytes);
        let (wanted, most) = (pool.bytes.load(Relaxed) + bytes, pool.bytes_max);
        if wanted > most {
            let Held { by_connection, by_flow, flows } = holdings.held(connection, flow);
            let share = most / pool.connections.load(Relaxed).max(1);
            let is_quiet_flow = flows < QUIET_FLOWS && by_flow < share / QUIET_FLOWS;
            let is_small_flow = by_flow * flows < by_connection && wanted <= most + most / 4;
            if by_connection >= share && !is_small_flow && !is_quiet_flow {
                return false;
            }
        }
        pool.bytes.fetch_add(bytes, Relaxed);
        if holdings.add(connection, flow, bytes) {
            pool.connections.fetch_add(1, Relaxed);
        }
        true
    }

    pub(crate) fn give_back(&mut self, connection: ConnectionId, flow: &Flow, bytes: u64) {
        let (pool, holdings) = self.pool_for(bytes);
        pool.bytes.fetch_sub(bytes, Relaxed);
        if holdings.remove(connection, flow, bytes) {
            pool.connections.fetch_sub(1, Relaxed);
        }
    }

    fn pool_for(&mut self, bytes: u64) -> (&Pool, &mut Holdings) {
        let place = usize::from(bytes >= LARGE_BYTES);
        (&self.pools.0[place], &mut self.holdings[place])
    }
}

/// Sums of positive amounts: in total, by connection, and by flow.
#[derive(Default)]
pub(super) struct Holdings {
    total: u64,
    connections: BTreeMap<ConnectionId, (u64, BTreeMap<Flow, u64>)>,
}

#[derive(Default)]
pub(super) struct Held {
    pub by_connection: u64,
    pub by_flow: u64,
    /// The number of the connection's flows that hold something.
    flows: u64,
}

impl Holdings {
    pub(super) fn total(&self) -> u64 {
        self.total
    }

    pub(super) fn held(&self, connection: ConnectionId, flow: &Flow) -> Held {
        let Some((sum, flows)) = self.connections.get(&connection) else { return Held::default() };
        let by_flow = flows.get(flow).copied().unwrap_or(0);
        Held { by_connection: *sum, by_flow, flows: flows.len() as u64 }
    }

    /// Returns whether the connection has held nothing before.
    pub(super) fn add(&mut self, connection: ConnectionId, flow: &Flow, amount: u64) -> bool {
        let (sum, flows) = self.connections.entry(connection).or_default();
        *flows.entry(flow.clone()).or_default() += amount;
        *sum += amount;
        self.total += amount;
        *sum == amount
    }

    /// Returns whether the connection holds nothing any more.
    pub(super) fn remove(&mut self, connection: ConnectionId, flow: &Flow, amount: u64) -> bool {
        let (sum, flows) = self.connections.get_mut(&connection).expect("it was added");
        let of_flow = flows.get_mut(flow).expect("it was added");
        *of_flow -= amount;
        *sum -= amount;
        self.total -= amount;
        if *of_flow == 0 {
            flows.remove(flow);
        }
        flows.is_empty() && self.connections.remove(&connection).is_some()
    }
}
