//! What the nodes of one test share: the folder for their logs, and the ports that are reserved for them.
//!
//! Logs are written to their final place as they arrive, and are deleted when the test has passed. That way, they survive if
//! the test is killed. The test harness gives each test a thread of its own, so a test has passed if that thread ends without
//! a panic. A test that returns `Err` looks the same, which is why tests with nodes must fail by panicking.

use std::cell::RefCell;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Once, OnceLock};
use std::{env, panic, thread};

use crate::ports::lock_port;

/// File names may have 255 bytes, and a suffix follows.
const NAME_BYTES_MAX: usize = 200;

thread_local! {
    static CURRENT: RefCell<Option<TestRun>> = const { RefCell::new(None) };
}

/// A handle to the run of one test. The run ends when its thread has ended and the last handle is dropped.
#[derive(Clone)]
pub struct TestRun(Arc<Shared>);

struct Shared {
    name: String,
    folder: OnceLock<PathBuf>,
    has_failed: AtomicBool,
    port_locks: Mutex<Vec<TcpListener>>,
}

impl TestRun {
    /// Returns the run of the test on this thread.
    pub fn current() -> Self {
        let name =
            || thread::current().name().map(str::to_owned).or_else(|| env::var("NEXTEST_TEST_NAME").ok());
        let begin = || Self::begin(name().unwrap_or_else(|| "thread".to_owned()));
        CURRENT.with_borrow_mut(|current| current.get_or_insert_with(begin).clone())
    }

    /// Runs `test` as a run of its own. This is for tests that share a thread, like the scenarios of the lab.
    pub fn named(name: &str, test: impl FnOnce()) {
        let outer = CURRENT.replace(Some(Self::begin(name.to_owned())));
        test();
        CURRENT.set(outer);
    }

    fn begin(name: String) -> Self {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let report = panic::take_hook();
            panic::set_hook(Box::new(move |info| {
                report(info);
                if let Ok(Some(run)) = CURRENT.try_with(|current| current.try_borrow().ok()?.clone()) {
                    run.fail();
                }
            }));
        });
        let (folder, has_failed, port_locks) = Default::default();
        Self(Arc::new(Shared { name, folder, has_failed, port_locks }))
    }

    fn fail(&self) {
        if let Some(folder) = self.0.folder.get()
            && !self.0.has_failed.swap(true, Ordering::SeqCst)
        {
            eprintln!("the logs of this test's nodes are in {}", folder.display());
        }
    }

    /// Returns the folder for the logs, which the first call creates.
    pub fn folder(&self) -> &Path {
        self.0.folder.get_or_init(|| {
            let root = logs_root();
            fs::create_dir_all(&root).unwrap();
            let prefix = format!("{}-", file_name(&self.0.name));
            let folder = tempfile::Builder::new().prefix(&prefix).tempdir_in(root).unwrap().keep();
            // A test that is killed prints nothing more. cargo-nextest hides this line if the test passes.
            if env::var_os("NEXTEST").is_some() {
                eprintln!("until this test passes, its nodes log to {}", folder.display());
            }
            folder
        })
    }

    /// Opens the log of a node for appending, so that the file has the output of all its runs.
    pub fn log(&self, node: &str) -> File {
        let path = self.folder().join(format!("{}.log", file_name(node)));
        File::options().create(true).append(true).open(path).unwrap()
    }

    /// Reserves a port until the run ends. Locks that last as long as the process would exhaust its open files, because
    /// `cargo test` runs all tests in one process.
    pub(crate) fn reserve_port(&self) -> u16 {
        let (port, lock) = lock_port();
        self.0.port_locks.lock().unwrap().push(lock);
        port
    }
}

impl Drop for TestRun {
    fn drop(&mut self) {
        // The hook misses panics on other threads, and those that `resume_unwind` passes on.
        if thread::panicking() {
            self.fail();
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(folder) = self.folder.get().filter(|_| !self.has_failed.load(Ordering::SeqCst)) {
            let _ = fs::remove_dir_all(folder);
        }
    }
}

/// Relative paths start at the root of the repository, because Cargo runs each test in the folder of its package.
fn logs_root() -> PathBuf {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let in_target = || variable("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()).join("test-logs");
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    repository.join(variable("TEST_LOGS").unwrap_or_else(in_target))
}

fn file_name(name: &str) -> String {
    let safe = |letter: char| if letter.is_ascii_alphanumeric() || letter == '_' { letter } else { '-' };
    name.replace("::", "-").chars().map(safe).take(NAME_BYTES_MAX).collect()
}
