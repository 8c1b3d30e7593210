//! `forget`: makes a node forget peers that are gone permanently.

use std::process::ExitCode;

use clap::Args;

use crate::client::{self, AFTER_HELP, NodeOption, or_stopped, percent_encoded};
use crate::env::Strings;

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ForgetArguments {
    /// Names or endpoint ids of the peers, as `status` lists them. A forgotten peer can connect again
    #[arg(required = true, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    peers: Vec<String>,
    #[command(flatten)]
    node: NodeOption,
}

pub(crate) async fn run(
    ForgetArguments { peers, node }: ForgetArguments,
    strings: &dyn Strings,
    stop: impl Future<Output = ()>,
) -> ExitCode {
    let path = |peer: &String| {
        (format!("/peers/{}", percent_encoded(peer)), format!("{peer} from the peers of this node"))
    };
    client::run(node, strings, async |client| or_stopped(client.delete(peers.iter().map(path)), stop).await)
        .await
}
