//! The command `rule`: shows, sets, deletes and tests the access rules of collections.

use std::process::ExitCode;

use clap::{ArgGroup, Args, Subcommand};
use peat_mesh::DocId;
use reqwest::Method;
use serde_json::{Map, Value, json};

use crate::client::{self, Client, ClientError, Format, GroupOptions, PrintedTable, or_stopped, query};
use crate::collection::collection_name;
use crate::documents::document;
use crate::env::Strings;
use crate::erase::force_parameter;

/// The conditions that a rule can have.
const CONDITIONS: [&str; 2] = ["read", "write"];

/// The arguments of `rule`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct RuleArguments {
    #[command(flatten)]
    options: GroupOptions,
    #[command(subcommand)]
    command: RuleCommand,
}

#[derive(Debug, Subcommand)]
enum RuleCommand {
    /// List the rules of all collections
    #[command(alias = "ls")]
    List,
    /// Print the rule of a collection in full
    Show {
        /// Name of the collection
        #[arg(value_parser = collection_name)]
        collection: String,
    },
    /// Set who can read or write the documents of a collection, on all nodes
    #[command(group(ArgGroup::new("conditions").args(CONDITIONS).required(true).multiple(true)))]
    Set {
        /// Name of the collection
        #[arg(value_parser = collection_name)]
        collection: String,
        /// The condition for reading a document, such as 'doc.driver == auth.name'. Pass '' to remove the
        /// condition [default: unchanged]
        #[arg(long, value_name = "EXPRESSION")]
        read: Option<String>,
        /// The condition for writing a document, such as 'new.driver == auth.name'. Pass '' to remove the
        /// condition [default: unchanged]
        #[arg(long, value_name = "EXPRESSION")]
        write: Option<String>,
        /// Only passed on, because a node of 0.7 can still ask for it
        #[arg(long, hide = true)]
        force: bool,
    },
    /// Delete a collection's rule, so that only a token's permissions decide about access
    Rm {
        /// Name of the collection
        #[arg(value_parser = collection_name)]
        collection: String,
    },
    /// Show whether a client could read and write a document, without changing anything
    Test(RuleTestArguments),
}

#[derive(Debug, Args)]
struct RuleTestArguments {
    /// The document, as collection/id. It doesn't have to exist
    #[arg(value_parser = document)]
    document: DocId,
    /// The client's name, which rules see as auth.name
    #[arg(long)]
    name: String,
    /// A role of the client. Can be repeated
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// The client's permissions
    #[arg(long, default_value = "read=* write=*")]
    rights: String,
    /// The claims of the client's login, as a JSON object
    #[arg(long, value_name = "JSON", value_parser = client::json_object)]
    claims: Option<Map<String, Value>>,
    /// The content that the client would write. Without this option, the command tests a delete
    #[arg(long, value_name = "JSON", value_parser = client::json_object)]
    new: Option<Map<String, Value>>,
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: RuleArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let RuleArguments { options: GroupOptions { node, output }, command } = arguments;
    let work = async |client: &Client| match command {
        RuleCommand::List => list(client, output).await,
        RuleCommand::Show { collection } => show(client, &collection, output).await,
        RuleCommand::Set { collection, read, write, force } => {
            set(client, &collection, [read, write], force).await
        }
        RuleCommand::Rm { collection } => {
            let subject = format!("the rule of {collection}; only a token's permissions decide now");
            client.delete([(format!("/rules/{collection}"), subject)]).await
        }
        RuleCommand::Test(question) => test(client, question, output).await,
    };
    client::run(node, strings, async |client| or_stopped(work(client), stop).await).await
}

/// Warns of a rule that the node reports as null.
fn warn(found: &Value) {
    if found["rule"].is_null() {
        say!(
            "warning: this node does not understand the rule of {}, so only admins have access; upgrade the node",
            found["collection"]
        );
    }
}

async fn list(client: &Client, output: Format) -> Result<(), ClientError> {
    let found: Value = client.get("/rules").await?.good().await?.json().await?;
    let mut table = PrintedTable::new(["collection", "read", "write"], output);
    for found in found["rules"].as_array().into_iter().flatten() {
        warn(found);
        let [read, write] = CONDITIONS.map(|name| found["rule"][name].clone());
        table.row([found["collection"].clone(), read, write]);
    }
    table.print()
}

async fn show(client: &Client, collection: &str, output: Format) -> Result<(), ClientError> {
    let found: Value = client.get(&format!("/rules/{collection}")).await?.good().await?.json().await?;
    warn(&found);
    client::print(output.text(&found, || format!("{:#}\n", found["rule"])).as_bytes())
}

/// Keeps a condition that is not given. To drop it would give clients access that the user has not asked for.
async fn set(
    client: &Client,
    collection: &str,
    given: [Option<String>; 2],
    force: bool,
) -> Result<(), ClientError> {
    let path = format!("/rules/{collection}");
    let stored = client.find(&path).await?;
    if stored.as_ref().is_some_and(|stored| stored["rule"].is_null()) && given.contains(&None) {
        return Err(ClientError::Stopped(format!(
            "this node does not understand the rule of {collection}; to replace it, give both --read and --write"
        )));
    }
    let stored = stored.unwrap_or_default();
    let (mut rule, mut described, mut is_same) = (Map::new(), Vec::new(), stored["rule"].is_object());
    for (name, given) in CONDITIONS.into_iter().zip(given) {
        let old = stored["rule"][name].as_str();
        let new = given.as_deref().or(old).filter(|text| !text.trim().is_empty());
        is_same &= new == old;
        described.push(new.map_or(format!("{name} if the token's permissions allow it"), |text| {
            format!("{name} if {text}")
        }));
        rule.extend(new.map(|text| (name.to_owned(), json!(text))));
    }
    if rule.is_empty() {
        return Err(ClientError::Stopped(format!(
            "a rule needs a condition; to delete the rule, run `peat-mesh-node rule rm {collection}`"
        )));
    }
    let described = described.join("; ");
    if is_same {
        unchanged!("{collection} has this rule already: {described}");
    } else {
        client.send_json(Method::PUT, &(path + &query([force_parameter(force)])), &rule.into()).await?;
        changed!("set the rule of {collection}: {described}");
    }
    Ok(())
}

async fn test(client: &Client, question: RuleTestArguments, output: Format) -> Result<(), ClientError> {
    let RuleTestArguments { document, name, roles, rights, claims, new } = question;
    let write = if new.is_some() { "write" } else { "delete" };
    let principal =
        json!({"name": name, "roles": roles, "rights": rights, "claims": claims.unwrap_or_default()});
    let body = json!({"collection": document.collection(), "id": document.key(), "principal": principal, "new": new});
    let verdicts: Value = client.send_json(Method::POST, "/rules/test", &body).await?.json().await?;
    let mut table = PrintedTable::new(["action", "allowed", "decided_by"], output);
    for (action, verdict) in [("read", &verdicts["read"]), (write, &verdicts["write"])] {
        table.row([json!(action), verdict["allowed"].clone(), verdict["decided_by"].clone()]);
    }
    table.print()
}
