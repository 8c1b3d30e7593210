//! A node in a pod, which finds the other pods of its StatefulSet. `docs/reference/kubernetes.md` lists what the pod needs.
//!
//!     cargo build --release --example kubernetes

use std::env;
use std::path::Path;

use peat_mesh::{Discovery, KubernetesOptions, Node};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut terminate = signal(SignalKind::terminate())?;

    // Kubernetes gives each pod the address of the API server. In a URL, IPv6 needs brackets.
    let host = env::var("KUBERNETES_SERVICE_HOST")?;
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let api = format!("https://{host}:{}", env::var("KUBERNETES_SERVICE_PORT")?);
    let account = Path::new("/var/run/secrets/kubernetes.io/serviceaccount");
    let mut options = KubernetesOptions::with_account(api, account);
    options.label_selector = "app=dispatch".to_owned();

    let pod = env::var("HOSTNAME")?;
    let node = Node::builder(&pod, env::var("PEAT_FORMATION_SECRET")?.parse()?)
        .data_dir("/data")
        .port(11204)
        .discovery([Discovery::Kubernetes(options)])
        .start()
        .await?;

    node.collection("pods")?.put(&pod, &json!({ "device_id": node.device_id() })).await?;
    tokio::select! {
        cause = node.failed() => return Err(cause.into()),
        _ = terminate.recv() => node.shutdown().await,
    }
    Ok(())
}
