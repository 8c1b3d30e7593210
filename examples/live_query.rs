//! Prints the measurements of `offline_sensor` that are above a temperature, and keeps that result current.
//!
//!     export PEAT_FORMATION_SECRET=…     # the same as on the other machines
//!     cargo run --example live_query -- 20.5

use std::process::ExitCode;

use peat_mesh::{Filter, LiveEvent, Node};
use serde::Deserialize;

#[derive(Deserialize)]
struct Measurement {
    celsius: f64,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<(), Box<dyn std::error::Error>> {
    let limit: f64 = std::env::args().nth(1).map_or(Ok(20.0), |text| text.parse())?;
    let secret = std::env::var("PEAT_FORMATION_SECRET")?.parse()?;
    let node = Node::builder("live-query", secret).data_dir("live-query-data").start().await?;

    let measurements = node.collection::<Measurement>("measurements")?;
    let too_warm = Filter::new("doc.celsius > args.limit").arg("limit", limit);
    let mut live = measurements.watch().filter(too_warm).await?;
    loop {
        let event = tokio::select! {
            event = live.next() => event?,
            _ = tokio::signal::ctrl_c() => break,
        };
        match event {
            Some(LiveEvent::Enter(found, _) | LiveEvent::Update(found, _)) => {
                match found.typed::<Measurement>() {
                    Ok(measurement) => println!("{}: {:.2} °C", found.doc.key(), measurement.celsius),
                    // Without a schema, a node can write a document of any shape.
                    Err(error) => eprintln!("{error}"),
                }
            }
            Some(LiveEvent::Leave(doc, _)) => println!("{} no longer matches", doc.key()),
            Some(LiveEvent::Ready(_)) => println!("these are all matches on this node so far"),
            Some(LiveEvent::Reset) => println!("the whole result follows again:"),
            Some(_) => {}
            None => break,
        }
    }
    node.shutdown().await;
    Ok(())
}
