//! The access rule of a collection.

use peat_mesh_core::access::{Principal, Rule};
use peat_mesh_core::required::RequiredSetting;
use peat_mesh_core::write::{WriteOp, WriteRequest};
use serde_json::Value;

use super::Collection;
use crate::error::{ReadError, WriteError};

/// Whether a principal may read or write a document, and what decided that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Admins can do everything.
    Admin,
    /// The principal's permissions for the collection decided.
    Rights(bool),
    /// The collection's rule decided.
    Rule(bool),
}

impl<T> Collection<T> {
    /// Sets the conditions under which callers may read and write this collection's documents, and returns
    /// whether the rule is new or has changed.
    ///
    /// An example is `{"read":"doc.driver == auth.name || 'dispatch' in auth.roles"}`. The rule replicates to
    /// all nodes. It does not restrict admins, or programs that use a [`Node`](crate::Node) without a
    /// principal.
    ///
    /// # Errors
    /// Fails if the rule is not valid or cannot be written.
    pub async fn set_rule(&self, rule: &Value) -> Result<bool, WriteError> {
        self.node.check_admin()?;
        let doc = Rule::address(&self.name)?;
        let work = WriteOp::Put(Rule::new(rule)?.to_document());
        let committed = self.node.write(WriteRequest::of_client(doc, work)).await?;
        Ok(committed.seq.is_some())
    }

    /// Fails if [`set_rule`](Self::set_rule) would refuse a rule.
    #[doc(hidden)]
    pub fn check_rule(&self, rule: &Value) -> Result<(), WriteError> {
        self.node.check_admin()?;
        Rule::address(&self.name)?;
        Rule::new(rule)?;
        Ok(())
    }

    /// Deletes the rule, so that permissions alone decide. On a hub, you can also delete a rule that only its
    /// leaves still have.
    ///
    /// # Errors
    /// Fails if there is not a rule, or the change cannot be written.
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

    /// Tests whether a principal could read a document as it is now, and replace it with `new`. If `new` is
    /// `None`, it tests a delete instead.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store cannot be read.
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

    /// Returns the rule, or `None` if there is none. A rule that this version does not understand is `null`,
    /// and denies everything.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub fn rule(&self) -> Result<Option<Value>, ReadError> {
        Ok(self.node.rules()?.remove(&self.name))
    }
}
