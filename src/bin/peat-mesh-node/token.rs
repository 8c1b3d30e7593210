//! The command `token`: creates, lists and revokes tokens for the HTTP API.

mod link;
mod revoke;

use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use peat_mesh::{Rights, Token};
use reqwest::{Method, Url};
use serde::Deserialize;
use serde_json::json;

use crate::client::{self, Client, ClientError, NodeOption, or_stopped, print};
use crate::env::{Strings, optional_secret};

/// The arguments of `token`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct TokenArguments {
    #[command(flatten)]
    node: NodeOption,
    #[command(subcommand)]
    command: TokenCommand,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Print a new token, which all nodes accept at once
    Create(New),
    /// List the tokens that were created or used
    List,
    /// Revoke all tokens with a name for good, or block the person who logs in with it
    Revoke {
        /// Name of the token or login
        name: String,
    },
}

#[derive(Debug, Args)]
struct New {
    /// Name in logs and access rules
    #[arg(long)]
    name: String,
    /// Collections to read, separated by commas; * stands for any characters
    #[arg(long, value_name = "COLLECTIONS")]
    read: Option<String>,
    /// Collections to write to, separated by commas
    #[arg(long, value_name = "COLLECTIONS")]
    write: Option<String>,
    /// Allow everything, including changes of tokens and rules
    #[arg(long)]
    admin: bool,
    /// Role for access rules; can be repeated
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// Time until the token expires, such as 30d, 12h or 5m; without it, the token does not expire
    #[arg(long, value_name = "TIME", value_parser = Token::parse_lifetime)]
    expires: Option<Duration>,
    /// Print a link and its QR code, which log a phone in at this app or console
    #[arg(long, value_name = "URL", value_parser = link::parse_page)]
    link: Option<Url>,
}

impl New {
    fn token(&self) -> Result<Token, String> {
        let names =
            |right: &str, names: &Option<String>| names.as_ref().map(|names| format!("{right}={names}"));
        let admin = self.admin.then(|| "admin".to_owned());
        let words: Vec<_> =
            [names("read", &self.read), names("write", &self.write), admin].into_iter().flatten().collect();
        if words.is_empty() {
            return Err(
                "the token has no rights; add --read COLLECTIONS, --write COLLECTIONS or --admin".to_owned()
            );
        }
        let rights: Rights = words.join(" ").parse().map_err(|error| format!("{error}"))?;
        let token = Token::new(&self.name, rights).and_then(|token| token.with_roles(self.roles.clone()));
        let token = token.map_err(|error| error.to_string())?;
        Ok(match self.expires {
            Some(time) => token.expires_in(time),
            None => token,
        })
    }
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: TokenArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let TokenArguments { node, command } = arguments;
    match command {
        TokenCommand::Create(new) => {
            let token = match new.token() {
                Ok(token) => token,
                Err(error) => return client::misused(error),
            };
            // The secret is enough to create a token. A node that runs here lets the others know its description.
            let alone = match optional_secret(strings) {
                Ok(secret) => secret.map(|secret| secret.token_key().sign(&token)),
                Err(mistakes) => return client::misused(mistakes),
            };
            client::run(node, strings, async |client| {
                let (text, remark) =
                    match (or_stopped(create(client, &token, new.expires), stop).await, alone) {
                        (Err(error), Some(text)) if !error.is_refusal() => {
                            (text, "; signed without a node, so `token list` lacks it until its first use")
                        }
                        (created, _) => (created?, ""),
                    };
                changed!(
                    "created a token named {:?} with the rights {}{remark}",
                    token.name(),
                    token.rights()
                );
                let text = match &new.link {
                    Some(page) => link::with_code(page, &text),
                    None => text,
                };
                print(format!("{text}\n").as_bytes())
            })
            .await
        }
        TokenCommand::List => {
            client::run(node, strings, async |client| or_stopped(list(client), stop).await).await
        }
        TokenCommand::Revoke { name } => {
            client::run(node, strings, async |client| or_stopped(revoke::run(client, &name), stop).await)
                .await
        }
    }
}

async fn create(client: &Client, token: &Token, expires: Option<Duration>) -> Result<String, ClientError> {
    #[derive(Deserialize)]
    struct Created {
        token: String,
    }
    let body = json!({
        "name": token.name(),
        "rights": token.rights().to_string(),
        "roles": token.roles(),
        "expires_secs": expires.map(|time| time.as_secs()),
    });
    let created: Created = client.send_json(Method::POST, "/tokens", &body).await?.json().await?;
    Ok(created.token)
}

#[derive(Deserialize)]
struct TokenRow {
    name: String,
    rights: String,
    expires: Option<u64>,
    revoked: bool,
}

/// Returns the tokens that were created or used.
async fn all(client: &Client) -> Result<Vec<TokenRow>, ClientError> {
    #[derive(Deserialize)]
    struct TokenRows {
        tokens: Vec<TokenRow>,
    }
    let TokenRows { tokens } = client.get("/tokens").await?.good().await?.json().await?;
    Ok(tokens)
}

async fn list(client: &Client) -> Result<(), ClientError> {
    let tokens = all(client).await?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let mut text = String::new();
    for TokenRow { name, rights, expires, revoked } in tokens {
        let state = match expires {
            _ if revoked => "revoked".to_owned(),
            None => "does not expire".to_owned(),
            Some(at) if at <= now => "expired".to_owned(),
            Some(at) => format!("expires in {} h", (at - now).div_ceil(60 * 60)),
        };
        text.push_str(&format!("{name:<24} {rights:<40} {state}\n"));
    }
    print(text.as_bytes())
}
