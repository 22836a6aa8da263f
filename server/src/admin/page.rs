//! The page at `/`: the state of this node as far as it knows by itself. It names no table and shows no row.

use std::net::SocketAddr;

use axum::http::uri::Authority;
use meridian_cluster::CatalogView;

use super::figures::MetricValues;
use crate::certificates::{days_until, now_us};
use crate::version::BinaryVersion;

/// The page has no script, so it could not run one that a node's name had smuggled in.
pub const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'";

/// Where a browser finds the console.
#[derive(Clone, Copy, Debug)]
pub struct ConsoleAddress {
    pub address: SocketAddr,
    pub has_tls: bool,
}

impl ConsoleAddress {
    /// `host` is a name of this machine, for a port that listens on all its addresses.
    pub fn url(&self, host: &str) -> String {
        let scheme = if self.has_tls { "https" } else { "http" };
        match self.address.ip().is_unspecified() {
            true => format!("{scheme}://{host}:{}/console/", self.address.port()),
            false => format!("{scheme}://{}/console/", self.address),
        }
    }
}

/// `facts` are the first rows of the page. `requested_host` is the host by which the browser has reached this node.
pub fn render(
    mut facts: Vec<(&str, String)>,
    figures: &MetricValues,
    console: Option<ConsoleAddress>,
    requested_host: Option<Authority>,
) -> String {
    facts.extend(facts_of(figures));
    let facts: String = facts.iter().map(|(name, value)| format!("<tr><th>{name}<td>{}", escaped(value))).collect();
    let link = match console.map(|console| console.url(requested_host.as_ref().map_or("localhost", Authority::host))) {
        Some(url) => format!("<a href=\"{}\">Open the console</a>", escaped(&url)),
        None => "Every access node serves the console, by default on port 5434.<p>".to_owned(),
    };
    format!(
        "{}<h1>Meridian {}</h1><p>{link}<a href=\"/metrics\">Metrics</a><table>{facts}</table>{}\n",
        include_str!("page.html"),
        BinaryVersion::current().number,
        figures.catalog.as_deref().map_or_default(nodes)
    )
}

fn facts_of(figures: &MetricValues) -> Vec<(&'static str, String)> {
    let mut facts = Vec::new();
    if let Some(process) = &figures.usage.process {
        facts.push(("Running for", format!("{} min", (now_us() - process.started_us) / 60_000_000)));
        facts.push(("Memory", format!("{} MiB", process.resident_bytes >> 20)));
        facts.push(("Disk", format!("{} of {} GiB free", process.disk_free_bytes >> 30, process.disk_bytes >> 30)));
        let end = process.certificate_ends_us.values().min();
        facts.extend(end.map(|us| ("Certificates", format!("{} days left", days_until(*us)))));
    }
    if let Some(access) = &figures.access {
        let leader = if access.member.leader == 0 { "none" } else { &access.member.leader_address };
        facts.push(("Meta leader", format!("{leader}, term {}", access.member.term)));
        facts.push(("SQL connections", access.counters.connections_open.get().to_string()));
    }
    if !figures.shards.is_empty() {
        facts.push(("Shards", figures.shards.len().to_string()));
        facts.push(("Chunks", figures.shards.iter().map(|shard| shard.chunks).sum::<u64>().to_string()));
    }
    facts
}

fn nodes(catalog: &CatalogView) -> String {
    let mut rows = String::new();
    for node in catalog.nodes() {
        let cells = [node.name.as_str(), node.role.name(), node.address.as_str(), node.condition()];
        rows.push_str(&format!("<tr><td>{}", cells.map(escaped).join("<td>")));
    }
    format!("<h2>Nodes, as last heard</h2><table><tr><th>Name<th>Role<th>Address<th>State{rows}</table>")
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
