//! The commands `erase` and `collection drop`.

use std::process::ExitCode;

use clap::Args;
use peat_mesh::DocId;
use reqwest::{Body, Method};
use serde_json::Value;

use crate::client::{self, Client, ClientError, NodeOption, confirm, or_stopped, query};
use crate::documents::document;
use crate::env::Strings;
use crate::terminal::counted;

/// Most devices that a warning names.
const NAMED_DEVICES_COUNT_MAX: usize = 10;

/// The arguments of `erase`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct EraseArguments {
    #[command(flatten)]
    node: NodeOption,
    /// The documents, as collection/id. You can also erase deleted documents
    #[arg(value_parser = document, required = true)]
    documents: Vec<DocId>,
    /// Erase only the earlier versions, and keep the current content
    #[arg(long)]
    keep_current: bool,
    /// Wait until this many nodes have the erasure on disk
    #[arg(long, value_name = "COUNT")]
    acks: Option<u16>,
    #[command(flatten)]
    consent: ErasureConsent,
}

#[derive(Debug, Args)]
pub(crate) struct ErasureConsent {
    /// Don't ask for confirmation. Required without a terminal
    #[arg(long)]
    yes: bool,
    /// Erase even if `erase --keep-current` might keep an outdated version
    #[arg(long)]
    force: bool,
}

impl ErasureConsent {
    /// Succeeds if the user wants to erase `subject`.
    async fn ask(&self, subject: &str) -> Result<(), ClientError> {
        confirm(
            &format!("this erases {subject} on all nodes, drops offline edits, and cannot be undone"),
            self.yes,
        )
        .await
    }
}

/// Returns the parameter for `--force`.
pub(crate) fn force_parameter(force: bool) -> (&'static str, Option<String>) {
    ("force", force.then(|| true.to_string()))
}

/// Runs `erase` until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: EraseArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let EraseArguments { node, documents, keep_current, acks, consent } = arguments;
    let part = if keep_current { "the earlier versions of " } else { "" };
    let query = query([
        ("keep", keep_current.then(|| "current".to_owned())),
        ("acks", acks.map(|count| count.to_string())),
        force_parameter(consent.force),
    ]);
    let work = async |client: &Client| {
        if keep_current && let Some(doc) = documents.first() {
            warn_of_absent_hubs(client, doc.collection()).await?;
        }
        let names = Vec::from_iter(documents.iter().map(DocId::as_str)).join(", ");
        consent.ask(&format!("{part}{names}")).await?;
        let mut result = Ok(());
        for doc in &documents {
            match send(client, Method::POST, &format!("/documents/{doc}/erase{query}")).await {
                Ok(answer) => {
                    match answer["changed"] == true {
                        true => changed!("erased {part}{doc}"),
                        false => unchanged!("{doc} has nothing left to erase"),
                    }
                    tell_limits(doc.collection(), &answer);
                    tell_other_ids(doc, &answer, &documents);
                }
                Err(error @ ClientError::Refused { .. }) => {
                    error.tell();
                    result = Err(ClientError::Told);
                }
                Err(error) => return Err(error),
            }
        }
        result
    };
    client::run(node, strings, async |client| or_stopped(work(client), stop).await).await
}

/// Prints the other ids of a moved document, apart from those that this command erases.
fn tell_other_ids(doc: &DocId, answer: &Value, erased: &[DocId]) {
    let ids = answer["other_ids"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let mut others = Vec::from_iter(ids.map(|id| format!("{}/{id}", doc.collection())));
    others.retain(|other| erased.iter().all(|doc| doc.as_str() != other));
    if !others.is_empty() {
        say!("warning: {doc} was moved, so these documents have its content too: {}", others.join(" "));
    }
}

/// Prints the warning before the question, while the admin can still wait for these hubs.
async fn warn_of_absent_hubs(client: &Client, collection: &str) -> Result<(), ClientError> {
    let sync: Value =
        client.get(&format!("/collections/{collection}/sync")).await?.good().await?.json().await?;
    let absent =
        Vec::from_iter(sync["absent_hubs"].as_array().into_iter().flatten().filter_map(Value::as_str));
    if !absent.is_empty() {
        say!(
            "warning: these nodes are offline, and edits that only they have will be dropped: {}",
            absent.join(", ")
        );
    }
    Ok(())
}

/// Runs `collection drop`.
pub(crate) async fn drop_collection(
    client: &Client,
    name: &str,
    consent: &ErasureConsent,
) -> Result<(), ClientError> {
    let read = async |path: String| client.get(&path).await?.good().await?.json::<Value>().await;
    if let Some(reason) = read(format!("/collections/{name}/sync")).await?["reason"].as_str() {
        say!(
            "warning: {reason}; documents that it is missing are not erased until you run this command again"
        );
    }
    let count = read(format!("/documents/{name}?limit=1")).await?["count"].as_u64().unwrap_or_default();
    consent.ask(&format!("{} of {name} and all deleted ones", counted(count, "document"))).await?;
    let query = query([("confirm", Some(name.to_owned())), force_parameter(consent.force)]);
    let answer =
        send(client, Method::DELETE, &format!("/collections/{name}{query}")).await.map_err(|cause| {
            let remedy = "some documents may be erased; run the command again for the rest".to_owned();
            if cause.is_refusal() {
                cause
            } else {
                ClientError::Incomplete { cause: Box::new(cause), remedy }
            }
        })?;
    match answer["erased"].as_u64().unwrap_or_default() {
        0 => unchanged!("{name} has nothing left to erase"),
        count => {
            changed!("erased {} of {name}; its rule and other settings are kept", counted(count, "document"))
        }
    }
    tell_limits(name, &answer);
    Ok(())
}

/// Has no timeout, because the time grows with the histories.
async fn send(client: &Client, method: Method, path: &str) -> Result<Value, ClientError> {
    client.send(method, path, &[], Body::default()).await?.good().await?.json().await
}

/// Prints where the content stays for now, by the answer of the node.
fn tell_limits(collection: &str, answer: &Value) {
    if answer["history"] == "latest" {
        say!(
            "{collection} keeps no history, so this is only a delete with compaction. An edit on an offline \
             node, or a restore, can bring the content back. Other nodes keep the content in their files \
             for a day, or until you run `compact` on them"
        );
    }
    if let Some(devices) = answer["unreached"]["devices"].as_array() {
        let mut names =
            Vec::from_iter(devices.iter().filter_map(Value::as_str).take(NAMED_DEVICES_COUNT_MAX));
        names.extend((devices.len() > names.len()).then_some("…"));
        say!(
            "warning: the erasure does not reach {} that lost the permission to read this, and may still \
             have a copy: {}; {}",
            counted(devices.len() as u64, "device"),
            names.join(", "),
            answer["unreached"]["remedy"].as_str().unwrap_or_default()
        );
    }
}
