//! The tokens of the test users and of the admin. They never expire, and are stored so that their links survive a restart.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use peat_mesh::{Denial, Node, Rights, Token, WriteError};

use super::DevError;
use super::folder::{DevFolder, at};
use super::users::{self, ADMIN, FILE};
use super::watched::WatchedFile;

const TOKENS_FILE: &str = "test-tokens.json";

/// A token, and its text for a link.
#[derive(Clone, PartialEq)]
pub(super) struct TestLogin {
    pub(super) token: Token,
    pub(super) text: String,
}

pub(super) struct TestLogins {
    file: PathBuf,
    by_name: BTreeMap<String, TestLogin>,
}

impl TestLogins {
    /// Reads the tokens of the last run, and creates the admin's if it is missing.
    pub(super) async fn load(node: &Node, folder: &DevFolder) -> Result<Self, DevError> {
        let file = folder.data().join(TOKENS_FILE);
        let texts =
            std::fs::read(&file).ok().and_then(|json| serde_json::from_slice::<Vec<String>>(&json).ok());
        let logins = texts.into_iter().flatten().filter_map(|text| {
            let token = node.authenticate(&text).ok()?;
            Some((token.name().to_owned(), TestLogin { token, text }))
        });
        let mut logins = Self { file, by_name: logins.collect() };
        logins.issue(node, &Token::new(ADMIN, Rights::admin())?).await?;
        Ok(logins)
    }

    pub(super) fn admin(&self) -> &str {
        self.by_name.get(ADMIN).map_or("", |login| &login.text)
    }

    pub(super) fn users(&self) -> impl Iterator<Item = &TestLogin> {
        self.by_name.values().filter(|login| login.token.name() != ADMIN)
    }

    /// Makes the users those of the file, and prints its mistakes. Returns whether a link has changed.
    pub(super) async fn update(&mut self, node: &Node, file: &WatchedFile) -> bool {
        let before = self.by_name.clone();
        match file.parse(users::parse).await {
            Ok(wanted) => {
                if let Err(cause) = self.replace_users(node, &wanted).await {
                    note!("{FILE}: cannot apply all of it: {cause}; save it again to retry");
                }
            }
            Err(mistakes) => {
                file.print(&mistakes);
                note!("{FILE}: not applied, so the users stay as they were");
            }
        }
        self.by_name != before
    }

    async fn replace_users(&mut self, node: &Node, wanted: &[Token]) -> Result<(), DevError> {
        let names = Vec::from_iter(self.users().map(|login| login.token.name().to_owned()));
        for name in names.iter().filter(|name| wanted.iter().all(|token| token.name() != *name)) {
            node.revoke_earlier_tokens(name).await?;
            self.by_name.remove(name);
            self.save()?;
            note!("{FILE}: removed {name}, whose link no longer works");
        }
        for token in wanted {
            self.issue(node, token).await?;
        }
        Ok(())
    }

    /// Signs a token, unless its name has an equal one that still works.
    async fn issue(&mut self, node: &Node, wanted: &Token) -> Result<(), DevError> {
        let name = wanted.name();
        if let Some(TestLogin { token, .. }) = self.by_name.get(name) {
            let access = node.on_behalf_of(Arc::new(token.principal())).check_admin();
            if matches!(access, Ok(()) | Err(Denial::Admin)) {
                if (token.rights(), token.roles()) == (wanted.rights(), wanted.roles()) {
                    return Ok(());
                }
                // Otherwise, an open tab would keep the old roles, and the developer would test the wrong thing.
                node.revoke_earlier_tokens(name).await?;
                note!("{FILE}: {name} has changed and is logged out; open the new link");
            }
        }
        match node.create_token(wanted).await {
            Ok(text) => {
                self.by_name.insert(name.to_owned(), TestLogin { token: node.authenticate(&text)?, text });
            }
            Err(WriteError::Denied(Denial::Blocked { .. })) => {
                note!(
                    "the name {name} was blocked permanently, so its link works again only after a start with --fresh"
                );
            }
            Err(error) => return Err(error.into()),
        }
        self.save()
    }

    fn save(&self) -> Result<(), DevError> {
        let json = serde_json::to_vec(&Vec::from_iter(self.by_name.values().map(|login| &login.text)))?;
        Ok(crate::write_private(&self.file, &json).map_err(at(&self.file))?)
    }
}
