//! The retention of a collection, as `collection`, `apply` and `restore` set and show it.

use clap::Args;
use peat_mesh::check_age;
use reqwest::Method;
use reqwest::header::HeaderName;
use serde_json::{Value, json};

use crate::client::{Client, ClientError, query};
use crate::erase::force_parameter;

/// The members of a retention in the HTTP API.
pub(crate) const AGES: [&str; 2] = ["delete_after", "purge_after"];
/// The time that turns an age or a `ttl` off.
pub(crate) const NEVER: &str = "never";

#[derive(Debug, Args)]
pub(super) struct RetentionOptions {
    /// In a collection with history, delete documents this long after their last change, such as 365d, or
    /// never [default: unchanged]
    #[arg(long, value_name = "TIME", value_parser = age, conflicts_with = "ttl")]
    delete_after: Option<String>,
    /// In a collection with history, remove a document's history this long after the document was deleted,
    /// such as 30d, or never [default: unchanged]
    #[arg(long, value_name = "TIME", value_parser = age, conflicts_with = "ttl")]
    purge_after: Option<String>,
    /// Only passed on, because a node of 0.7 can still ask for it
    #[arg(long, hide = true)]
    force: bool,
}

fn age(text: &str) -> Result<String, String> {
    if text == NEVER { Ok(text.to_owned()) } else { check_age("the age", text) }
}

impl RetentionOptions {
    /// Returns whether the options need a collection with history.
    pub(super) fn has_age(&self) -> bool {
        self.delete_after.iter().chain(&self.purge_after).any(|age| age != NEVER)
    }

    /// Changes the ages that the options name.
    pub(super) async fn set(&self, client: &Client, name: &str) -> Result<(), ClientError> {
        if self.delete_after.is_none() && self.purge_after.is_none() {
            return Ok(());
        }
        let old: Value = client.get(&format!("/retention/{name}")).await?.good().await?.json().await?;
        let mut body = json!({});
        for (member, wanted) in AGES.into_iter().zip([&self.delete_after, &self.purge_after]) {
            body[member] = json!(wanted.as_deref().or(old[member].as_str()).filter(|age| *age != NEVER));
        }
        let path = format!("/retention/{name}{}", query([force_parameter(self.force)]));
        let response = client.send_json(Method::PUT, &path, &body).await?;
        // With the same ages, a new secret can still change the setting.
        let is_unchanged = response.header(HeaderName::from_static("peat-changed")) == Some("false");
        let new: Value = response.json().await?;
        match [&old, &new].map(describe) {
            [_, new] if is_unchanged => unchanged!("{name} has {new} already"),
            [old, new] => changed!("{name} has {new} (before: {old})"),
        }
        Ok(())
    }
}

/// Adds the ages to the settings of a collection. Returns `false` if it has none, or the node does not tell this caller.
pub(super) async fn add_ages(client: &Client, settings: &mut Value) -> Result<bool, ClientError> {
    // Only admins get `aside`. Asking for others would log a refusal.
    let Some(name) = settings["name"].as_str().filter(|_| !settings["aside"].is_null()) else {
        return Ok(false);
    };
    let found = client.find(&format!("/retention/{name}")).await?.unwrap_or_default();
    AGES.into_iter().for_each(|member| settings[member] = found[member].clone());
    Ok(AGES.iter().any(|member| found[member].is_string()))
}

/// Converts the stored document of a retention to the body that sets it.
pub(crate) fn from_document(document: &Value) -> Value {
    let age = |member: &'static str| {
        let text = format!("{}ms", document[format!("{member}_ms")].as_u64()?);
        Some((member, check_age(member, &text).unwrap_or(text)))
    };
    AGES.into_iter().filter_map(age).collect()
}

pub(crate) fn describe(retention: &Value) -> String {
    let ages = AGES.iter().filter_map(|member| Some(format!("{member} {}", retention[member].as_str()?)));
    ages.reduce(|one, other| format!("{one} and {other}")).unwrap_or_else(|| "no retention".to_owned())
}
