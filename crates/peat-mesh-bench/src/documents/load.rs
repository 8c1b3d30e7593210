//! Small writes of other clients, while a node works on something large.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval};

use crate::http::Client;
use crate::nodes::{Failed, Node};
use crate::samples::Samples;

const CLIENTS_COUNT: usize = 4;
/// Interval between two writes of a client.
const EVERY: Duration = Duration::from_millis(20);
/// Documents of each client, which it writes in turn.
const DOCUMENTS_COUNT: u32 = 50;

/// Clients that write small documents at a constant rate, until they are stopped.
#[derive(Debug)]
pub(super) struct SmallWrites {
    stop: watch::Sender<bool>,
    clients: Vec<JoinHandle<Vec<Duration>>>,
}

impl SmallWrites {
    pub(super) fn start(node: &Node) -> Self {
        let (stop, stopping) = watch::channel(false);
        let address = node.http;
        let clients =
            (0..CLIENTS_COUNT).map(|client| tokio::spawn(write(address, client, stopping.clone()))).collect();
        Self { stop, clients }
    }

    /// Stops the clients. Returns the time of each write, from the moment when it was due. Writes without a response count
    /// with the time until now.
    pub(super) async fn stop(self) -> Result<Samples, Failed> {
        self.stop.send_replace(true);
        let mut times = Vec::new();
        for client in self.clients {
            times.extend(client.await?);
        }
        Ok(times.into_iter().collect())
    }
}

async fn write(address: SocketAddr, client: usize, mut stopping: watch::Receiver<bool>) -> Vec<Duration> {
    let mut times = Vec::new();
    let mut due = Instant::now();
    let writes = async {
        let mut connection = Client::connect(address).await?;
        let mut pace = interval(EVERY);
        // After a slow write, the next ones are late. So a pause of the node counts for every client that would have come.
        pace.set_missed_tick_behavior(MissedTickBehavior::Burst);
        for number in 0_u32.. {
            due = pace.tick().await.into_std();
            // Each node has its own documents. Merging conflicts would count as work on the large ones.
            let path =
                format!("/api/v1/documents/small/{}-c{client}-{}", address.port(), number % DOCUMENTS_COUNT);
            connection.put(&path, &format!("{{\"number\":{number}}}")).await?;
            times.push(due.elapsed());
            due += EVERY;
        }
        Ok::<(), Failed>(())
    };
    // An error ends the client. Its next writes count as unanswered.
    let is_stopped = tokio::select! {
        _ = writes => false,
        _ = stopping.wait_for(|is_stopped| *is_stopped) => true,
    };
    if !is_stopped {
        // An error means that the other side has been dropped, which also stops this client.
        let _ = stopping.wait_for(|is_stopped| *is_stopped).await;
    }
    let now = Instant::now();
    while due < now {
        times.push(now - due);
        due += EVERY;
    }
    times
}
