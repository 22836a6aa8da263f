//! Finds the cycles that snapshot isolation forbids.
//!
//! A transaction is two events: its snapshot, then its commit. A ww or wr edge leads from a commit to a snapshot, and
//! an rw edge from a snapshot to a commit. Two rw edges in a row thus form no path, so write skew is no cycle here,
//! and every cycle is an anomaly (Cerone and Gotsman, "Analysing Snapshot Isolation"). The names are Adya's.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use petgraph::algo::{astar, kosaraju_scc};
use petgraph::graph::{DiGraph, EdgeReference, NodeIndex};
use petgraph::visit::{EdgeFiltered, EdgeRef};

use super::violations::HistoryAnomaly;

/// Events, with edges from each to those that must come after it.
#[derive(Default)]
pub struct SerializationGraph {
    /// A node without an event is a junction, which joins many events to many others with few edges.
    edges: DiGraph<Option<Event>, Edge>,
    /// The snapshot and the commit of each transaction, by its place in the history.
    events: BTreeMap<usize, [NodeIndex; 2]>,
}

/// The times between which an event happened.
#[derive(Clone, Copy)]
pub struct EventSpan {
    pub earliest_us: u64,
    pub latest_us: u64,
}

struct Event {
    name: &'static str,
    transaction: usize,
    span: EventSpan,
}

/// The reason for an order of two events. A number is the key of a list.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Edge {
    /// From a snapshot to its commit, or out of a junction.
    Onward,
    WriteWrite(i64),
    WriteRead(i64),
    ReadWrite(i64),
    RealTime,
}

pub struct AnomalyCycle {
    pub anomaly: HistoryAnomaly,
    pub text: String,
    /// The transaction that ended last.
    pub witness: usize,
}

impl SerializationGraph {
    pub fn add_transaction(&mut self, transaction: usize, snapshot: EventSpan, commit: EventSpan) {
        let events = [("snapshot", snapshot), ("commit", commit)];
        let nodes = events.map(|(name, span)| self.edges.add_node(Some(Event { name, transaction, span })));
        self.edges.add_edge(nodes[0], nodes[1], Edge::Onward);
        self.events.insert(transaction, nodes);
    }

    /// The second transaction appended to what the first had appended.
    pub fn add_write_write(&mut self, key: i64, first: usize, second: usize) {
        if first != second {
            self.edges.add_edge(self.events[&first][1], self.events[&second][0], Edge::WriteWrite(key));
        }
    }

    pub fn add_write_read(&mut self, key: i64, writer: usize, reader: usize) {
        self.edges.add_edge(self.events[&writer][1], self.events[&reader][0], Edge::WriteRead(key));
    }

    /// None of the readers saw the append of any of the writers.
    pub fn add_read_write(&mut self, key: i64, readers: &[usize], writers: &[usize]) {
        if readers.is_empty() || writers.is_empty() {
            return;
        }
        let junction = self.edges.add_node(None);
        for reader in readers {
            self.edges.add_edge(self.events[reader][0], junction, Edge::ReadWrite(key));
        }
        for writer in writers {
            self.edges.add_edge(junction, self.events[writer][1], Edge::Onward);
        }
    }

    /// One cycle for each strongly connected component, made of the fewest kinds of edges.
    pub fn into_cycles(mut self) -> Vec<AnomalyCycle> {
        self.add_real_time();
        let mut is_reported = vec![false; self.edges.node_count()];
        let mut cycles = Vec::new();
        let kinds = [Edge::WriteWrite(i64::MAX), Edge::WriteRead(i64::MAX), Edge::ReadWrite(i64::MAX), Edge::RealTime];
        for edge_max in kinds {
            let allowed = EdgeFiltered::from_fn(&self.edges, |edge| *edge.weight() <= edge_max);
            for mut component in kosaraju_scc(&allowed).into_iter().filter(|component| component.len() > 1) {
                if !component.iter().any(|node| is_reported[node.index()]) {
                    component.iter().for_each(|node| is_reported[node.index()] = true);
                    component.sort_unstable();
                    cycles.push(self.describe(&self.pick_cycle(&component, edge_max)));
                }
            }
        }
        cycles
    }

    /// A chain of junctions, one for the end of each span, orders all events with three edges an event.
    fn add_real_time(&mut self) {
        let span = |node: NodeIndex| Some((node, self.edges[node].as_ref()?.span));
        let mut events: Vec<(NodeIndex, EventSpan)> =
            self.events.values().flatten().copied().filter_map(span).collect();
        events.sort_by_key(|(_, span)| span.latest_us);
        let chain: Vec<_> = events.iter().map(|_| self.edges.add_node(None)).collect();
        for (place, (node, span)) in events.iter().enumerate() {
            self.edges.add_edge(*node, chain[place], Edge::RealTime);
            if let Some(next) = chain.get(place + 1) {
                self.edges.add_edge(chain[place], *next, Edge::Onward);
            }
            let ended = events.partition_point(|(_, other)| other.latest_us < span.earliest_us);
            if let Some(last) = chain[..ended].last() {
                self.edges.add_edge(*last, *node, Edge::Onward);
            }
        }
    }

    /// The shortest cycle through the edge that leads furthest back in time, which is the likeliest culprit.
    fn pick_cycle(&self, component: &[NodeIndex], edge_max: Edge) -> Vec<(NodeIndex, Edge)> {
        let is_inside =
            |edge: EdgeReference<Edge>| *edge.weight() <= edge_max && component.binary_search(&edge.target()).is_ok();
        let inside = |node: NodeIndex| self.edges.edges(node).filter(|edge| is_inside(*edge));
        let setback_us = |edge: &EdgeReference<Edge>| {
            let earliest_us = self.edges[edge.source()].as_ref()?.span.earliest_us;
            let events = [edge.target()].into_iter().chain(inside(edge.target()).map(|onward| onward.target()));
            let next = events.filter_map(|node| self.edges[node].as_ref()).next()?;
            Some(i128::from(earliest_us) - i128::from(next.span.latest_us))
        };
        let edges = component.iter().flat_map(|node| inside(*node));
        let dependencies = edges.filter(|edge| ![Edge::Onward, Edge::RealTime].contains(edge.weight()));
        let first = dependencies.max_by_key(setback_us).expect("time alone has no cycle");
        let (graph, is_end) = (EdgeFiltered::from_fn(&self.edges, is_inside), |node| node == first.source());
        let cost = |edge: EdgeReference<Edge>| usize::from(*edge.weight() != Edge::Onward);
        let (_, path) = astar(&graph, first.target(), is_end, cost, |_| 0).expect("the component is connected");
        let back = path.windows(2).filter_map(|pair| {
            let edges = self.edges.edges_connecting(pair[0], pair[1]);
            Some((pair[0], edges.map(|edge| *edge.weight()).min()?))
        });
        [(first.source(), *first.weight())].into_iter().chain(back).collect()
    }

    /// Each step is a node with the edge that leaves it.
    fn describe(&self, steps: &[(NodeIndex, Edge)]) -> AnomalyCycle {
        let steps: Vec<_> = steps.iter().filter_map(|(node, edge)| Some((self.edges[*node].as_ref()?, edge))).collect();
        let count = |is_kind: fn(&Edge) -> bool| steps.iter().filter(|(_, edge)| is_kind(edge)).count();
        let anomaly = match count(|edge| matches!(edge, Edge::ReadWrite(_))) {
            0 if count(|edge| matches!(edge, Edge::WriteRead(_))) == 0 => HistoryAnomaly::G0,
            0 => HistoryAnomaly::G1c,
            1 => HistoryAnomaly::GSingle,
            _ => HistoryAnomaly::GNonadjacent,
        };
        let words: Vec<_> = steps.iter().map(|(event, edge)| format!("{event} {edge}")).collect();
        let witness = steps.iter().map(|(event, _)| event.transaction).max().unwrap_or_default();
        AnomalyCycle { anomaly, text: format!("{} {}", words.join(" "), steps[0].0), witness }
    }
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{} of T{}", self.name, self.transaction)
    }
}

impl Display for Edge {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Onward => write!(f, "->"),
            Self::WriteWrite(key) => write!(f, "-ww {key}->"),
            Self::WriteRead(key) => write!(f, "-wr {key}->"),
            Self::ReadWrite(key) => write!(f, "-rw {key}->"),
            Self::RealTime => write!(f, "-real time->"),
        }
    }
}
