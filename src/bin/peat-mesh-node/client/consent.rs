//! Asks the user before a change that is hard to undo.

use std::io::{self, IsTerminal as _};

use peat_mesh::tasks::spawn_blocking;

use super::ClientError;

/// Succeeds if the user wants `effect`, or has given `--yes`.
pub(crate) async fn confirm(effect: &str, yes: bool) -> Result<(), ClientError> {
    if yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        unchanged!("{effect}; add --yes to do it");
        return Err(ClientError::Told);
    }
    say!("{effect}. Type yes to do it:");
    let answer = spawn_blocking(|| io::stdin().lines().next()).await;
    if matches!(answer, Ok(Some(Ok(line))) if line.trim().eq_ignore_ascii_case("yes")) {
        return Ok(());
    }
    unchanged!("the answer was not yes");
    Err(ClientError::Told)
}
