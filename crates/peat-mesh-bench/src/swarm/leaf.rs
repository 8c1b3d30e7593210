//! The task of one swarm leaf: joins its [`Device`] and its [`Link`], and reports its progress.
//!
//! The leaf closes its endpoint while it sleeps, so that 10,000 leaves fit the limit of open files. The hub then sees a new port in
//! each sync, as it does behind a NAT.

use std::sync::Arc;
use std::time::{Duration, Instant};

use peat_mesh::internals::transport::{Locality, TransportSettings};
use peat_mesh::{FormationSecret, Identity};
use peat_mesh_core::NodeName;
use peat_mesh_core::membership::{KeptMembership, Keyring, MemberList};
use peat_mesh_core::sync::io::{Distance, Input};
use peat_mesh_core::wire::Hello;
use tokio::sync::watch;

use super::LEAF_SITE;
use super::device::Device;
use super::hub::{HUB_NAME, HUB_QUIC};
use super::link::Link;
use crate::nodes::Failed;

/// What a leaf has done so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// The number of its last order. It also has all earlier ones.
    pub(super) order: u64,
    /// The number of the last position that it had written when it last fell asleep. The hub must have that one.
    pub(super) handed_in: u64,
    /// How often it has fallen asleep.
    pub(super) syncs_count: u64,
    /// How many connections it has had.
    pub(super) connections_count: u64,
    pub(super) is_asleep: bool,
}

pub(super) struct Leaf {
    device: Device,
    hub: NodeName,
    kept: KeptMembership,
    settings: TransportSettings,
    /// `None` while the leaf sleeps.
    link: Option<Box<Link>>,
    links_count: u32,
    /// The number of the last position that it has written.
    written: u64,
    progress: Progress,
}

impl Leaf {
    pub(super) fn new(name: &str, invitation: &str, interval: Option<Duration>) -> Result<Self, Failed> {
        let hello = Hello { name: NodeName::new(name)?, incarnation: Hello::incarnation(rand::random()) };
        let keyring = Arc::new(Keyring::parse(invitation)?);
        let kept = KeptMembership::at_start(None, &keyring, &hello.name, &rand::random())
            .ok_or("the invitation is not that of a leaf")?;
        let (mut device, hub) = (Device::open(&hello, &keyring, &kept, interval)?, NodeName::new(HUB_NAME)?);
        let peer = keyring.endpoint_of(&hub);
        device.push(Input::Located { peer, distance: Distance::Far });
        device.push(Input::Discovered { peer, name: Some(hub.clone()), addresses: vec![HUB_QUIC] });
        let settings = TransportSettings {
            identity: Identity::new(FormationSecret::parse(invitation)?, hello.name),
            members: watch::channel(Arc::new(MemberList::new(&keyring))).1,
            incarnation: hello.incarnation,
            bind: Vec::new(),
            port: 0,
            relays: Vec::new(),
            relay_proxy: None,
            external: Vec::new(),
            protocols: Vec::new(),
            locality: Locality { site: Some(LEAF_SITE.to_owned()), ..Locality::default() },
            sleep: Default::default(),
            meter: Default::default(),
        };
        let progress = Progress::default();
        Ok(Self { device, hub, kept, settings, link: None, links_count: 0, written: 0, progress })
    }

    /// Runs until the sender of `positions` is dropped. The leaf writes each position whose number it gets there.
    pub(super) async fn run(
        &mut self,
        mut positions: watch::Receiver<u64>,
        progress: watch::Sender<Progress>,
    ) -> Result<(), Failed> {
        loop {
            self.settle().await?;
            let wanted = *positions.borrow_and_update();
            if wanted > self.written && self.device.write_position(wanted)? {
                self.written = wanted;
                continue;
            }
            self.note_progress()?;
            progress.send_replace(self.progress);
            if let Some(link) = self.link.take_if(|link| self.progress.is_asleep && !link.has_questions()) {
                Box::pin(link.close()).await;
            }
            let wakeup = self.device.next_wakeup();
            tokio::select! {
                Some(news) = async { Some(self.link.as_mut()?.next().await) } => {
                    let (input, renewed) = news?;
                    self.device.push(input);
                    if let Some(renewed) = renewed {
                        self.kept = *renewed;
                    }
                }
                () = tokio::time::sleep_until(wakeup.unwrap_or_else(Instant::now).into()), if wakeup.is_some() => self.device.tick()?,
                changed = positions.changed() => if changed.is_err() { return Ok(()) },
            }
        }
    }

    /// Lets the device process its inputs, and carries out what needs the network.
    async fn settle(&mut self) -> Result<(), Failed> {
        for effect in self.device.settle()? {
            let link = match &mut self.link {
                Some(link) => link,
                None => {
                    let link = Box::pin(Link::open(self.settings.clone(), self.links_count)).await?;
                    self.links_count += 1;
                    self.link.insert(Box::new(link))
                }
            };
            link.carry_out(effect, &self.hub, &self.kept)?;
        }
        Ok(())
    }

    fn note_progress(&mut self) -> Result<(), Failed> {
        let (engine, progress) = (&self.device.engine, &mut self.progress);
        let is_asleep = engine.sleep().is_some_and(|sleep| sleep.is_asleep);
        if is_asleep && !progress.is_asleep {
            progress.syncs_count += 1;
            progress.handed_in = self.written;
        }
        progress.is_asleep = is_asleep;
        progress.connections_count = engine.connections_count();
        while self.device.has_order(progress.order + 1)? {
            progress.order += 1;
        }
        Ok(())
    }
}
