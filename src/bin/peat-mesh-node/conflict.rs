//! The command `conflict`: lists, uses and discards the writes that lost against concurrent ones.

mod list;

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use peat_mesh::{ConflictKind, DocId};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use self::list::{ConflictPlace, ListedConflict};
use crate::client::{self, Client, ClientError, Format, GroupOptions, or_stopped, print, query};
use crate::documents::{document, path};
use crate::env::Strings;
use crate::terminal::counted;

/// The arguments of `conflict`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct ConflictArguments {
    #[command(flatten)]
    options: GroupOptions,
    #[command(subcommand)]
    command: ConflictCommand,
}

#[derive(Debug, Subcommand)]
enum ConflictCommand {
    /// List the values that lost against concurrent writes, and the edits that arrived for a document's old
    /// id after a move (late work)
    #[command(alias = "ls")]
    List {
        /// A collection, or a document as collection/id [default: all collections]
        #[arg(value_parser = ConflictPlace::parse, value_name = "COLLECTION[/ID]")]
        place: Option<ConflictPlace>,
        /// Maximum number of documents to list
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
        limit: u64,
    },
    /// Resolve conflicts by writing the lost values or the late work to the document. Using a conflict of the
    /// kind `deleted` or `forked` deletes the document
    Use(ConflictSelection),
    /// Resolve conflicts by keeping the current values. If a list item was duplicated, the second copy is
    /// removed
    Discard(ConflictSelection),
}

#[derive(Debug, Args)]
struct ConflictSelection {
    /// The document, as collection/id
    #[arg(value_parser = document)]
    document: DocId,
    /// The ids of the conflicts, from `conflict list`
    #[arg(required_unless_present = "all")]
    ids: Vec<String>,
    /// Resolve all conflicts that the document has now
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    /// Wait until this many nodes have the write on disk
    #[arg(long, value_name = "COUNT")]
    acks: Option<u16>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ConflictDecision {
    Use,
    Discard,
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    ConflictArguments { options, command }: ConflictArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let GroupOptions { node, output } = options;
    let work = async |client: &Client| match command {
        ConflictCommand::List { place, limit } => list::run(client, place, limit, output).await,
        ConflictCommand::Use(chosen) => resolve(client, chosen, ConflictDecision::Use, output).await,
        ConflictCommand::Discard(chosen) => resolve(client, chosen, ConflictDecision::Discard, output).await,
    };
    client::run(node, strings, async |client| or_stopped(work(client), stop).await).await
}

async fn resolve(
    client: &Client,
    ConflictSelection { document, ids, all, acks }: ConflictSelection,
    decision: ConflictDecision,
    output: Format,
) -> Result<(), ClientError> {
    let refuse = |cause: String| {
        unchanged!("{cause}; choose ids from `peat-mesh-node conflict list {document}`");
        Err(ClientError::Told)
    };
    let mut chosen = list::of_document(client, &document).await?;
    if let Some(id) = ids.iter().find(|id| chosen.iter().all(|conflict| conflict.id != **id)) {
        return refuse(format!("{document} has no conflict {id:?}, or it is already resolved"));
    }
    chosen.retain(|conflict| all || ids.contains(&conflict.id));
    if chosen.is_empty() {
        unchanged!("{document} has no conflicts");
        return Ok(());
    }
    let is_used = decision == ConflictDecision::Use;
    let deleting =
        chosen.iter().find(|one| is_used && (one.is(ConflictKind::Deleted) || one.is(ConflictKind::Forked)));
    if let Some(conflict) = deleting.filter(|_| all) {
        return refuse(format!("conflict {} deletes {document}, which --all never does", conflict.id));
    }
    if let Some(field) = contested_field(&chosen).filter(|_| is_used) {
        return refuse(format!("{field:?} has several lost values, and you can use only one of them"));
    }
    let (member, verb) = if is_used { ("use", "used") } else { ("discard", "discarded") };
    let route =
        format!("{}/conflicts{}", path(&document), query([("acks", acks.map(|acks| acks.to_string()))]));
    let body = json!({ member: Vec::from_iter(chosen.iter().map(|conflict| &conflict.id)) });
    let answer: Value = match client.send_json(Method::POST, &route, &body).await {
        Err(ClientError::Refused { status: StatusCode::PRECONDITION_FAILED, .. }) => {
            return refuse(format!("{document} has just changed"));
        }
        sent => sent?.json().await?,
    };
    let effect = if deleting.is_some() { ", which deleted the document" } else { "" };
    changed!("{verb} {} of {document}{effect}", counted(chosen.len() as u64, "conflict"));
    // A node lists only the first conflicts of a document.
    if all && list::of_document(client, &document).await.is_ok_and(|rest| !rest.is_empty()) {
        say!("{document} has further conflicts; see `peat-mesh-node conflict list {document}`");
    }
    let version = || format!("{document} {}\n", answer["version"].as_str().unwrap_or_default());
    print(output.text(&answer, version).as_bytes())
}

/// Returns a field for which these conflicts have different values. Using all of them would drop all but one.
fn contested_field(conflicts: &[ListedConflict]) -> Option<&str> {
    let values = conflicts.iter().filter(|conflict| conflict.is(ConflictKind::Value));
    let values =
        BTreeSet::from_iter(values.map(|conflict| (conflict.field.as_str(), conflict.value.to_string())));
    let mut seen = BTreeSet::new();
    values.into_iter().map(|(field, _)| field).find(|field| !seen.insert(*field))
}
