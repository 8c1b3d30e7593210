//! Changes the taken collections, and does the steps of evictions, between two commits.

use peat_mesh_core::sync::io::Input;
use tracing::info;

use super::{WriterEvent, WriterThread};
use crate::node::take::TakeCommand;

impl WriterThread {
    pub(super) fn take(&mut self, command: TakeCommand) {
        self.progress.step();
        let event = match command {
            TakeCommand::Change { take, is_forced, reply } => {
                match self.document_writer.take(&*self.store, take, is_forced) {
                    Ok(order) => {
                        info!(collections = %order.take, is_forced, "Taking these collections");
                        self.changes.set_taken(order.take.clone());
                        self.changes.set_gaps(self.document_writer.gaps());
                        WriterEvent::Take(Box::new(Input::Take(order)), Some(reply))
                    }
                    Err(error) => {
                        // The client may have disconnected.
                        let _ = reply.send(Err(error));
                        return;
                    }
                }
            }
            TakeCommand::Step(step) => {
                let result = self.document_writer.evict(&*self.store, &step);
                let indexed = self.document_writer.take_indexed();
                if !indexed.is_empty() {
                    (self.on_indexed)(&indexed);
                }
                WriterEvent::Take(Box::new(Input::EvictDone(step, result)), None)
            }
        };
        // Fails only when the node is shutting down.
        let _ = self.outcomes.blocking_send(event);
    }
}
