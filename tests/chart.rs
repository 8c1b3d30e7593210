//! Runs the checks of the Helm chart in `tests/chart/check.py` if Helm is installed, and tests its alerts. Never uses the network.

#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::process::Command;

use peat_mesh_testing::skip;

const NO_HELM: &str = "Helm is not installed; scripts/chart-test.sh installs it below target/";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the Python that `scripts/chart-test.sh` has installed.
fn python_with_helm() -> Option<PathBuf> {
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from);
    let folder = root().join(target).join("chart-venv");
    // The script writes this file last, so it exists only if the installation is complete.
    folder.join("packages").exists().then(|| folder.join("bin/python"))
}

fn runs(program: &str, argument: &str) -> bool {
    Command::new(program).arg(argument).output().is_ok_and(|output| output.status.success())
}

fn check(python: &Path, arguments: &[&str]) {
    let mut command = Command::new(python);
    // For `ports.py` and `node_logs.py`.
    command.env("PYTHONPATH", root().join("clients/python/tests"));
    #[cfg(feature = "program")]
    command.env("NODE", env!("CARGO_BIN_EXE_peat-mesh-node"));
    let output = command.arg(root().join("tests/chart/check.py")).args(arguments).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    printed.lines().filter_map(|line| line.strip_prefix("skipped: ")).for_each(skip);
}

#[test]
#[ignore = "extended: needs Helm"]
fn chart_matches_the_golden_files_and_refuses_invalid_values() {
    if let Some(python) = python_with_helm() {
        check(&python, &["--short"]);
    } else if runs("helm", "version") && runs("python3", "--version") {
        check(Path::new("python3"), &["--helm", "helm"]);
    } else {
        skip(NO_HELM);
    }
}

#[test]
#[ignore = "extended: needs Helm"]
fn chart_renders_random_secrets_and_its_jobs_work_with_real_nodes() {
    match python_with_helm() {
        Some(python) => check(&python, &["--long"]),
        None => skip(NO_HELM),
    }
}

#[test]
#[ignore = "extended: needs promtool"]
fn silent_device_raises_an_alert_after_the_limit_of_its_group_or_else_that_of_the_chart() {
    if !runs("promtool", "--version") {
        return skip("promtool is missing");
    }
    let golden = std::fs::read_to_string(root().join("deploy/golden/web.yaml")).unwrap();
    let object = golden.split("\n---").find(|object| object.contains("kind: PrometheusRule")).unwrap();
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("rules.yaml"), object.split_once("\nspec:\n").unwrap().1).unwrap();
    std::fs::copy(root().join("tests/chart/device-alerts.yaml"), folder.path().join("test.yaml")).unwrap();
    let mut promtool = Command::new("promtool");
    let output = promtool.args(["test", "rules", "test.yaml"]).current_dir(&folder).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
