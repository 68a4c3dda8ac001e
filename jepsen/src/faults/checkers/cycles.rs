//! Searches the transactions on lists for dependency cycles, with the method of Kingsbury and
//! Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations" (VLDB 2020).
//!
//! A list shows the order in which its elements were appended. That order gives three kinds of
//! edges between transactions, and the clients' clock gives a fourth:
//!
//! | edge | the second transaction |
//! |---|---|
//! | ww | appended the element after that of the first |
//! | wr | read a list that ends with the element of the first |
//! | rw | appended the element after the last one that the first read |
//! | real time | began after the first had ended |
//!
//! Worked example: T1 reads x as empty and appends to y. T2 reads y as empty and appends to x. Each
//! has an rw edge to the other. A cycle with several rw edges is the anomaly G2.

use std::collections::{BTreeMap, BTreeSet};

use petgraph::algo::{astar, kosaraju_scc};
use petgraph::graph::{DiGraph, NodeIndex};
use petgraph::visit::EdgeRef;

use super::timeline::Timeline;
use super::{Checker, Verdict};
use crate::faults::history::{Operation, area};
use crate::faults::kinds::Workload;

pub(super) const CHECKER: Checker = Checker {
    name: "cycles",
    law: "The transactions on lists have one serial order, which agrees with real time.",
    needs: Some(Workload::Lists),
    check,
};

/// The search for a short cycle starts from at most this many edges of a component.
const SEARCHES_MAX: usize = 200;

/// A variant's discriminant is the edge's cost, so that the search prefers short and simple cycles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Edge {
    /// Leads from a moment to the next one, or to a transaction that began after it.
    Later = 0,
    WriteWrite = 10,
    WriteRead = 11,
    ReadWrite = 12,
    /// Leads from a transaction to the moment of its end.
    RealTime = 13,
}

/// The first nodes are the operations of the operation history. The other nodes are points in time.
type Graph = DiGraph<(), Edge>;

fn check(history: &[Operation]) -> Verdict {
    let mut verdict = Verdict::default();
    let mut graph = Graph::new();
    for _ in history {
        graph.add_node(());
    }
    let mut committed = BTreeSet::new();
    for key in Timeline::of(history).keys(area::LISTS) {
        let list = List::of(history, key);
        let Some(writers) = list.writers(history, &mut verdict) else { continue };
        committed.extend(writers.iter().chain(list.reads.iter().map(|(at, _)| at)));
        let mut add = |from: usize, to: usize, edge| {
            if from != to {
                graph.add_edge(NodeIndex::new(from), NodeIndex::new(to), edge);
            }
        };
        writers.windows(2).for_each(|pair| add(pair[0], pair[1], Edge::WriteWrite));
        for (reader, elements) in &list.reads {
            let (read, unread) = writers.split_at(elements.len());
            read.last().into_iter().for_each(|last| add(*last, *reader, Edge::WriteRead));
            unread.first().into_iter().for_each(|next| add(*reader, *next, Edge::ReadWrite));
        }
    }
    verdict.judged = committed.len();
    add_real_time(&mut graph, history, &committed);
    for component in kosaraju_scc(&graph).iter().filter(|nodes| nodes.len() > 1) {
        let cycle = short_cycle(&graph, component);
        verdict.report(describe(&cycle, history), cycle.iter().map(|(at, _)| *at));
    }
    verdict
}

/// The reads and appends of one list, each with its operation's position in the history.
struct List<'a> {
    key: &'a str,
    reads: Vec<(usize, Vec<&'a str>)>,
    /// The values that transactions tried to write. The last element of each is new.
    appends: Vec<(usize, Vec<&'a str>)>,
}

impl<'a> List<'a> {
    fn of(history: &'a [Operation], key: &'a str) -> List<'a> {
        let elements = |value: Option<&'a str>| value.unwrap_or_default().split_whitespace();
        let mut list = List { key, reads: Vec::new(), appends: Vec::new() };
        for (at, operation) in history.iter().enumerate() {
            let is_read = operation.is_linearizable() && operation.reads(key);
            if let Some(answer) = operation.answer().filter(|_| is_read) {
                list.reads.push((at, elements(answer.value(key)).collect()));
            }
            if let Some((_, value)) = operation.writes().iter().find(|(own, _)| own == key) {
                list.appends.push((at, elements(value.as_deref()).collect()));
            }
        }
        list
    }

    /// The transactions that appended the elements, in their order. `None` after an anomaly.
    fn writers(&self, history: &[Operation], verdict: &mut Verdict) -> Option<Vec<usize>> {
        let key = self.key;
        let has_written = |at: usize| history[at].answer().is_some_and(|is| !is.has_missed);
        let written = self.appends.iter().filter(|(at, _)| has_written(*at));
        let mut states = self.reads.iter().chain(written);
        let (proof, longest) = states.clone().max_by_key(|(_, elements)| elements.len())?;
        if let Some((at, _)) = states.find(|(_, elements)| !longest.starts_with(elements)) {
            verdict.report(format!("{key} had two orders, so an append is lost"), [*at, *proof]);
            return None;
        }
        let mut unused: BTreeMap<&str, usize> =
            self.appends.iter().filter_map(|(at, list)| Some((*list.last()?, *at))).collect();
        let writers = longest.iter().map(|element| match unused.remove(element) {
            Some(writer) if !history[writer].has_failed() => Some(writer),
            Some(writer) => {
                let text = format!("G1a: {key} has {element:?}, whose transaction failed");
                verdict.report(text, [writer, *proof]);
                None
            }
            None => {
                let text = format!("{key} has {element:?} more often than it was appended");
                verdict.report(text, [*proof]);
                None
            }
        });
        writers.collect()
    }
}

/// Adds the real-time order through a chain of points in time, which needs only a few edges per
/// transaction.
fn add_real_time(graph: &mut Graph, history: &[Operation], committed: &BTreeSet<usize>) {
    let answered = committed.iter().filter(|at| history[**at].answer().is_some());
    let ends: BTreeSet<_> = answered.map(|at| (history[*at].ended, *at)).collect();
    let mut moments = Vec::new();
    for (ended, at) in ends {
        let moment = graph.add_node(());
        graph.add_edge(NodeIndex::new(at), moment, Edge::RealTime);
        if let Some((_, before)) = moments.last() {
            graph.add_edge(*before, moment, Edge::Later);
        }
        moments.push((ended, moment));
    }
    for at in committed {
        let earlier = moments.partition_point(|(ended, _)| *ended < history[*at].began);
        if let Some((_, moment)) = moments[..earlier].last() {
            graph.add_edge(*moment, NodeIndex::new(*at), Edge::Later);
        }
    }
}

/// The transactions of a cycle in a strongly connected component, each with the edge that leaves it.
fn short_cycle(graph: &Graph, component: &[NodeIndex]) -> Vec<(usize, Edge)> {
    let inside: BTreeSet<_> = component.iter().collect();
    let edges = component.iter().flat_map(|node| graph.edges(*node));
    let edges = edges.filter(|edge| inside.contains(&edge.target()));
    let cycles = edges.take(SEARCHES_MAX).filter_map(|edge| {
        let is_back = |node| node == edge.source();
        let (cost, way) = astar(graph, edge.target(), is_back, |is| *is.weight() as u32, |_| 0)?;
        Some((cost + *edge.weight() as u32, way))
    });
    let (_, nodes) = cycles.min().expect("every edge within a component lies on a cycle");
    let steps = nodes.iter().zip(nodes.iter().cycle().skip(1)).filter_map(|(from, to)| {
        let edge = graph.edges_connecting(*from, *to).map(|edge| *edge.weight()).min()?;
        (edge != Edge::Later).then_some((from.index(), edge))
    });
    steps.collect()
}

fn describe(cycle: &[(usize, Edge)], history: &[Operation]) -> String {
    let count = |kind| cycle.iter().filter(|(_, edge)| *edge == kind).count();
    let class = match (count(Edge::ReadWrite), count(Edge::WriteRead)) {
        (0, 0) => "G0",
        (0, _) => "G1c",
        (1, _) => "G-single",
        _ => "G2",
    };
    let steps = cycle.iter().map(|(at, edge)| {
        let edge = match edge {
            Edge::WriteWrite => "ww",
            Edge::WriteRead => "wr",
            Edge::ReadWrite => "rw",
            Edge::RealTime | Edge::Later => "real time",
        };
        let Operation { client, began, .. } = &history[*at];
        format!("client {client} at {:.4} s –{edge}→ ", began.as_secs_f64())
    });
    format!("{class}: {}the first again", String::from_iter(steps))
}

#[cfg(test)]
mod tests {
    use super::super::examples::*;
    use super::*;
    use crate::faults::history::Txn;

    /// A transaction that has read some lists and has written others.
    fn lists(reads: &[(&str, &str)], writes: &[(&str, &str)]) -> Operation {
        let key = |name: &str| format!("list/{name}");
        let seen = Vec::from_iter(reads.iter().map(|(name, value)| pair(&key(name), value, 1)));
        let reads = reads.iter().map(|(name, _)| key(name)).collect();
        let writes = writes.iter().map(|(name, value)| (key(name), Some(value.to_string())));
        txn(Txn { reads, writes: writes.collect(), ..Txn::default() }, 1, &seen)
    }

    fn concurrent<const N: usize>(history: [Operation; N]) -> [Operation; N] {
        history.map(|operation| during(operation, 1, 2))
    }

    #[test]
    fn a_serial_operation_history_is_legal() {
        let first = lists(&[("x", "")], &[("x", "a"), ("y", "b")]);
        let late = unknown(lists(&[], &[("x", "a c")]));
        let reads = [lists(&[("x", "a"), ("y", "b")], &[]), lists(&[("x", "a c")], &[])];
        legal(&CHECKER, [first, late].into_iter().chain(reads));
    }

    #[test]
    fn each_class_of_cycle_is_named() {
        let g0 = [lists(&[], &[("x", "a"), ("y", "d b")]), lists(&[], &[("x", "a c"), ("y", "d")])];
        only(&CHECKER, concurrent(g0), "G0");
        let g1 = [lists(&[("y", "b")], &[("x", "a")]), lists(&[("x", "a")], &[("y", "b")])];
        only(&CHECKER, concurrent(g1), "G1c");
        let skew = [lists(&[], &[("x", "a"), ("y", "b")]), lists(&[("x", "a"), ("y", "")], &[])];
        only(&CHECKER, concurrent(skew), "G-single");
        let g2 = [lists(&[("y", "")], &[("x", "a")]), lists(&[("x", "")], &[("y", "b")])];
        only(&CHECKER, concurrent(g2), "G2");
    }

    #[test]
    fn a_stale_read_is_a_cycle_only_with_real_time() {
        let history =
            [lists(&[], &[("x", "a")]), lists(&[], &[("y", "b")]), lists(&[("x", "")], &[])];
        legal(&CHECKER, concurrent(history.clone()));
        assert_eq!(only(&CHECKER, history, "real time"), [0, 2]);
    }

    #[test]
    fn lost_failed_and_repeated_appends_are_found() {
        let append = lists(&[], &[("x", "a")]);
        only(&CHECKER, [append.clone(), lists(&[], &[("x", "b")])], "two orders");
        only(&CHECKER, [missed(append.clone()), lists(&[("x", "a")], &[])], "G1a");
        only(&CHECKER, [append, lists(&[("x", "a a")], &[])], "more often");
    }
}
