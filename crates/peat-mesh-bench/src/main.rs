//! Measures peat-mesh against the limits of the machine. Each node is a process on loopback.
//!
//! `cargo run --release -p peat-mesh-bench -- SCENARIO [--docs N] [--secs N] [--bytes N] [--json FILE] [--table] [--check]
//! [--node PROGRAM] [--only TEXT]`

#[path = "../../../src/bin/peat-mesh-node/allocator.rs"]
mod allocator;
mod arguments;
mod bigdoc;
mod blob;
mod child;
mod churn;
mod documents;
mod facts;
mod fanout;
mod figure;
mod fill;
mod http;
mod idle;
mod join;
mod lifecycle;
mod machine;
mod memory;
mod nodes;
mod ports;
mod process;
mod program;
mod propagate;
mod puts;
mod queries;
mod reconnect;
mod report;
mod rest;
mod restart;
mod samples;
mod soak;
mod swarm;
mod usage;

use std::process::ExitCode;

use serde_json::{Value, json};

use arguments::{Arguments, Scenario, Task, USAGE};
use facts::Facts;
use nodes::Failed;
use report::{Report, TABLE_HEAD};

fn main() -> ExitCode {
    allocator::configure();
    dispatch()
}

#[tokio::main]
async fn dispatch() -> ExitCode {
    match std::env::args().nth(1).as_deref() {
        Some(child::ARGUMENT) => return status(child::run().await.map(|()| true)),
        Some(blob::BARE) => return status(blob::bare().await.map(|()| true)),
        Some(blob::NGINX) => return status(blob::nginx().await.map(|()| true)),
        _ => {}
    }
    let arguments = match Arguments::parse(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(problem) => {
            eprintln!("{problem}\n{USAGE}");
            return ExitCode::from(64);
        }
    };
    if arguments.tasks.iter().any(|task| task.scenario.is_swarm())
        && let Err(problem) = swarm::enter_namespace()
    {
        return status(Err(problem));
    }
    // In both cases, dropping the nodes stops their processes and deletes their folders.
    tokio::select! {
        done = bench(&arguments) => status(done),
        _ = tokio::signal::ctrl_c() => {
            eprintln!("the bench was interrupted");
            ExitCode::from(130)
        }
    }
}

fn status(done: Result<bool, Failed>) -> ExitCode {
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(problem) => {
            eprintln!("the bench failed: {problem}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the scenarios. Returns false if a budget is missed and `--check` is given.
async fn bench(arguments: &Arguments) -> Result<bool, Failed> {
    let facts = Facts::gather();
    println!("{}", facts.line());
    let mut reports = Vec::new();
    for task in &arguments.tasks {
        reports.push(run(*task, arguments).await?);
    }
    if arguments.is_table {
        println!("\n{}\n\n{TABLE_HEAD}", facts.line());
        reports.iter().for_each(|report| println!("{}", report.rows()));
    }
    if let Some(file) = &arguments.json {
        let reports: Vec<Value> = reports.iter().map(Report::json).collect();
        let all = json!({"machine": facts.json(), "reports": reports});
        std::fs::write(file, format!("{all:#}\n"))?;
    }
    let missed: usize = reports.iter().map(Report::missed).sum();
    if missed > 0 {
        println!("\n{missed} budgets were missed");
    }
    Ok(missed == 0 || !arguments.is_checked)
}

async fn run(task: Task, arguments: &Arguments) -> Result<Report, Failed> {
    let Task { scenario, docs, secs, bytes } = task;
    let program = arguments.node.as_deref();
    match scenario {
        Scenario::Propagate => propagate::run(docs).await,
        Scenario::Reconnect => reconnect::equal(docs).await,
        Scenario::Join => join::run(docs).await,
        Scenario::Differ => reconnect::differ(docs).await,
        Scenario::Puts => puts::run(docs).await,
        Scenario::Queries => queries::run(docs).await,
        Scenario::Memory => memory::run(docs, program).await,
        Scenario::Idle => idle::run(docs, secs).await,
        Scenario::Fanout => fanout::run(docs).await,
        Scenario::Bigdoc => bigdoc::run(docs).await,
        Scenario::Documents => documents::run(docs, secs, arguments).await,
        Scenario::Churn => churn::run(secs).await,
        Scenario::Soak => soak::run(secs).await,
        Scenario::Lifecycle => lifecycle::run(docs, secs, &arguments.only).await,
        Scenario::LatestSoak => lifecycle::soak::run(docs, secs).await,
        Scenario::Rest => rest::run(secs).await,
        Scenario::Restart => restart::run(docs).await,
        Scenario::Blob => blob::run(docs, bytes).await,
        Scenario::Swarm => swarm::sleeping(docs, secs, program).await,
        Scenario::SwarmConnected => swarm::connected(docs, secs, program).await,
        Scenario::SwarmCompare => swarm::compare(docs, secs, program, &arguments.only).await,
    }
}
