//! Finds the operations that lead from the present content to the wanted one.

pub(crate) mod counterparts;
pub(crate) mod edit;
pub(crate) mod list;
pub(crate) mod moves;
pub(crate) mod numbers;
pub(crate) mod op_writer;
pub(crate) mod rebase;
pub(crate) mod reference;
mod text;
pub(crate) mod walk;
