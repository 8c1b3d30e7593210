//! The keys of the sites of a rig, and the handshakes between them.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use crate::id::{ConnId, Distance, EndpointId, NodeName};
use crate::membership::{Admission, Keyring, MemberList, MemberRights, NodeKeys};
use crate::sync::io::Input;
use crate::wire::Hello;

/// The formation secret of all rigs.
const SECRET: [u8; 32] = [1; 32];

/// How two sites connect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RigLink {
    /// Within one site.
    #[default]
    Near,
    /// On a thin link, where frames cross in pieces.
    Far,
    /// Like `Near`, but the second site first restarts as a leaf with these rights. It stays a leaf in later links.
    Leaf(MemberRights),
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
    /// Returns the input that a node with `own_list` gets from the handshake with a peer.
    pub fn handshake(
        &self,
        conn: ConnId,
        own_list: &MemberList,
        (peer, peer_list): (&RigMember, &MemberList),
        dialed: bool,
    ) -> Input {
        let admission = Box::new(peer.keys.greeting(peer_list).admit(peer.id(), own_list).unwrap());
        let distance = if *self == Self::Far { Distance::Far } else { Distance::Near };
        let hello = peer.hello.clone();
        Input::Connected { conn, peer: peer.id(), hello, dialed, address: None, distance, admission }
    }
}

/// Returns the admission of a peer that has the secret and an empty member list. It fits any id, because only the handshake compares
/// the id with the record.
pub fn admission() -> Box<Admission> {
    static ADMISSION: LazyLock<Admission> = LazyLock::new(|| {
        let member = RigMember::with_secret("peer");
        let list = member.first_list();
        member.keys.greeting(&list).admit(member.id(), &list).unwrap()
    });
    Box::new(ADMISSION.clone())
}

/// Returns the result of a handshake with a near peer that has this [`admission`].
pub fn connected(
    conn: ConnId,
    peer: EndpointId,
    hello: Hello,
    dialed: bool,
    address: Option<SocketAddr>,
) -> Input {
    Input::Connected { conn, peer, hello, dialed, address, distance: Distance::Near, admission: admission() }
}

/// Returns an engine without a store that has the secret, for tests that play its peers with [`connected`].
#[cfg(test)]
pub(crate) fn lone_engine(
    me: EndpointId,
    fingerprints: crate::index::fingerprints::Fingerprints,
    seed: u64,
) -> crate::sync::Engine {
    let mut engine = crate::sync::Engine::new(me, fingerprints, seed);
    engine.set_members(Arc::new(MemberList::new(&Arc::new(Keyring::of_secret(&SECRET)))), MemberRights::ALL);
    engine
}
