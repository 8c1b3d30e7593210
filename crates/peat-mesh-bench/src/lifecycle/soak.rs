//! Checks that stores without history stop growing under updates, deletes, expiry and restarts, and that no write is lost.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, interval};

use super::{PARTS_COUNT, scattered, set_collection, store_bytes};
use crate::figure::Figure;
use crate::fill;
use crate::http::Client;
use crate::nodes::{Failed, Formation, pair};
use crate::report::Report;
use crate::soak::content;

const CLIENTS_COUNT: usize = 20;
/// Writes of each client per second.
const WRITES_PER_S: u32 = 50;
/// After each round, one of the nodes starts again. Half of these restarts are kills.
const ROUNDS_COUNT: u32 = 4 * PARTS_COUNT;
/// Readings expire after this part of the whole time.
const TTL_PARTS: u64 = 60;

/// A client. Of 10 writes, 7 update a position, 1 deletes one, and 2 add a reading with a new id, which expires.
#[derive(Debug, Default)]
struct Vehicles {
    number: usize,
    ids_count: usize,
    writes_count: usize,
    /// The last acknowledged content of each position that is not deleted.
    positions: BTreeMap<String, Value>,
}

impl Vehicles {
    async fn write(&mut self, node: SocketAddr, until: Instant) -> Result<(), Failed> {
        let mut client = Client::connect(node).await?;
        let mut pace = interval(Duration::from_secs(1) / WRITES_PER_S);
        while Instant::now() < until {
            pace.tick().await;
            self.writes_count += 1;
            let (number, count) = (self.number, self.writes_count);
            let id = format!("v{number}-{}", scattered(count) % self.ids_count);
            let path = format!("/api/v1/documents/soak/{id}");
            let document = Value::Object(fill::document(count, 0));
            match count % 10 {
                0 if self.positions.remove(&id).is_some() => client.delete(&path).await?,
                3 | 7 => {
                    client
                        .put(
                            &format!("/api/v1/documents/readings/r{number}-{count:07}"),
                            &document.to_string(),
                        )
                        .await?
                }
                _ => {
                    client.put(&path, &document.to_string()).await?;
                    self.positions.insert(id, document);
                }
            }
        }
        Ok(())
    }
}

pub(crate) async fn run(docs: usize, secs: u64) -> Result<Report, Failed> {
    let ttl = format!("{}s", secs.div_ceil(TTL_PARTS));
    let about =
        format!("two nodes, {secs} s, {docs} positions, readings that last {ttl}, {ROUNDS_COUNT} restarts");
    let mut report = Report::new("latest-soak", about);
    let formation = Formation::new()?;
    let (first, second) = pair(&formation).await?;
    set_collection(&first, "soak", &json!({"history": "latest"})).await?;
    set_collection(&first, "readings", &json!({"history": "latest", "ttl": ttl})).await?;
    second.compared(1).await?;
    let mut nodes = vec![first, second];
    let client = |number| Vehicles { number, ids_count: docs.div_ceil(CLIENTS_COUNT), ..Vehicles::default() };
    let mut clients: Vec<_> = (0..CLIENTS_COUNT).map(client).collect();
    let mut early_mb = BTreeMap::new();
    for round in 1..=ROUNDS_COUNT {
        let until = Instant::now() + Duration::from_secs(secs) / ROUNDS_COUNT;
        try_join_all(clients.iter_mut().map(|client| client.write(nodes[client.number % 2].http, until)))
            .await?;
        for node in nodes.iter().filter(|_| round % (ROUNDS_COUNT / PARTS_COUNT) == 0) {
            let (bytes, length) = store_bytes(&formation, node.name())?;
            let after_secs = secs * u64::from(round) / u64::from(ROUNDS_COUNT);
            for (what, mb) in [("space on disk", bytes / 1e6), ("length", length / 1e6)] {
                let what = format!("store of the {} node, {what}", node.name());
                let figure = Figure::new(format!("{what} after {after_secs} s"), mb, "MB");
                let early_mb = *early_mb.entry(what).or_insert(mb);
                report.add(if round == ROUNDS_COUNT { figure.budget_most(early_mb) } else { figure });
            }
        }
        let at = round as usize % 2;
        let node = nodes.remove(at);
        let name = node.name().to_owned();
        if round % 4 < 2 {
            node.kill()
        } else {
            node.stop().await?
        }
        let node = formation.start(&name, &[&nodes[0]]).await?;
        nodes.insert(at, node);
    }
    let writes_count: usize = clients.iter().map(|client| client.writes_count).sum();
    report.add(Figure::new("writes", writes_count as f64 / secs as f64, "/s").budget_least(990.0));
    let wanted: BTreeMap<_, _> = clients.into_iter().flat_map(|client| client.positions).collect();
    for node in &nodes {
        node.compared(1).await?;
        let found = content(node).await?;
        let lost = wanted.iter().filter(|(id, document)| found.get(*id) != Some(document)).count();
        let back = found.keys().filter(|id| !wanted.contains_key(*id)).count();
        let what = format!("positions of the {} node that differ from the last write", node.name());
        report.add(Figure::new(what, (lost + back) as f64, "").budget_most(0.0));
    }
    for node in nodes {
        node.stop().await?;
    }
    Ok(report)
}
