//! Tells whether a leaf in a group finds its way back to the hubs after a secret has ended.

use super::{GroupRule, MemberList};
use crate::id::EndpointId;
use crate::membership::succession::reached;
use crate::membership::{HubAddress, SecretId, Succession};

/// Why a leaf in a group does not return, or may not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReturnObstacle {
    /// The hubs once had two secrets in the other order, so the leaf can take the new one for retired.
    #[error(
        "the hubs once had these secrets in the other order, so the device may have banned the new one; \
         replace the new secret with a third secret, and keep `previous:`"
    )]
    BannedSecret,
    /// The leaf has had its chance, and a hub that has lost its data does not know the cause.
    #[error(
        "it is connected, and has not taken the new secret; if this continues, replace the new secret with a third one"
    )]
    NotTaken,
    /// A relay admits no device of a secret that has ended.
    #[error(
        "its only known way to the hubs is a relay, which needs the new secret; wait until it is renewed"
    )]
    OnlyRelay,
    /// The leaf has no way to the hubs of its group.
    #[error("no address of its group has worked for it; wait until it is renewed")]
    NoWay,
}

impl MemberList {
    /// Returns what can keep a leaf away once the hubs have only the secrets that are newer than `ending`. `has_relays`: the hubs use one.
    #[must_use]
    pub fn return_obstacle(
        &self,
        key: EndpointId,
        ending: SecretId,
        is_connected: bool,
        has_relays: bool,
    ) -> Option<ReturnObstacle> {
        let (_, group) = self.group_of(key)?;
        let newer = Vec::from_iter(
            self.keyring.trusted().iter().map(|keys| keys.id()).take_while(|id| *id != ending),
        );
        let held = self.holding(key).and_then(|holding| holding.confirmed).map(|it| it.secret);
        let is_renewed = held.is_some_and(|id| newer.contains(&id));
        if is_renewed && is_connected {
            return None;
        }
        if self.follows(GroupRule::BannedSecret) {
            // The holding of a leaf that is off can be from before the ban.
            if held.into_iter().chain([ending]).any(|own| self.can_have_banned(own, &newer)) {
                return Some(ReturnObstacle::BannedSecret);
            } else if is_connected {
                return Some(ReturnObstacle::NotTaken);
            }
        }
        match self.last_trial(key) {
            _ if is_renewed => None,
            _ if has_relays && self.trial(key).is_none() => Some(ReturnObstacle::OnlyRelay),
            Some(trial) if trial.is_direct() => None,
            Some(trial) if trial.is_relayed => Some(ReturnObstacle::OnlyRelay),
            Some(_) => Some(ReturnObstacle::NoWay),
            None => group.hubs.iter().any(HubAddress::is_relay).then_some(ReturnObstacle::OnlyRelay),
        }
    }

    /// Returns whether each way of successions from the secret of a leaf to a newer one passes a secret that the leaf can have banned.
    /// A leaf bans the secrets that its own one succeeds.
    fn can_have_banned(&self, own: SecretId, newer: &[SecretId]) -> bool {
        let steps = Vec::from_iter(self.successions().map(Succession::ids));
        let forwards = || steps.iter().map(|(old, new)| (old, new));
        let banned = reached(&[own], || steps.iter().map(|(old, new)| (new, old)));
        let is_newer = |later: Vec<SecretId>| newer.iter().any(|id| *id == own || later.contains(id));
        is_newer(reached(&[own], forwards))
            && !is_newer(reached(&[own], || forwards().filter(|(_, new)| !banned.contains(new))))
    }
}
