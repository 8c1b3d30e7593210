//! What older nodes make of a rule. They get each rule, and apply it to their own clients.

use std::collections::BTreeSet;

use super::Variables;
use super::expression::Purpose;
use super::parse::Parser;

/// The major and the minor number of a release.
pub type ReleaseNumber = [u32; 2];

pub(super) const VERSION_0_5: ReleaseNumber = [0, 5];
pub(super) const VERSION_0_6: ReleaseNumber = [0, 6];

/// What the text of a rule uses of the language, even in a part that its tree leaves out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LanguageUsage {
    /// The first release that can parse the text; `None` if all can. Older nodes deny everything under the rule.
    pub needed: Option<ReleaseNumber>,
    /// What nodes before [`LanguageUsage::CORRECTED`] do differently, each as the end of a sentence that begins with "they".
    pub differences: BTreeSet<&'static str>,
}

impl LanguageUsage {
    /// The first release that has none of the differences.
    pub const CORRECTED: ReleaseNumber = VERSION_0_6;

    pub(super) fn needs(&mut self, release: ReleaseNumber) {
        self.needed = self.needed.max(Some(release));
    }

    /// Adds a valid condition of a rule. `scope` is that of an anonymous caller, with which each release checks a rule.
    pub(crate) fn add(&mut self, text: &str, is_for_writes: bool, scope: Variables<'_>) {
        let purpose = if is_for_writes { Purpose::WriteRule } else { Purpose::ReadRule };
        let Ok(mut parser) = Parser::new(text, purpose, &scope) else { return };
        parser.joins_constants = false;
        if parser.whole().is_err() {
            self.needs(VERSION_0_6);
        }
        self.needed = self.needed.max(parser.usage.needed);
        self.differences.extend(parser.usage.differences);
    }
}
