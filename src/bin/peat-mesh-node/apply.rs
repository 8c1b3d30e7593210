//! The command `apply`: gives collections the settings, indexes and rules that a file names, and sets its `groups`.
//!
//! - `file` reads and checks the file, with `yaml`, and `state` asks the node.
//! - `plan` lists the steps from one to the other. No step runs before all are checked.
//! - `expiry` knows which `ttl` and retention come from a file.
//! - `watch` applies `PEAT_APPLY_FILE` inside a node, which `local` reads and changes without HTTP.
//! - `exact` makes the settings of a development node exactly those of its file. `mistake` finds the line of a mistake, and
//!   `typos` finds misspelled names in rules.

mod exact;
mod expiry;
mod file;
mod groups;
mod local;
mod mistake;
mod plan;
mod state;
mod typos;
mod watch;
mod yaml;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use reqwest::{Body, Method};
use tokio::time::{Instant, sleep};

pub(crate) use self::exact::{ExactOutcome, ExactSettings};
use self::file::DeclaredFile;
pub(crate) use self::file::content as file_content;
pub(crate) use self::mistake::FileMistake;
use self::plan::{ApplyOptions, ApplyPlan, ApplyStep, ChangedSetting};
pub(crate) use self::watch::{is_awaited, watch};
pub(crate) use self::yaml::YamlTree;
use crate::client::{self, Client, ClientError, NodeOption, confirm, or_stopped, unfinished_start};
use crate::env::Strings;

/// Interval in which the command asks again whether the node has caught up.
const AGAIN: Duration = Duration::from_millis(500);

/// The arguments of `apply`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct ApplyArguments {
    #[command(flatten)]
    node: NodeOption,
    /// JSON or YAML file with the settings, such as
    /// {"collections":{"positions":{"history":"latest","ttl":"1h"}}}, or `-` for standard input
    file: PathBuf,
    /// Also remove the indexes, rules, schemas and settings that the file leaves out, in all collections.
    /// This never deletes a document or a group
    #[arg(long)]
    prune: bool,
    /// Check the file and print what would change, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Apply changes to groups that would need --force in `group set`
    #[arg(long)]
    force: bool,
    /// If a group loses a permission, let its devices keep those documents and files, although no erasure
    /// reaches them there
    #[arg(long)]
    keep_data: bool,
    /// Don't ask for confirmation before a group's devices get more permissions. Without a terminal, such a
    /// change requires this option
    #[arg(long)]
    yes: bool,
    /// How long to wait for the node to catch up with its peers
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    wait: u32,
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: ApplyArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let ApplyArguments { node, file, prune, dry_run, force, keep_data, yes, wait } = arguments;
    let work = async |client: &Client| {
        let wanted = file::read(&file).await?;
        wanted.warnings.iter().for_each(|warning| say!("warning: {warning}"));
        let options = ApplyOptions { prune, force, keep_data, is_return: false };
        let plan = plan_when_caught_up(client, &wanted, options, wait).await?;
        plan.warnings.iter().for_each(|warning| say!("warning: {warning}"));
        if dry_run {
            let lines = plan.steps.iter().map(|step| format!("would {} {}", step.verb(), step.subject));
            let lines = lines.map(|line| line.replace(char::is_control, " ") + "\n");
            client::print(lines.collect::<String>().as_bytes())?;
            plan.widenings.iter().for_each(|effect| say!("{effect}"));
        } else {
            if !plan.widenings.is_empty() {
                confirm(&plan.widenings.join("; "), yes).await?;
            }
            for step in &plan.steps {
                carry_out(client, step, force).await?;
            }
            match expiry::record(client, &wanted).await {
                Err(error) if error.is_refusal() => {
                    say!("warning: cannot record which ttl and retention the file has set: {error}")
                }
                recorded => recorded?,
            }
        }
        if plan.steps.is_empty() {
            unchanged!("the node already has everything that the file describes");
        } else if dry_run {
            unchanged!("this is a dry run");
        }
        plan.notes.iter().for_each(|note| say!("{note}"));
        Ok(())
    };
    client::run(node, strings, async |client| or_stopped(work(client), stop).await).await
}

/// Plans anew after each wait, because what the node receives can change the steps.
async fn plan_when_caught_up(
    client: &Client,
    wanted: &DeclaredFile,
    options: ApplyOptions,
    wait_secs: u32,
) -> Result<ApplyPlan, ClientError> {
    let deadline = Instant::now() + Duration::from_secs(wait_secs.into());
    let mut has_waited = false;
    loop {
        // A write of a node that has not caught up is concurrent with the earlier one of its peers, and can lose.
        let doubts = match unfinished_start(client).await? {
            Some(reason) => vec![reason],
            None => {
                let plan = plan::make(client, wanted, options).await?;
                if !plan.refusals.is_empty() {
                    return Err(refuse(&plan.refusal_texts()));
                }
                if plan.doubts.is_empty() {
                    return Ok(plan);
                }
                plan.doubts
            }
        };
        if Instant::now() >= deadline {
            return Err(refuse(&doubts));
        }
        if !std::mem::replace(&mut has_waited, true) {
            say!("waiting up to {wait_secs} s until the node has caught up with its peers");
        }
        sleep(AGAIN).await;
    }
}

/// Prints why the file cannot be applied.
fn refuse(problems: &[String]) -> ClientError {
    problems.iter().for_each(|problem| say!("{problem}"));
    unchanged!("no part of the file was applied");
    ClientError::Told
}

async fn carry_out(client: &Client, step: &ApplyStep, force: bool) -> Result<(), ClientError> {
    let path = match step.setting {
        ChangedSetting::Group(_) => format!("{}?confirm=true&force={force}", step.setting.path()),
        // A node of 0.7 can still ask for it.
        ChangedSetting::Rule(_) | ChangedSetting::Schema(_) if force && step.body.is_some() => {
            step.setting.path() + "?force=true"
        }
        _ => step.setting.path(),
    };
    let done = async {
        match &step.body {
            Some(body) => client.send_json(Method::PUT, &path, body).await,
            None => client.soon(client.send(Method::DELETE, &path, &[], Body::default())).await?.good().await,
        }
    };
    done.await.map_err(|cause| ClientError::Incomplete {
        cause: Box::new(cause),
        remedy: format!(
            "the next step was to {} {}; to continue, run the command again",
            step.verb(),
            step.subject
        ),
    })?;
    changed!("{}d {}", step.verb(), step.subject);
    Ok(())
}
