//! The keys of the sites of a rig, and the handshakes between them.

use std::sync::Arc;

use crate::id::{ConnId, Distance, EndpointId, NodeName};
use crate::membership::{Capabilities, Keyring, MemberList, MemberRights, NodeKeys};
use crate::sync::io::Input;
use crate::wire::Hello;

/// The formation secret of all rigs.
const SECRET: [u8; 32] = [1; 32];

/// How two sites connect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RigLink {
    /// Today's protocol, within one site.
    #[default]
    Near,
    /// Today's protocol on a thin link, where frames cross in pieces.
    Far,
    /// Like `Near`, but the second site first restarts as a leaf with these rights. It stays a leaf in later links.
    Leaf(MemberRights),
    /// Like `Near`, but both of today's engines greet as this release did.
    Release(Release),
}

/// A released version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// Has no greeting, and agrees on no distance.
    V0_1,
    /// Greets without capabilities.
    V0_2,
    /// Has [`Capabilities::VERSION_0_3`].
    V0_3,
    /// Has [`Capabilities::VERSION_0_4`].
    V0_4,
}

/// A member of the rig's formation.
#[derive(Debug, Clone)]
pub struct RigMember {
    pub(super) hello: Hello,
    pub(super) keyring: Arc<Keyring>,
    pub(super) keys: NodeKeys,
}

impl RigMember {
    /// Returns the member with this name that has the formation secret.
    pub fn with_secret(name: &str) -> Self {
        Self::new(Hello { name: NodeName::new(name).unwrap(), incarnation: 1 }, Keyring::of_secret(&SECRET))
    }

    /// Returns a leaf with the name of this member.
    pub(super) fn invited(&self, rights: MemberRights) -> Self {
        let name = &self.hello.name;
        let key = blake3::hash(name.as_str().as_bytes());
        let invitation =
            Keyring::of_secret(&SECRET).invite(key.as_bytes(), name, rights.leaf(true), Vec::new());
        Self::new(self.hello.clone(), Keyring::parse(&invitation.unwrap().to_text()).unwrap())
    }

    fn new(hello: Hello, keyring: Keyring) -> Self {
        Self { keys: NodeKeys::new(&keyring, &hello.name), hello, keyring: Arc::new(keyring) }
    }

    /// Returns the key of the member.
    pub fn id(&self) -> EndpointId {
        self.keys.endpoint_id()
    }

    /// Returns the member list with which the member starts.
    pub fn first_list(&self) -> MemberList {
        MemberList::new(&self.keyring)
    }
}

impl RigLink {
    /// Returns what both ends name in their greetings; `None` if they send none.
    pub fn capabilities(&self) -> Option<Capabilities> {
        match self {
            Self::Near | Self::Far | Self::Leaf(_) => Some(Capabilities::ALL),
            Self::Release(Release::V0_1) => None,
            Self::Release(Release::V0_2) => Some(Capabilities::NONE),
            Self::Release(Release::V0_3) => Some(Capabilities::VERSION_0_3),
            Self::Release(Release::V0_4) => Some(Capabilities::VERSION_0_4),
        }
    }

    /// Returns the inputs that a node with `own_list` gets from the handshake with a peer.
    pub fn handshake(
        &self,
        conn: ConnId,
        own_list: &MemberList,
        (peer, peer_list): (&RigMember, &MemberList),
        dialed: bool,
    ) -> Vec<Input> {
        let admitted = self.capabilities().map(|capabilities| {
            let admission = peer.keys.greeting_with(peer_list, capabilities).admit(peer.id(), own_list);
            Input::Admitted { conn, admission: Box::new(admission.unwrap()) }
        });
        let distance = match self {
            Self::Release(Release::V0_1) => Distance::Unknown,
            Self::Far => Distance::Far,
            Self::Near | Self::Leaf(_) | Self::Release(_) => Distance::Near,
        };
        let hello = peer.hello.clone();
        let connected = Input::Connected { conn, peer: peer.id(), hello, dialed, address: None, distance };
        admitted.into_iter().chain([connected]).collect()
    }
}
