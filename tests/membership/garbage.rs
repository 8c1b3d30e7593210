//! Data on the ports of a node that is neither QUIC nor HTTP.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream, UdpSocket};

use peat_mesh_testing::PATIENCE;
use rustls::quic::{Keys, Version};

use crate::raw::Honest;

/// Returns pseudorandom bytes, the same in every run.
fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..length).map(|_| next()).collect()
}

#[test]
fn udp_garbage_on_the_quic_port_harms_nothing() {
    let mut honest = Honest::start();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let to = honest.victim.quic();
    for seed in 0..3_000_u64 {
        let mut datagram = noise(seed, 1 + (seed as usize * 37) % 1400);
        match seed % 3 {
            // A long header of QUIC version 1, an initial packet.
            0 if datagram.len() > 8 => datagram[..5].copy_from_slice(&[0xc3, 0, 0, 0, 1]),
            // A short header.
            1 => datagram[0] = 0x40 | (datagram[0] & 0x3f),
            _ => {}
        }
        socket.send_to(&datagram, to).unwrap();
    }
    socket.send_to(&[], to).unwrap();
    honest.check_they_go_on();
    honest.check_clean_end();
}

/// Returns a client's Initial packet with one frame, protected as in RFC 9001, section 5. Any sender can derive its keys.
fn initial_packet(first_byte: u8, number: u8, frame: &[u8]) -> Vec<u8> {
    const CONNECTION_ID: [u8; 8] = *b"stranger";
    let suite = rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256.tls13().unwrap();
    let keys =
        Keys::initial(Version::V1, suite, suite.quic.unwrap(), &CONNECTION_ID, rustls::Side::Client).local;
    let mut payload = frame.to_vec();
    payload.resize(1_200, 0);
    let length = 0x4000 | (1 + payload.len() + keys.packet.tag_len()) as u16;
    // The version, the ids of both ends, and an empty token.
    let mut header =
        [&[first_byte, 0, 0, 0, 1, 8][..], &CONNECTION_ID, &[0, 0], &length.to_be_bytes(), &[number]]
            .concat();
    let tag = keys.packet.encrypt_in_place(number.into(), &header, &mut payload).unwrap();
    let [first, .., last] = &mut header[..] else { unreachable!() };
    keys.header.encrypt_in_place(&payload[3..19], first, std::slice::from_mut(last)).unwrap();
    [&header, &payload, tag.as_ref()].concat()
}

#[test]
fn invalid_packet_after_a_close_in_one_datagram_harms_nothing() {
    let mut honest = Honest::start();
    let close = initial_packet(0xc0, 0, &[0x1c, 0, 0, 0]);
    let with_reserved_bits = initial_packet(0xcc, 1, &[0x01]);
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.send_to(&[close, with_reserved_bits].concat(), honest.victim.quic()).unwrap();
    honest.check_they_go_on();
    honest.check_clean_end();
}

#[test]
fn tcp_garbage_on_the_broker_port_harms_nothing() {
    let mut honest = Honest::start();
    let long_header = [b"GET / HTTP/1.1\r\nx: ".to_vec(), vec![b'a'; 200_000], b"\r\n\r\n".to_vec()].concat();
    let truncated =
        b"PUT /api/v1/documents/evil/x HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
                 content-length: 100\r\n\r\n{\"a\":"
            .to_vec();
    let twice = b"PUT /api/v1/documents/evil/y HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\ncontent-length: 3\r\n\r\n{}"
        .to_vec();
    let mut all = vec![long_header, truncated, twice, vec![0; 1 << 20], b"\x16\x03\x01\x02\x00\x01".to_vec()];
    all.extend((0..50).map(|seed| noise(seed, 5_000)));
    for garbage in all {
        let mut stream = TcpStream::connect(honest.victim.broker()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        // The node may close the connection at any time, but it must close it in the end.
        let _ = stream.write_all(&garbage);
        let _ = stream.shutdown(Shutdown::Write);
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer);
        assert!(
            answer.is_empty() || answer.starts_with(b"HTTP/1.1 4"),
            "{}",
            String::from_utf8_lossy(&answer)
        );
    }
    honest.check_they_go_on();
    honest.check_clean_end();
}
