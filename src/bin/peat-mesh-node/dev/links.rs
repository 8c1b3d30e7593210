//! Prints how to log in: as links for the developer, or as a line of JSON for the program that has started the node.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use peat_mesh::FormationSecret;
use reqwest::Url;
use serde_json::json;

use super::logins::TestLogins;
use super::users;
use crate::token::link::login_link;
use crate::{client, parent};

pub(super) struct DevLinks {
    url: String,
    /// The page that the links of the users open.
    app: Option<Url>,
    /// Changes with the secret, so that an app can tell when its copy belongs to deleted data.
    id: String,
    /// The folder of the node, if a parent reads the output.
    child_folder: Option<PathBuf>,
}

impl DevLinks {
    pub(super) fn new(
        address: SocketAddr,
        app: Option<Url>,
        secret: &FormationSecret,
        child_folder: Option<&Path>,
    ) -> Self {
        let id =
            blake3::Hash::from(blake3::derive_key("peat-mesh development id", secret.to_text().as_bytes()));
        let id = format!("{:.16}", id.to_hex());
        Self { url: format!("http://{address}"), app, id, child_folder: child_folder.map(Path::to_owned) }
    }

    /// Returns the sites whose pages may use the API.
    pub(super) fn origins(&self) -> Vec<String> {
        Vec::from_iter(self.app.as_ref().map(|app| app.origin().ascii_serialization()))
    }

    /// Returns the further names of the node, for an app whose own server passes requests on.
    pub(super) fn hosts(&self) -> Vec<String> {
        Vec::from_iter(self.app.as_ref().and_then(Url::domain).map(str::to_owned))
    }

    pub(super) fn print(&self, logins: &TestLogins) {
        let console_page = format!("{}/console/", self.url);
        let console = login_link(&console_page, logins.admin());
        if let Some(folder) = &self.child_folder {
            let users = logins.users().map(|login| {
                json!({ "name": login.token.name(), "roles": login.token.roles(), "token": login.text })
            });
            return parent::report(&json!({
                "url": self.url,
                "token": logins.admin(),
                "console": console,
                "id": self.id,
                "folder": folder.display().to_string(),
                "users": Vec::from_iter(users),
            }));
        }
        let page = self.app.as_ref().map_or(console_page.as_str(), Url::as_str);
        let mut text = format!("\nThe development node is running at {}\n\n", self.url);
        for login in logins.users() {
            let roles = login.token.roles().join(", ").replace(char::is_control, " ");
            let roles = if roles.is_empty() { roles } else { format!(" ({roles})") };
            text +=
                &format!("Log in as {}{roles}:\n{}\n\n", login.token.name(), login_link(page, &login.text));
        }
        text += &format!("Open the console as an admin:\n{console}\n\n");
        if logins.users().next().is_none() {
            text += &format!(
                "Rules don't apply to admins. To try yours, add users to {} (see `peat-mesh-node help dev`).\n\n",
                users::FILE
            );
        }
        // A closed output is no reason to stop the node.
        let _ = client::print(text.as_bytes());
    }
}
