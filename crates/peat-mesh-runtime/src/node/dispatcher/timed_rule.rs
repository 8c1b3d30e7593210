//! A read rule with `now()`, which a live query must apply anew at each moment.

use std::sync::Arc;

use peat_mesh_core::access::{AccessSettings, Principal};
use peat_mesh_core::query::{Filter, Selection};

use crate::node::Node;

/// The rule of one live query, if its result depends on the time for this caller.
#[derive(Debug)]
pub(crate) struct TimedRule {
    settings: Arc<AccessSettings>,
    caller: Arc<Principal>,
    /// What the caller has asked for. `now()` in this filter stays the time at which the query began.
    wanted: Selection,
    /// The rule with an unknown value in the place of `now()`.
    pub(crate) at_any_time: Filter,
}

impl TimedRule {
    /// Returns `None` if the time does not matter.
    pub(crate) fn find(node: &Node, collection: &str, wanted: Option<&Filter>) -> Option<Self> {
        let caller = node.principal.clone().filter(|caller| !caller.rights().is_admin)?;
        let settings = node.shared().changes.current_settings();
        let at_any_time = settings.visible_at_any_time(&caller, collection).filter(Filter::reads_time)?;
        let wanted = Selection { collection: collection.to_owned(), filter: wanted.cloned() };
        Some(Self { settings, caller, wanted, at_any_time })
    }

    /// Returns the rule at a time, and the documents that are both wanted and readable then.
    pub(crate) fn at(&self, now_ms: i64) -> (Filter, Selection) {
        let Selection { collection, filter } = self.wanted.clone();
        let rule = match self.settings.readable(&self.caller, &collection, now_ms) {
            Ok(rule) => rule.unwrap_or_else(Filter::everything),
            Err(_) => Filter::nothing(),
        };
        let filter = Some(filter.into_iter().fold(rule.clone(), Filter::and));
        (rule, Selection { collection, filter })
    }

    /// Returns whether two rules of one collection show the same documents at all times.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let collection = &self.wanted.collection;
        if self.at_any_time.is_unknown() {
            return self.settings.rules().get(collection) == other.settings.rules().get(collection);
        }
        self.at_any_time == other.at_any_time
    }
}
