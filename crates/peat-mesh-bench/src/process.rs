//! Child processes, which read orders from their input and write answers as JSON, one per line.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use peat_mesh::tasks::spawn_blocking;
use serde_json::Value;

use crate::nodes::Failed;

/// Timeout until a process has stopped.
const STOP_MAX: Duration = Duration::from_secs(60);

/// Kills a process on drop.
#[derive(Debug)]
pub(crate) struct Guard(pub(crate) Child);

impl Drop for Guard {
    fn drop(&mut self) {
        // This fails if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[derive(Debug)]
struct Pipes {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

/// A process that takes orders until it is stopped or dropped.
#[derive(Debug)]
pub(crate) struct Process {
    name: String,
    guard: Guard,
    /// `None` for a program that takes no orders.
    pipes: Option<Arc<Mutex<Pipes>>>,
}

impl Process {
    /// Starts a process. Also returns its first answer. `name` is for error texts.
    pub(crate) async fn start(name: String, command: &mut Command) -> Result<(Self, Value), Failed> {
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let input = process.stdin.take().ok_or("a process has no input")?;
        let output = BufReader::new(process.stdout.take().ok_or("a process has no output")?);
        // From here on, `Guard` kills the process if an error occurs.
        let guard = Guard(process);
        let pipes = Arc::new(Mutex::new(Pipes { input, output }));
        let said =
            on_thread(Arc::clone(&pipes), None).await.map_err(|problem| format!("{name}: {problem}"))?;
        Ok((Self { name, guard, pipes: Some(pipes) }, said))
    }

    /// Starts a program that takes no orders and stops on SIGTERM.
    pub(crate) fn start_without_orders(name: String, command: &mut Command) -> Result<Self, Failed> {
        Ok(Self { name, guard: Guard(command.stdin(Stdio::null()).spawn()?), pipes: None })
    }

    /// Sends an order to the process. Returns the answer.
    pub(crate) async fn order(&self, order: impl Into<String>) -> Result<Value, Failed> {
        let order = order.into();
        let pipes = self.pipes.as_ref().ok_or_else(|| format!("{} takes no orders", self.name))?;
        on_thread(Arc::clone(pipes), Some(order.clone()))
            .await
            .map_err(|problem| format!("{}, order {order:?}: {problem}", self.name).into())
    }

    pub(crate) fn id(&self) -> u32 {
        self.guard.0.id()
    }

    /// Closes the input of the process, or sends SIGTERM if it takes no orders. Waits until the process exits.
    pub(crate) async fn stop(self) -> Result<(), Failed> {
        let Self { name, mut guard, pipes } = self;
        if pipes.is_none() {
            Command::new("kill").arg(guard.0.id().to_string()).status()?;
        }
        // This closes the input.
        drop(pipes);
        let deadline = Instant::now() + STOP_MAX;
        while Instant::now() < deadline {
            if let Some(status) = guard.0.try_wait()? {
                return if status.success() {
                    Ok(())
                } else {
                    Err(format!("{name} failed: {status}").into())
                };
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Err(format!("{name} did not stop within {} s", STOP_MAX.as_secs()).into())
    }
}

/// Sends an order, if there is one, and reads the answer.
async fn on_thread(pipes: Arc<Mutex<Pipes>>, order: Option<String>) -> Result<Value, Failed> {
    let asked = spawn_blocking(move || {
        let mut pipes = pipes.lock().map_err(|_| "an earlier order has panicked")?;
        if let Some(order) = order {
            writeln!(pipes.input, "{order}")?;
        }
        let mut line = String::new();
        if pipes.output.read_line(&mut line)? == 0 {
            return Err("the process has exited; its output is above".into());
        }
        let answer: Value = serde_json::from_str(&line)?;
        match answer["error"].as_str() {
            Some(problem) => Err(Failed::from(problem)),
            None => Ok(answer),
        }
    });
    asked.await?
}

/// Returns the orders to this child process, until its input ends.
pub(crate) fn orders() -> tokio::sync::mpsc::Receiver<String> {
    let (orders, coming) = tokio::sync::mpsc::channel(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if orders.blocking_send(line).is_err() {
                break;
            }
        }
    });
    coming
}

/// Sends an answer from this child process.
pub(crate) fn answer(value: &Value) -> Result<(), Failed> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{value}")?;
    Ok(out.flush()?)
}
