//! Measures small patches of a document that has had many updates, relative to a fresh one.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{BATCH_COUNT, SMALL_WRITE_MS_MAX, SmallWrites};
use crate::figure::Figure;
use crate::http::{Client, is_success};
use crate::nodes::{Failed, Formation};
use crate::report::Report;
use crate::samples::Samples;

pub(super) const NAME: &str = "document with many updates";
/// Timeout for all updates.
const UPDATES: Duration = Duration::from_secs(60);
/// Patches of each document whose median counts.
const PATCHES_COUNT: usize = 25;
const RESTARTS_COUNT: usize = 5;
/// How much slower than a fresh document one with many updates can be.
const RATIO_MAX: f64 = 2.0;

/// Measures after a fifth of the updates, and after all of them.
pub(super) async fn measure(
    updates: usize,
    program: Option<&Path>,
    report: &mut Report,
) -> Result<(), Failed> {
    let formation = Formation::running(program)?;
    let mut node = formation.start("vehicle", &[]).await?;
    let mut client = Client::connect(node.http).await?;
    for id in ["old", "fresh", "warm"] {
        client.put(&format!("/api/v1/documents/vehicles/{id}"), &vehicle().to_string()).await?;
    }
    let begun = Instant::now();
    let mut done = 0;
    for goal in [updates.div_ceil(5), updates] {
        while done < goal && begun.elapsed() < UPDATES {
            let count = BATCH_COUNT.min(goal - done);
            update(&mut client, ("vehicles", "old"), done, count).await?;
            done += count;
        }
        let name = format!("{NAME} ({goal})");
        let missing = Figure::new(
            format!("{name}: updates missing after {} s", UPDATES.as_secs()),
            (goal - done) as f64,
            "",
        );
        report.add(missing.budget_most(0.0));
        let small = SmallWrites::start(&node);
        let [old, fresh] = patches(&mut client, done).await?;
        compare(&name, "patch", &old, &fresh, report);
        let small = Figure::new(
            format!("{name}: small writes of other clients, p99"),
            small.stop().await?.p99_ms(),
            "ms",
        );
        report.add(small.budget_most(SMALL_WRITE_MS_MAX));

        let (mut old, mut fresh) = (Samples::default(), Samples::default());
        for _ in 0..RESTARTS_COUNT {
            node.stop().await?;
            node = formation.start("vehicle", &[]).await?;
            client = Client::connect(node.http).await?;
            patch(&mut client, "warm", done).await?;
            fresh.push(patch(&mut client, "fresh", done).await?);
            old.push(patch(&mut client, "old", done).await?);
        }
        compare(&name, "first patch after a restart", &old, &fresh, report);
        if done < goal {
            break;
        }
    }
    node.kill();
    Ok(())
}

fn compare(name: &str, what: &str, old: &Samples, fresh: &Samples, report: &mut Report) {
    report.add(
        Figure::new(format!("{name}: {what}"), old.median_ms(), "ms")
            .limit(fresh.median_ms(), "a fresh document"),
    );
    let ratio = old.median_ms() / fresh.median_ms();
    report.add(
        Figure::new(format!("{name}: {what}, relative to a fresh document"), ratio, "x")
            .budget_most(RATIO_MAX),
    );
}

pub(super) fn vehicle() -> Value {
    json!({"name": "vehicle 7", "driver": "driver-12", "state": "on the road", "fuel": 80, "load": ["water", "tents"],
        "position": {"lat": 50.0, "lon": 8.0}})
}

fn position(number: usize) -> Value {
    json!({"position": {"lat": 50.0 + number as f64 * 1e-5, "lon": 8.0 + number as f64 * 1e-5}})
}

/// Updates the position `count` times in one request.
pub(super) async fn update(
    client: &mut Client,
    (collection, id): (&str, &str),
    from: usize,
    count: usize,
) -> Result<(), Failed> {
    let patch =
        |number| json!({"op": "patch", "collection": collection, "id": id, "patch": position(number)});
    let body = json!({"operations": (from..from + count).map(patch).collect::<Vec<Value>>()}).to_string();
    match client.request("POST /api/v1/batch", &body).await? {
        (status, _) if is_success(status) => Ok(()),
        (status, body) => Err(format!("a batch failed with {status}: {body}").into()),
    }
}

/// Patches the old and the fresh document in turn.
async fn patches(client: &mut Client, from: usize) -> Result<[Samples; 2], Failed> {
    let (mut old, mut fresh) = (Samples::default(), Samples::default());
    for number in from..from + PATCHES_COUNT {
        old.push(patch(client, "old", number).await?);
        fresh.push(patch(client, "fresh", number).await?);
    }
    Ok([old, fresh])
}

async fn patch(client: &mut Client, id: &str, number: usize) -> Result<Duration, Failed> {
    let begun = Instant::now();
    match client
        .request(&format!("PATCH /api/v1/documents/vehicles/{id}"), &position(number).to_string())
        .await?
    {
        (status, _) if is_success(status) => Ok(begun.elapsed()),
        (status, body) => Err(format!("a patch failed with {status}: {body}").into()),
    }
}
