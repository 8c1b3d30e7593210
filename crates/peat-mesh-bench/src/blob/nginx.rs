//! Runs nginx and curl for comparison: they copy a file over HTTP on loopback.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use peat_mesh::tasks::spawn_blocking;
use serde_json::json;
use tokio::net::TcpStream;

use crate::nodes::Failed;
use crate::ports;
use crate::process::{Guard, Process, answer, orders};

/// Command line argument that starts the child process.
pub(crate) const ARGUMENT: &str = "nginx";
const FOLDER: &str = "BENCH_FOLDER";

/// Timeout until nginx listens.
const START_MAX: Duration = Duration::from_secs(10);
const CONFIG: &str = "nginx.conf";

/// A running nginx, which serves one folder.
#[derive(Debug)]
pub(super) struct Nginx {
    address: SocketAddr,
    process: Process,
}

/// Runs nginx until the input ends, which also happens if the bench is killed.
pub(crate) async fn child() -> Result<(), Failed> {
    let folder = PathBuf::from(std::env::var(FOLDER)?);
    let mut command = Command::new("nginx");
    command.arg("-e").arg(folder.join("error.log")).arg("-p").arg(&folder).arg("-c").arg(folder.join(CONFIG));
    let _nginx = Guard(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?);
    answer(&json!({}))?;
    let mut orders = orders();
    while orders.recv().await.is_some() {}
    Ok(())
}

/// Returns whether a program is installed.
fn is_installed(program: &str, option: &str) -> bool {
    let tried = Command::new(program).arg(option).stdout(Stdio::null()).stderr(Stdio::null()).status();
    tried.is_ok_and(|status| status.success())
}

impl Nginx {
    /// Starts nginx with its files in `folder`. Returns `None` if nginx or curl is not installed.
    pub(super) async fn start(folder: &Path, served: &Path) -> Result<Option<Self>, Failed> {
        if !is_installed("nginx", "-v") || !is_installed("curl", "--version") {
            return Ok(None);
        }
        std::fs::create_dir_all(folder)?;
        let (address, _lock) = ports::reserve()?;
        let (own, served) = (folder.display(), served.display());
        let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|what| format!("{what}_temp_path {own}/{what};\n"))
            .concat();
        let config = format!(
            "daemon off;\nmaster_process off;\npid {own}/pid;\nerror_log {own}/error.log;\nevents {{}}\n\
             http {{\naccess_log off;\nsendfile on;\n{temporary}\
             server {{ listen {address}; root {served}; }}\n}}\n"
        );
        std::fs::write(folder.join(CONFIG), config)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(ARGUMENT).env(FOLDER, folder);
        let (process, _) = Process::start("nginx".to_owned(), &mut command).await?;
        let deadline = Instant::now() + START_MAX;
        while TcpStream::connect(address).await.is_err() {
            if Instant::now() > deadline {
                let log = std::fs::read_to_string(folder.join("error.log")).unwrap_or_default();
                return Err(format!("nginx does not listen on {address}: {}", log.trim()).into());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(Some(Self { address, process }))
    }

    pub(super) async fn stop(self) -> Result<(), Failed> {
        self.process.stop().await
    }

    /// Copies a file from the served folder with curl. Returns the seconds.
    pub(super) async fn fetch(&self, name: &str, to: &Path) -> Result<f64, Failed> {
        let mut command = Command::new("curl");
        command.args(["-sS", "--fail", "--noproxy", "*", "-o"]).arg(to);
        command.arg(format!("http://{}/{name}", self.address));
        let begun = Instant::now();
        let done = spawn_blocking(move || command.status()).await??;
        let seconds = begun.elapsed().as_secs_f64();
        std::fs::remove_file(to)?;
        if done.success() { Ok(seconds) } else { Err(format!("curl failed: {done}").into()) }
    }
}
