//! The access rule of a collection.

use peat_mesh_core::access::{Principal, Rule};
use peat_mesh_core::required::RequiredSetting;
use peat_mesh_core::write::{WriteOp, WriteRequest};
use serde_json::Value;

use super::Collection;
use crate::error::{ReadError, WriteError};

/// Whether a principal can read or write a document, and what decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Admins can do everything.
    Admin,
    /// The rights for the collection.
    Rights(bool),
    /// The rule of the collection.
    Rule(bool),
}

impl<T> Collection<T> {
    /// Sets conditions under which callers can read and write the documents of this collection, such as
    /// `{"read":"doc.driver == auth.name || 'dispatch' in auth.roles"}`. All nodes get the rule. Admins, and programs that use
    /// a [`Node`](crate::Node) without a principal, are not restricted. Returns whether the rule is new or has changed.
    ///
    /// # Errors
    /// When the rule is not valid, or cannot be written. [`WriteError::RuleTooNew`] if it has a macro such as `exists`, or
    /// `matches`, while a node before version 0.5 is known.
    pub async fn set_rule(&self, rule: &Value) -> Result<bool, WriteError> {
        self.check_rule(rule)?;
        self.set_rule_by_force(rule).await
    }

    /// Fails if [`set_rule`](Self::set_rule) would refuse a rule.
    #[doc(hidden)]
    pub fn check_rule(&self, rule: &Value) -> Result<(), WriteError> {
        self.node.check_admin()?;
        Rule::address(&self.name)?;
        let settings = self.node.shared().changes.current_settings();
        let present = settings.rules().get(&self.name).and_then(Option::as_ref);
        // Under such a rule, older nodes deny everything already.
        if !Rule::new(rule)?.needs_version_0_5() || present.is_some_and(Rule::needs_version_0_5) {
            return Ok(());
        }
        match self.node.nodes_before_0_5(&self.name) {
            nodes if nodes.is_empty() => Ok(()),
            nodes => Err(WriteError::RuleTooNew { collection: self.name.clone(), nodes }),
        }
    }

    /// Works like [`set_rule`](Self::set_rule), even if older nodes do not know a function of the rule. Until their upgrade, they
    /// deny everything in this collection to all but admins.
    ///
    /// # Errors
    /// When the rule is not valid, or cannot be written.
    pub async fn set_rule_by_force(&self, rule: &Value) -> Result<bool, WriteError> {
        self.node.check_admin()?;
        let doc = Rule::address(&self.name)?;
        let work = WriteOp::Put(Rule::new(rule)?.to_document());
        let committed = self.node.write(WriteRequest::of_client(doc, work)).await?;
        Ok(committed.seq.is_some())
    }

    /// Deletes the rule, so that rights alone decide. At a hub, that can be a rule which only leaves still have.
    ///
    /// # Errors
    /// When there is no rule, or the change cannot be written.
    pub async fn delete_rule(&self) -> Result<(), WriteError> {
        self.node.check_admin()?;
        let doc = Rule::address(&self.name)?;
        let setting = RequiredSetting::Rule(self.name.clone());
        if self.node.has_lost(&setting) {
            return self.node.delete_lost(&setting).await;
        }
        self.node.write(WriteRequest::of_client(doc, WriteOp::Delete)).await?;
        Ok(())
    }

    /// Tests what a principal could do with a document: read it as it is, and write `new`. If `new` is `None`, the write is a
    /// delete.
    ///
    /// # Errors
    /// When the caller is no admin, or the store cannot be read.
    pub fn test_access(
        &self,
        principal: &Principal,
        id: &str,
        new: Option<Value>,
    ) -> Result<(Verdict, Verdict), ReadError> {
        let doc = self.address(id)?;
        self.node.check_admin()?;
        let stored = self.node.shared().store()?.document(&doc)?;
        let document = stored.map(|stored| serde_json::from_str(&stored.json).unwrap_or_default());
        if principal.rights().is_admin {
            return Ok((Verdict::Admin, Verdict::Admin));
        }
        let settings = self.node.shared().changes.current_settings();
        let read = match settings.readable(principal, &self.name, self.node.now_ms()) {
            Ok(None) => Verdict::Rights(true),
            Ok(Some(filter)) => Verdict::Rule(filter.matches(id, document.as_ref().unwrap_or(&Value::Null))),
            Err(_) => Verdict::Rights(false),
        };
        let write = match settings.writable(principal, &self.name, self.node.now_ms()) {
            Ok(Some(guard)) if guard.has_condition() => Verdict::Rule(guard.allows(id, document, new)),
            Ok(Some(guard)) if document.as_ref().is_some_and(|stored| !guard.shows(id, stored)) => {
                Verdict::Rule(false)
            }
            Ok(_) => Verdict::Rights(true),
            Err(_) => Verdict::Rights(false),
        };
        Ok((read, write))
    }

    /// Returns the rule; `None` if there is none. A rule that this version does not understand is `null`, and denies everything.
    ///
    /// # Errors
    /// When the caller is no admin.
    pub fn rule(&self) -> Result<Option<Value>, ReadError> {
        Ok(self.node.rules()?.remove(&self.name))
    }
}
