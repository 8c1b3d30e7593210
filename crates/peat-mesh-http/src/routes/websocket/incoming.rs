//! Joins the [pieces](super::pieces) of a message. A large message counts as a [request body](crate::clients::bodies).

use tokio_tungstenite::tungstenite::Utf8Bytes;

use crate::clients::bodies::{ArrivingBody, Bodies, BodyMemory};

/// Largest message that does not count, in bytes. The number of sockets limits the sum.
pub(super) const SMALL_MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// What stays of a message that has no memory, in bytes.
const START_BYTES_MAX: usize = 1024;
/// Memory for the messages of all clients that have not logged in, in bytes.
const EARLY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The name under which these clients count.
const EARLY_CLIENT: &str = "without a login";

/// A complete message of a client.
pub(super) enum ClientText {
    Whole(Utf8Bytes, Option<BodyMemory>),
    /// Other bodies had the memory, so only the start is left.
    Dropped(Vec<u8>),
}

enum TextSoFar {
    Small(Vec<u8>),
    Large(ArrivingBody),
    Dropped(Vec<u8>),
}

/// The message that a client is sending.
pub(super) struct IncomingText {
    bodies: Bodies,
    /// `None` before the login.
    pub(super) client: Option<String>,
    text: TextSoFar,
}

impl IncomingText {
    pub(super) fn new(bodies: Bodies) -> Self {
        Self { bodies, client: None, text: TextSoFar::Small(Vec::new()) }
    }

    pub(super) fn add(&mut self, piece: &[u8]) {
        match &mut self.text {
            TextSoFar::Small(text) => {
                text.extend_from_slice(piece);
                if text.len() > SMALL_MESSAGE_BYTES_MAX {
                    let mut body = self.bodies.begin(self.client.as_deref().unwrap_or(EARLY_CLIENT));
                    self.text = match body.add(text) {
                        Ok(()) => TextSoFar::Large(body),
                        Err(_) => dropped(text),
                    };
                }
            }
            TextSoFar::Large(body) => {
                let is_beyond = self.client.is_none() && self.bodies.bytes_of(EARLY_CLIENT) > EARLY_BYTES_MAX;
                if is_beyond || body.add(piece).is_err() {
                    self.text = dropped(body.text());
                }
            }
            TextSoFar::Dropped(_) => {}
        }
    }

    /// Waits until another client has got the memory of the message, and frees it. Cancel safe.
    pub(super) async fn yield_memory(&mut self) {
        let TextSoFar::Large(body) = &mut self.text else { return std::future::pending().await };
        body.lost().await;
        self.text = dropped(body.text());
    }

    /// Returns the message, and begins the next one; `None` if it is not UTF-8.
    pub(super) fn finish(&mut self) -> Option<ClientText> {
        Some(match std::mem::replace(&mut self.text, TextSoFar::Small(Vec::new())) {
            TextSoFar::Small(text) => ClientText::Whole(text.try_into().ok()?, None),
            TextSoFar::Large(body) => {
                let (text, memory) = body.finish();
                ClientText::Whole(text.try_into().ok()?, Some(memory))
            }
            TextSoFar::Dropped(start) => ClientText::Dropped(start),
        })
    }
}

fn dropped(text: &[u8]) -> TextSoFar {
    TextSoFar::Dropped(text[..text.len().min(START_BYTES_MAX)].to_vec())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::clients::bodies::BODIES_BYTES_MAX;

    fn arriving(bodies: &Bodies, client: Option<&str>, bytes: usize) -> IncomingText {
        let mut incoming = IncomingText::new(bodies.clone());
        incoming.client = client.map(str::to_owned);
        vec![b' '; bytes].chunks(16 * 1024).for_each(|piece| incoming.add(piece));
        incoming
    }

    #[test]
    fn unfinished_message_loses_its_memory_to_another_client() {
        let bodies = Bodies::default();
        let mut stalled = arriving(&bodies, Some("greedy"), BODIES_BYTES_MAX);
        assert!(stalled.yield_memory().now_or_never().is_none());
        let other = arriving(&bodies, Some("other"), 100_000).finish();
        assert!(matches!(other, Some(ClientText::Whole(_, Some(_)))));
        assert!(stalled.yield_memory().now_or_never().is_some());
        assert!(
            matches!(stalled.finish(), Some(ClientText::Dropped(start)) if start.len() == START_BYTES_MAX)
        );
        assert_eq!(bodies.used_bytes(), 100_000);
    }

    #[test]
    fn clients_without_a_login_share_a_part_of_the_memory() {
        let bodies = Bodies::default();
        let texts = [(); 3].map(|()| arriving(&bodies, None, EARLY_BYTES_MAX / 2).finish());
        assert_eq!(
            texts.each_ref().map(|text| matches!(text, Some(ClientText::Whole(..)))),
            [true, true, false]
        );
    }
}
