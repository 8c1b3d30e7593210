//! The command `token`: creates, lists and revokes tokens for the HTTP API.

pub(crate) mod link;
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

/// For how long a link renews if the admin sets no time.
const LINK_RENEWS_FOR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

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
    /// Create and print a token, which all nodes accept immediately
    Create(New),
    /// List the tokens that have been created or used
    List,
    /// Permanently revoke all tokens with a name, or block the person who logs in with that name
    Revoke {
        /// Name of the token or login
        name: String,
        /// Revoke only the tokens and logins that exist now, so that the name can get new ones. The only
        /// possible value is `now`
        #[arg(long, value_name = "now", value_parser = ["now"], hide_possible_values = true)]
        before: Option<String>,
    },
}

#[derive(Debug, Args)]
struct New {
    /// The token's name, which appears in logs and which access rules can use
    #[arg(long)]
    name: String,
    /// Collections that the token may read, separated by commas, where * matches any text
    #[arg(long, value_name = "COLLECTIONS")]
    read: Option<String>,
    /// Collections that the token may write to, separated by commas
    #[arg(long, value_name = "COLLECTIONS")]
    write: Option<String>,
    /// Allow everything, including changes to tokens and rules
    #[arg(long)]
    admin: bool,
    /// A role that access rules can use. Can be repeated
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// Time until the token expires, such as 30d, 12h or 5m [default: 30d for a token that renews, otherwise
    /// never]
    #[arg(long, value_name = "TIME", value_parser = Token::parse_lifetime)]
    expires: Option<Duration>,
    /// Let the token renew while it is in use, for at most this long from now, such as 365d
    #[arg(long, value_name = "TIME", value_parser = Token::parse_lifetime)]
    renew_for: Option<Duration>,
    /// Print a link and a QR code that log a phone in to the app or console at this URL. Unless you pass
    /// --expires or --renew-for, the token renews for 365d
    #[arg(long, value_name = "URL", value_parser = link::parse_page)]
    link: Option<Url>,
}

impl New {
    /// Returns the limit of renewals. `--expires` alone is the end, also for a link.
    fn renewal_limit(&self) -> Option<Duration> {
        self.renew_for.or((self.link.is_some() && self.expires.is_none()).then_some(LINK_RENEWS_FOR))
    }

    fn token(&self) -> Result<Token, String> {
        let names =
            |right: &str, names: &Option<String>| names.as_ref().map(|names| format!("{right}={names}"));
        let admin = self.admin.then(|| "admin".to_owned());
        let words: Vec<_> =
            [names("read", &self.read), names("write", &self.write), admin].into_iter().flatten().collect();
        if words.is_empty() {
            return Err(
                "the token has no permissions; add --read COLLECTIONS, --write COLLECTIONS or --admin"
                    .to_owned(),
            );
        }
        let rights: Rights = words.join(" ").parse().map_err(|error| format!("{error}"))?;
        let token = Token::new(&self.name, rights).and_then(|token| token.with_roles(self.roles.clone()));
        let token = token.map_err(|error| error.to_string())?;
        let token = match self.expires {
            Some(time) => token.expires_in(time),
            None => token,
        };
        Ok(match self.renewal_limit() {
            Some(limit) => token.renews_for(limit),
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
                let (text, remark) = match (or_stopped(create(client, &token, &new), stop).await, alone) {
                    (Err(error), Some(text)) if !error.is_refusal() => {
                        (text, "; signed without a node, so `token list` shows it only after its first use")
                    }
                    (created, _) => (created?, ""),
                };
                changed!(
                    "created a token named {:?} with the permissions {}{remark}",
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
        TokenCommand::Revoke { name, before } => {
            let only_earlier = before.is_some();
            client::run(node, strings, async |client| {
                or_stopped(revoke::run(client, &name, only_earlier), stop).await
            })
            .await
        }
    }
}

async fn create(client: &Client, token: &Token, new: &New) -> Result<String, ClientError> {
    #[derive(Deserialize)]
    struct Created {
        token: String,
    }
    let mut body = json!({
        "name": token.name(),
        "rights": token.rights().to_string(),
        "roles": token.roles(),
        "expires_secs": new.expires.map(|time| time.as_secs()),
    });
    if let Some(limit) = new.renewal_limit() {
        body["renew_for_secs"] = limit.as_secs().into();
    }
    Ok(client.send_json(Method::POST, "/tokens", &body).await?.json::<Created>().await?.token)
}

#[derive(Deserialize)]
struct TokenRow {
    name: String,
    rights: String,
    expires: Option<u64>,
    renews: bool,
    revoked: bool,
    blocked: bool,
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
    for TokenRow { name, rights, expires, renews, revoked, .. } in tokens {
        let state = match expires {
            _ if revoked => "revoked".to_owned(),
            None => "does not expire".to_owned(),
            Some(at) if at <= now => "expired".to_owned(),
            Some(at) if renews => format!("renews while it is used, for {} h", (at - now).div_ceil(60 * 60)),
            Some(at) => format!("expires in {} h", (at - now).div_ceil(60 * 60)),
        };
        text.push_str(&format!("{name:<24} {rights:<40} {state}\n"));
    }
    print(text.as_bytes())
}
