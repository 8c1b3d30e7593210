//! Counts the allocations of a node for one request over HTTP, from the socket to the disk and back.
//!
//! The counter belongs to the process, so this program has only one test.

#![cfg(feature = "http")]
#![allow(clippy::unwrap_used)]

use std::alloc::System;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use peat_mesh::{HttpAccess, HttpServer, Node};
use peat_mesh_testing::{Http, PATIENCE};
use serde_json::json;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static COUNTED: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Enough for several checkpoints, and for several new snapshots of each busy document.
const REQUESTS_COUNT: usize = 1_000;
const BUSY_COUNT: usize = 20;

fn put(collection: &str, id: usize, number: usize) -> String {
    let body = json!({
        "name": "Frankfurt am Main Airport", "kind": "large_airport", "lat": 50.033333, "lon": 8.570556, "elevation": 364,
        "country": "DE", "region": "DE-HE", "city": "Frankfurt", "open": true, "n": number,
    });
    let (path, body) = (format!("/api/v1/documents/{collection}/k{id}"), body.to_string());
    let headers =
        format!("host: localhost\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    format!("PUT {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}")
}

fn get(collection: &str, id: usize) -> String {
    format!("GET /api/v1/documents/{collection}/k{id} HTTP/1.1\r\nhost: localhost\r\n\r\n")
}

/// Returns the mean number of allocations and reallocations. The client makes none while it counts.
fn allocations(client: &mut TcpStream, status: &[u8], request: impl Fn(usize) -> String) -> usize {
    let requests: Vec<String> = (0..REQUESTS_COUNT).map(request).collect();
    let (mut response, region) = ([0; 4096], Region::new(COUNTED));
    for request in &requests {
        client.write_all(request.as_bytes()).unwrap();
        let mut end = 0;
        while !response[..end].ends_with(b"}") {
            let count = client.read(&mut response[end..]).unwrap();
            assert!(count > 0, "the node has closed the connection");
            end += count;
        }
        assert!(response["HTTP/1.1 ".len()..].starts_with(status), "{}", response[..end].escape_ascii());
    }
    let change = region.change();
    (change.allocations + change.reallocations) / REQUESTS_COUNT
}

/// Returns the bytes that are allocated for the conflicts of a list item with this many fields. One client has edited all of them,
/// while another has removed the item and added it again.
fn conflicts_bytes(client: &mut Http, fields_count: usize) -> usize {
    let path = format!("/api/v1/documents/wide/k{fields_count}");
    let list = |value: u8| {
        let mut item = json!({"id": 1});
        for at in 0..fields_count {
            item[format!("f{at}")] = json!(value);
        }
        json!({"list": [item]})
    };
    let mut write =
        |query: &str, body| client.request("PUT", &format!("{path}{query}"), Some(&body)).unwrap().1;
    let first = write("", list(0));
    write("", json!({"list": []}));
    write(&format!("?based_on={}", first["version"].as_str().unwrap()), list(1));
    write("", json!({"list": [{"id": 1}]}));
    let region = Region::new(COUNTED);
    let (_, answer) = client.request("GET", &format!("{path}/conflicts"), None).unwrap();
    assert_eq!(answer["conflicts"].as_array().unwrap().len(), fields_count);
    region.change().bytes_allocated
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "extended: much data"]
async fn requests_stay_within_their_allocations() {
    let folder = tempfile::tempdir().unwrap();
    let secret = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=".parse().unwrap();
    let builder = Node::builder("alice", secret).data_dir(folder.path()).bind(Ipv4Addr::LOCALHOST.into());
    let node = builder.discovery([]).start_alone(true).start().await.unwrap();
    let server = HttpServer::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().access(HttpAccess::local()).serve(&node);
    // This thread is no worker of the runtime, so it can block.
    let latest = json!({"history": "latest"});
    let set =
        Http::connect(server.address()).unwrap().request("PUT", "/api/v1/collections/rows", Some(&latest));
    assert_eq!(set.unwrap().0, 201);
    let mut client = TcpStream::connect(server.address()).unwrap();
    client.set_read_timeout(Some(PATIENCE)).unwrap();

    let mut counted = Vec::new();
    // The limits of a create, an update and a read are about a tenth above the counts.
    for (collection, limits) in [("documents", [195, 197, 55]), ("rows", [150, 154, 64])] {
        let counts = [
            allocations(&mut client, b"201", |number| put(collection, number, 0)),
            allocations(&mut client, b"200", |number| put(collection, number % BUSY_COUNT, number + 1)),
            allocations(&mut client, b"200", |number| get(collection, number)),
        ];
        println!("{collection}: {counts:?} allocations for a create, an update and a read");
        counted.extend(counts.into_iter().zip(limits));
    }
    assert!(counted.iter().all(|(count, limit)| count <= limit), "counts and their limits: {counted:?}");

    let mut client = Http::connect(server.address()).unwrap();
    let [narrow, wide] = [80, 800].map(|fields_count| conflicts_bytes(&mut client, fields_count));
    println!("{narrow} and {wide} bytes for the conflicts of a narrow and a wide item");
    assert!(wide < 20 * narrow, "ten times the fields take {wide} instead of {narrow} bytes");
    node.shutdown().await;
}
