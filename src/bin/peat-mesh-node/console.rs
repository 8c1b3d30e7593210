//! The command `console`: prints a link that logs a browser in to the console of a running node.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use peat_mesh::{Rights, Token};

use crate::client::{self, NodeOption, or_stopped, print};
use crate::env::Strings;
use crate::token::link::login_link;

/// The arguments of `console`.
#[derive(Debug, Args)]
#[command(after_help = client::AFTER_HELP)]
pub(crate) struct ConsoleArguments {
    #[command(flatten)]
    node: NodeOption,
    /// Your name in logs and in the history of documents. If the command logs in with a token instead of the
    /// secret, the link contains that token, with its own name, permissions and expiry
    #[arg(long, default_value = "console")]
    name: String,
    /// Time until the login expires, such as 30d, 12h or 5m
    #[arg(long, value_name = "TIME", default_value = "12h", value_parser = Token::parse_lifetime)]
    expires: Duration,
}

/// Runs the command until it ends or `stop` completes. Prints errors to standard error.
pub(crate) async fn run(
    arguments: ConsoleArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let ConsoleArguments { node, name, expires } = arguments;
    let admin = match Token::new(&name, Rights::admin()) {
        Ok(token) => token.expires_in(expires),
        Err(error) => return client::misused(error),
    };
    client::run(node, strings, async |client| {
        let token = or_stopped(client.token_for_browser(admin), stop).await?;
        let page = format!("{}/console/", client.address());
        let link = token.map_or_else(|| page.clone(), |token| login_link(&page, &token));
        print(format!("{link}\n").as_bytes())
    })
    .await
}
