//! The lines of a trace for the inputs of nodes.

use peat_mesh_core::latest::Row;
use peat_mesh_core::sync::io::{GroupInput, Input};
use peat_mesh_core::wire::Frame;
use peat_mesh_core::write::WriteOutcome;

pub(super) fn describe(input: &Input) -> String {
    match input {
        Input::Received { conn, frame: Frame::Scope(scope) } => format!("receives scope {scope:?} on {conn}"),
        Input::Received { conn, frame: Frame::Changes(changes) } => {
            let kind = if changes.repair { "repairs" } else { "changes" };
            format!(
                "receives {kind} {:?} on {conn}",
                Vec::from_iter(changes.documents.iter().map(|it| &it.0))
            )
        }
        Input::Received { conn, frame: Frame::Want(wants) } => {
            format!("is asked for {:?} on {conn}", Vec::from_iter(wants.iter().map(|it| (&it.doc, it.stage))))
        }
        Input::Received { conn, frame } => format!("receives {} on {conn}", frame.name()),
        Input::Sent { conn, bytes } => format!("has sent {bytes} on {conn}"),
        Input::Committed(outcomes) => {
            format!("has committed {}", Vec::from_iter(outcomes.iter().map(describe_outcome)).join("; "))
        }
        Input::ReadDone { conn, answer } => {
            format!("answers {:?} on {conn}", Vec::from_iter(answer.changes.iter().map(|(doc, _)| doc)))
        }
        Input::PartsDone { conn, .. } => format!("has worked on parts for {conn}"),
        Input::Connected { conn, hello, dialed, address, distance, .. } => {
            format!("admits {hello:?} on {conn}: {distance:?}, at {address:?}, dialed: {dialed}")
        }
        Input::Members(records) => format!("gets {} records", records.len()),
        Input::Group(GroupInput::Question { key, .. }) => format!("is asked by {key}"),
        other => format!("{other:?}"),
    }
}

fn describe_outcome(WriteOutcome { doc, result, .. }: &WriteOutcome) -> String {
    let written = match result {
        Ok(written) => written,
        Err(error) => return format!("{doc:?} in vain: {error}"),
    };
    let change = if written.seq.is_some() { format!("{:?}", written.action) } else { "unchanged".to_owned() };
    let row = Row::unpack(&written.new).map(|(row, _)| format!(" from {row:?}")).unwrap_or_default();
    format!("{doc:?} ({change}, version {}){row}", written.heads.version())
}
