//! Metrics in the text formats of Prometheus and OpenMetrics.

use axum::http::{Request, StatusCode};
use peat_mesh_runtime::Token;

use super::rig::Rig;

#[tokio::test]
async fn metrics_cover_the_node_and_its_peers() {
    let rig = Rig::with_peer(false, false);
    rig.put("c/x", 1).await;
    let reply = rig.get("/metrics").await;
    assert_eq!(reply.status, StatusCode::OK);
    for line in [
        "peat_store_documents 1",
        r#"peat_node_ready_check{check="store"} 1"#,
        r#"peat_node_ready_check{check="sockets"} 0"#,
        r#"peat_peer_count{state="connected"} 1"#,
        r#"peat_peer_connected{peer="alpha/peat-mesh-1"} 1"#,
        r#"peat_peer_round_trip_seconds{peer="alpha/peat-mesh-1"} 0.000123"#,
        r#"peat_peer_loss_ratios{peer="alpha/peat-mesh-1"} 0.02"#,
        r#"peat_peer_silent{peer="alpha/peat-mesh-1"} 0"#,
        r#"peat_peer_violations_total{violation="frame"} 0"#,
        r#"peat_peer_violations_total{violation="not_answering"} 0"#,
        "peat_documents_quarantined 0",
        "peat_documents_ahead 0",
        r#"peat_formation_nodes{state="reachable"} 2"#,
        r#"peat_formation_nodes{state="unreachable"} 1"#,
    ] {
        assert!(reply.text.lines().any(|found| found == line), "{line} is missing in {}", reply.text);
    }
    let types: Vec<&str> = reply.text.lines().filter(|line| line.starts_with("# TYPE")).collect();
    let once: std::collections::BTreeSet<_> = types.iter().collect();
    assert_eq!(types.len(), once.len(), "{types:?}");
}

#[tokio::test]
async fn metrics_have_the_classic_format_unless_openmetrics_is_preferred() {
    let rig = Rig::new();
    let classic = rig.get("/metrics").await;
    assert_eq!(classic.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
    assert!(classic.text.contains("# TYPE peat_store_changes_total counter\n"), "{}", classic.text);
    let names = |text: &str| -> Vec<String> {
        let samples = text.lines().filter(|line| !line.starts_with('#'));
        samples.map(|line| line.split(['{', ' ']).next().unwrap().to_owned()).collect()
    };
    for (accept, is_open_metrics) in [
        ("*/*", false),
        ("text/plain", false),
        ("application/json", false),
        ("application/openmetrics-text;q=0", false),
        ("application/openmetrics-text; q=0.5, text/plain", false),
        ("Application/OpenMetrics-Text", true),
        ("application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1", true),
    ] {
        let reply = rig.send(Request::get("/metrics").header("accept", accept), "").await;
        let content_type = reply.header("content-type");
        assert_eq!(content_type.starts_with("application/openmetrics-text;"), is_open_metrics, "{accept}");
        assert_eq!(reply.text.ends_with("\n# EOF\n"), is_open_metrics, "{accept}");
        assert!(reply.headers.get_all("vary").iter().any(|name| name == "accept"), "{reply:?}");
        assert_eq!(names(&reply.text), names(&classic.text));
    }
}

#[tokio::test]
async fn metrics_include_every_name_in_the_chart() {
    let alerts = include_str!("../../../../deploy/helm/peat-mesh/templates/prometheusrule.yaml");
    let dashboard = include_str!("../../../../deploy/helm/peat-mesh/templates/dashboard.yaml");
    let rig = Rig::with_peer(false, false);
    let mut text = rig.get("/metrics").await.text;
    // A node in memory has neither inodes nor a forecast.
    let mut space = rig.node().space().await.unwrap();
    space.resources[0].resource = peat_mesh_runtime::SpaceResource::Inodes;
    space.resources[0].full_in = Some(std::time::Duration::from_secs(60));
    let mut registry = prometheus_client::registry::Registry::with_prefix("peat");
    crate::routes::space::register(&space, true, &mut registry);
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let words = [alerts, dashboard].into_iter().flat_map(|file| file.split(|letter| !is_part(letter)));
    let mut count = 0;
    for name in words.filter(|word| word.starts_with("peat_")) {
        assert!(text.lines().any(|line| line.starts_with(name)), "{name} is missing in {text}");
        count += 1;
    }
    assert!(count >= 10, "only {count} metrics were found in the templates");
}

#[tokio::test]
async fn server_on_a_limited_handle_has_its_metrics_without_the_space() {
    let mut rig = Rig::new();
    let reader = Token::new("anna", "read=c".parse().unwrap()).unwrap().principal();
    rig.app.node = rig.node().on_behalf_of(reader.into());
    rig.put("secret/x", 1).await;
    let reply = rig.get("/metrics").await;
    assert_eq!(reply.status, StatusCode::OK);
    assert!(!reply.text.contains("peat_collection_"), "{}", reply.text);
}
