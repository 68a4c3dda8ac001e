//! The clients of the two etcds that stay in the cluster. Each sends a put every 20 ms, without
//! waiting for earlier answers. So one lost put counts as an error, and not as a pause.

use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::faults::event_loop;
use crate::faults::observer::probe;
use crate::takeover::site::Site;

const PERIOD: Duration = Duration::from_millis(20);

/// The time limit of etcdctl.
const PATIENCE: Duration = Duration::from_secs(5);

/// Holdfast's run may have twice the pause and errors of the run with a new etcd, plus this margin:
/// one election timeout, and the puts of one heartbeat interval.
const NOISE: Service = Service { pause: Duration::from_secs(1), errors: 10 };

/// What the clients have seen in one phase.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Service {
    /// The longest time between two acknowledgements of one etcd.
    pub pause: Duration,
    pub errors: usize,
}

/// The etcd that got a put, with the time of its acknowledgement (`Ok`) or, if it failed, of its
/// start (`Err`).
type Put = (usize, Result<Duration, Duration>);

pub(super) struct Writers {
    began: Duration,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Vec<Put>>,
}

impl Service {
    pub(crate) fn is_worse_than(&self, control: &Service) -> bool {
        self.pause > control.pause * 2 + NOISE.pause
            || self.errors > control.errors * 2 + NOISE.errors
    }
}

impl Writers {
    pub(super) fn start(site: &Site) -> Result<Writers, String> {
        let (runtime, clock) = (event_loop()?, site.observer.clone());
        let connect = |place| runtime.block_on(super::past::connect(site, place));
        let (clients, (stop, mut stopped)) = ([connect(0)?, connect(1)?], oneshot::channel());
        let work = async move {
            let mut puts = JoinSet::new();
            while stopped.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
                for (place, channel) in clients.clone().into_iter().enumerate() {
                    let (began, clock) = (clock.now(), clock.clone());
                    puts.spawn(async move {
                        let is_done = matches!(timeout(PATIENCE, probe(channel)).await, Ok(Ok(_)));
                        (place, if is_done { Ok(clock.now()) } else { Err(began) })
                    });
                }
                sleep(PERIOD).await;
            }
            puts.join_all().await
        };
        let thread = std::thread::spawn(move || runtime.block_on(work));
        Ok(Writers { began: site.observer.now(), stop, thread })
    }

    /// What the clients have seen in each phase. `ends` has the times at which the phases have ended.
    pub(super) fn finish(self, ends: &[Duration]) -> Vec<Service> {
        drop(self.stop);
        services(&self.thread.join().expect("the writers do not panic"), self.began, ends)
    }
}

fn services(puts: &[Put], began: Duration, ends: &[Duration]) -> Vec<Service> {
    let mut services = vec![Service::default(); ends.len()];
    let phase = |time| ends.partition_point(|end| *end < time).min(ends.len() - 1);
    puts.iter().filter_map(|(_, put)| put.err()).for_each(|time| services[phase(time)].errors += 1);
    for etcd in 0..2 {
        let times = puts.iter().filter_map(|(place, put)| put.ok().filter(|_| *place == etcd));
        let mut times = Vec::from_iter(times.chain([began]).chain(ends.last().copied()));
        times.sort();
        for pair in times.windows(2) {
            let pause = &mut services[phase(pair[1])].pause;
            *pause = (pair[1] - pair[0]).max(*pause);
        }
    }
    services
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_silence_of_one_etcd_counts_as_a_pause() {
        let at = Duration::from_secs;
        let mut puts = Vec::from_iter((1..10).map(|time| (0, Ok(at(time)))));
        puts.extend([(1, Ok(at(1))), (1, Ok(at(2))), (1, Err(at(3)))]);
        let found = services(&puts, at(0), &[at(2), at(9)]);
        assert_eq!(
            found,
            [Service { pause: at(1), errors: 0 }, Service { pause: at(7), errors: 1 }]
        );
        assert!(found[1].is_worse_than(&found[0]) && !found[0].is_worse_than(&found[1]));
    }
}
