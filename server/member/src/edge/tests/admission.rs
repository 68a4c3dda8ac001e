//! Tests of the order in which the writes of several clients reach the driver.

use holdfast_net::call::ConnectionId;

use super::*;

const LARGE: usize = 600_000;

impl Rig {
    fn put_over(&mut self, connection: u64, call: u64, key: &str, bytes: usize) {
        let put =
            Put { key: key.to_owned().into(), value: vec![7; bytes].into(), ..Put::default() };
        self.write_over((connection, call), Write::Put(put));
    }

    fn write_over(&mut self, over: (u64, u64), write: Write) {
        self.write_in_message(over, write, 0);
    }

    fn write_in_message(&mut self, (number, call): (u64, u64), write: Write, message_bytes: usize) {
        let query = Query::Write(write);
        let asked = CallQuery { call: StreamId(call), query, by: Credential::None };
        let connection = ConnectionId { number, client: Some([10, 0, 0, number as u8].into()) };
        let arrival = Arrival { connection, message_bytes };
        self.edge.take_query(self.now, asked, arrival, &mut self.inbox);
    }

    /// Connection 1 sends the large puts 1 to 10. Returns the requests of the two that fill the window.
    fn flood(&mut self) -> Vec<RequestId> {
        (1..=10).for_each(|call| self.put_over(1, call, "/registry/events/a", LARGE));
        let (calls, requests) = self.passed();
        assert_eq!(calls, [1, 2]);
        requests
    }

    /// The calls whose requests reach the driver in the next turn, and the ids of those requests.
    fn passed(&mut self) -> (Vec<u64>, Vec<RequestId>) {
        self.edge.flush(self.now, &mut self.inbox);
        let ids: Vec<_> = self.inbox.drain(..).map(|input| aids::request(input).id).collect();
        (ids.iter().map(|id| self.edge.asker(*id).expect("it is open").0).collect(), ids)
    }

    fn succeed(&mut self, requests: &[RequestId]) {
        for id in requests {
            let response = self.commit(put(0));
            self.edge.replied(*id, Ok(response));
        }
        assert_eq!(self.answers().len(), requests.len());
    }
}

#[test]
fn quiet_flows_and_deletes_overtake_a_flood_of_writes() {
    let mut rig = Rig::new(0, 64);
    let requests = rig.flood();
    rig.put_over(2, 20, "/registry/events/b", 100);
    rig.put_over(1, 21, "/registry/leases/a", 100);
    rig.put_over(1, 22, "/registry/events/b", 100);
    let keys = KeyRange::from_wire("/registry/events/a".into(), Bytes::new());
    rig.write_over((1, 23), Write::DeleteRange(DeleteRange { keys, prev_kv: false }));
    rig.write_over((1, 24), Write::LeaseGrant { id: LeaseId(1), ttl: 5 });
    rig.put_over(3, 25, "/registry/events/c", 100_000);
    assert_eq!(rig.passed().0, [20, 21, 23, 24], "22 belongs to the flood, and 25 is large");
    let delays = rig.edge.delays();
    let flow = &delays.flows[0];
    assert_eq!((&flow.prefix[..], flow.writes), (&b"/registry/events/"[..], 9));
    assert_eq!((flow.client, delays.for_other_writes), (Some([10, 0, 0, 1].into()), 10));
    assert!(rig.edge.deadline() > rig.now);
    rig.succeed(&requests[..1]);
    assert_eq!(rig.passed().0, [0; 0], "the window is small beside quiet flows");
    rig.succeed(&requests[1..]);
    assert!(rig.edge.deadline() <= rig.now, "the window has room");
    assert_eq!(rig.passed().0, [25, 3]);
}

#[test]
fn a_flood_over_many_prefixes_leaves_the_reserve_to_other_connections() {
    let mut rig = Rig::new(0, 64);
    rig.flood();
    (100..2_100).for_each(|call| rig.put_over(1, call, &format!("/tenants/{call}/a"), 100));
    assert!((100..300).contains(&rig.passed().0.len()));
    rig.put_over(2, 20, "/tenants/0/a", 100);
    assert_eq!(rig.passed().0, [20]);
}

#[test]
fn a_waiting_write_that_is_cancelled_or_late_is_never_proposed() {
    let mut rig = Rig::new(0, 64);
    let requests = rig.flood();
    (3..=8).for_each(|call| rig.edge.cancel(StreamId(call)));
    rig.succeed(&requests[..1]);
    assert_eq!(rig.passed().0, [9]);
    rig.now = rig.now + Limits::default().request_timeout;
    assert_eq!(rig.taken(), [(StreamId(10), Err(Rejection::TooManyRequests))]);
    assert_eq!((rig.passed().0, rig.edge.delays().refused_writes), (Vec::new(), 1));
}

/// An edge whose window and reserve are full, and where 100 small writes of 2,000 bytes may wait.
fn crowded_rig() -> Rig {
    let mut rig = Rig::new(0, 64);
    rig.edge.config.writes = WriteMemory::new(200_000, 5_000_000);
    rig.edge.calls = Calls::new(&rig.edge.config, Helpers::inline(1).readers);
    let pending = Limits::default().pending_commands_max;
    rig.edge.turned(Status { pending, ..Status::default() }, &[]);
    rig
}

impl Rig {
    /// Sends 200 writes of 2,000 bytes, and returns how many of them may wait.
    fn admitted(&mut self, connection: u64, key: impl Fn(u64) -> String) -> usize {
        for call in 0..200 {
            let key = key(call);
            self.put_over(connection, self.next_call(), &key, 2_000 - 1_024 - key.len());
        }
        let refused = self.taken();
        assert!(refused.iter().all(|(_, answer)| *answer == Err(Rejection::TooManyRequests)));
        200 - refused.len()
    }

    fn next_call(&self) -> u64 {
        let delays = self.edge.delays();
        1_000 + delays.for_other_writes + delays.refused_writes
    }
}

#[test]
fn without_memory_the_flow_that_holds_the_most_is_refused() {
    let mut rig = crowded_rig();
    assert_eq!(rig.admitted(1, |_| "/registry/events/a".into()), 100);
    assert_eq!(rig.admitted(1, |_| "/registry/pods/a".into()), 25, "a quarter more");
    assert_eq!(rig.admitted(2, |_| "/registry/events/a".into()), 50, "an equal share");
    assert_eq!(rig.admitted(1, |_| "/registry/events/a".into()), 0);
    assert_eq!(rig.admitted(1, |_| "/registry/nodes/a".into()), 4, "a sixteenth of a share");
    assert_eq!(rig.edge.delays().refused_writes, 1_000 - 179);
    (1..=10).for_each(|call| rig.put_over(1, call, "/registry/events/a", LARGE));
    assert_eq!(rig.taken().len(), 1, "large writes have a pool of their own");
}

#[test]
fn a_short_write_is_charged_for_the_length_of_its_whole_message() {
    let flood = |rig: &mut Rig, message_bytes| {
        for call in 0..200 {
            rig.write_in_message((1, call), Write::Put(plain_put(0)), message_bytes);
        }
    };
    for (message_bytes, waiting) in [(16_000, 13), (1_000_000, 5)] {
        let mut rig = crowded_rig();
        for _ in 0..2 {
            flood(&mut rig, message_bytes);
            assert_eq!(200 - rig.taken().len(), waiting, "the others are refused at once");
            rig.now = rig.now + Limits::default().request_timeout;
            assert_eq!(rig.taken().len(), waiting);
        }
    }
    let mut rig = Rig::new(0, 64);
    flood(&mut rig, LARGE);
    assert_eq!(rig.passed().0, [0, 1], "two fill the window");
}

#[test]
fn a_flood_with_a_flow_for_each_write_is_bounded_and_its_memory_is_released() {
    let mut rig = crowded_rig();
    for _ in 0..2 {
        assert_eq!(rig.admitted(1, |call| format!("/tenants/{call:03}/a")), 125);
        rig.now = rig.now + Limits::default().request_timeout;
        assert_eq!(rig.taken().len(), 125);
    }
}

#[test]
fn a_renewal_overtakes_waiting_writes_when_the_memory_and_the_node_are_full() {
    let mut rig = crowded_rig();
    assert_eq!(rig.admitted(1, |_| "a".into()), 100);
    rig.ask(1, Query::LeaseKeepAlive { id: LeaseId(1) });
    assert_eq!(rig.passed().0, [1]);
    rig.edge.turned(Status::default(), &[]);
    assert_eq!(rig.passed().0.len(), 100, "the node has room again");
}

#[test]
fn writes_that_seem_lost_stop_counting_as_in_flight() {
    let mut rig = Rig::new(0, 64);
    let lost = rig.flood();
    rig.now = rig.edge.deadline();
    assert_eq!(rig.now, Instant(1_000_000_000) + Limits::default().election_timeout);
    assert_eq!(rig.passed().0, [3, 4]);
    rig.succeed(&lost);
    assert_eq!(rig.passed().0, [0; 0], "they do not leave it twice");
}

#[test]
fn a_late_checkpoint_pauses_a_flood_but_not_a_quiet_client() {
    let mut rig = Rig::new(0, 64);
    let requests = rig.flood();
    let limits = Limits::default();
    let status =
        Status { saving: true, unsaved_bytes: limits.unsaved_bytes_max / 2, ..Status::default() };
    rig.edge.turned(status, &[]);
    rig.succeed(&requests);
    rig.put_over(2, 20, "a", 100);
    let (calls, requests) = rig.passed();
    assert_eq!(calls, [20]);
    rig.succeed(&requests);
    assert_eq!(rig.edge.deadline(), rig.now + limits.request_timeout / 4);
    rig.now = rig.edge.deadline();
    assert_eq!(rig.passed().0, [3]);
}

#[test]
fn the_window_is_larger_where_a_single_write_is_slow() {
    let mut rig = Rig::new(0, 64);
    rig.put_over(1, 20, "a", 100);
    let (_, requests) = rig.passed();
    rig.now = rig.now + Duration::from_millis(50);
    rig.succeed(&requests);
    (1..=10).for_each(|call| rig.put_over(1, call, "a", LARGE));
    assert_eq!(rig.passed().0.len(), 7);
}

#[test]
fn the_members_own_writes_keep_their_order() {
    let mut rig = Rig::new(0, 64);
    rig.flood();

    // The key is too long for the reserve, so its deletion waits.
    let keys = KeyRange::from_wire(vec![b'k'; 100_000].into(), Bytes::new());
    rig.take_query(20, Query::Write(Write::DeleteRange(DeleteRange { keys, prev_kv: false })));
    rig.take_query(21, put_query(0));
    assert_eq!(rig.passed().0, [0; 0], "the put does not pass the deletion");
}

#[test]
fn the_deletions_of_cancelled_lock_calls_do_not_wait_for_a_flood() {
    let mut rig = Rig::new(0, 64);
    rig.flood();
    for call in 100..300 {
        let keys = KeyRange::from_wire(format!("lock/{call:x}").into(), Bytes::new());
        let query = Query::Write(Write::DeleteRange(DeleteRange { keys, prev_kv: false }));
        let asked = CallQuery { call: StreamId(call), query, by: Credential::None };
        rig.edge.clean_up(rig.now, asked, &mut rig.inbox);
    }
    assert_eq!(rig.passed().0, Vec::from_iter(100..300), "they exceed the reserve of a flow");
}

#[test]
fn each_share_of_the_reserve_is_bounded_and_is_released_after_its_writes() {
    // Each write costs a 64th of the reserve.
    for (connections, flows, fitting) in [(1, 1, 4), (1, 100, 16), (100, 1, 64)] {
        let mut rig = Rig::new(0, 64);
        rig.flood();
        for first in [100, 200] {
            for call in first..=first + fitting {
                let key = format!("/tenants/{}/a", call % flows);
                rig.put_over(2 + call % connections, call, &key, (16 << 10) - 1_024 - key.len());
            }
            let (calls, requests) = rig.passed();
            assert_eq!(calls, Vec::from_iter(first..first + fitting));
            rig.edge.cancel(StreamId(first + fitting));
            rig.succeed(&requests);
            assert_eq!(rig.passed().0, [0; 0]);
        }
    }
}

#[test]
fn connections_whose_writes_are_gone_do_not_shrink_the_shares() {
    let mut rig = crowded_rig();
    for first in [1, 3, 5] {
        assert_eq!(rig.admitted(first, |_| "a".into()), 100);
        assert_eq!(rig.admitted(first + 1, |_| "a".into()), 50);
        rig.now = rig.now + Limits::default().request_timeout;
        assert_eq!(rig.taken().len(), 150);
    }
}
