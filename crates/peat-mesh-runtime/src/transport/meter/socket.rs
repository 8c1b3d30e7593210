//! A UDP socket for the QUIC library that counts its datagrams.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use noq::udp::{RecvMeta, Transmit};
use noq::{AsyncUdpSocket, EndpointConfig, Runtime as _, TokioRuntime, UdpSender};

use super::TrafficMeter;

#[derive(Debug)]
struct Counted<T>(T, TrafficMeter);

impl TrafficMeter {
    /// Returns a QUIC client on a free port of this address, whose traffic is counted.
    pub(in crate::transport) fn quic_client(&self, own: IpAddr) -> io::Result<noq::Endpoint> {
        let socket = TokioRuntime.wrap_udp_socket(UdpSocket::bind((own, 0))?)?;
        let socket = Box::new(Counted(socket, self.clone()));
        noq::Endpoint::new_with_abstract_socket(
            EndpointConfig::default(),
            None,
            socket,
            Arc::new(TokioRuntime),
        )
    }
}

impl AsyncUdpSocket for Counted<Box<dyn AsyncUdpSocket>> {
    fn create_sender(&self) -> Pin<Box<dyn UdpSender>> {
        Box::pin(Counted(self.0.create_sender(), self.1.clone()))
    }

    fn poll_recv(
        &mut self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        batches: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.0.poll_recv(cx, buffers, batches))?;
        for (batch, buffer) in batches.iter().zip(&*buffers).take(count) {
            for datagram in buffer[..batch.len].chunks(batch.stride.max(1)) {
                self.1.received(batch.addr, datagram.len());
            }
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn max_receive_segments(&self) -> NonZeroUsize {
        self.0.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.0.may_fragment()
    }
}

/// By default, a sender takes one datagram at a time.
impl UdpSender for Counted<Pin<Box<dyn UdpSender>>> {
    fn poll_send(
        mut self: Pin<&mut Self>,
        transmit: &Transmit<'_>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.0.as_mut().poll_send(transmit, cx))?;
        self.1.sent(transmit.destination, transmit.contents.len());
        Poll::Ready(Ok(()))
    }
}
