//! Metrics in the OpenMetrics text format.

use axum::http::StatusCode;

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
        r#"peat_formation_nodes{state="reachable"} 2"#,
        r#"peat_formation_nodes{state="unreachable"} 1"#,
    ] {
        assert!(reply.text.lines().any(|found| found == line), "{line} is missing in {}", reply.text);
    }
    let types: Vec<&str> = reply.text.lines().filter(|line| line.starts_with("# TYPE")).collect();
    let once: std::collections::BTreeSet<_> = types.iter().collect();
    assert_eq!(types.len(), once.len(), "{types:?}");
    assert!(reply.text.ends_with("\n# EOF\n"), "{}", reply.text);
}

#[tokio::test]
async fn metrics_include_every_name_in_the_chart() {
    let alerts = include_str!("../../../../deploy/helm/peat-mesh/templates/prometheusrule.yaml");
    let dashboard = include_str!("../../../../deploy/helm/peat-mesh/templates/dashboard.yaml");
    let text = Rig::with_peer(false, false).get("/metrics").await.text;
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let words = [alerts, dashboard].into_iter().flat_map(|file| file.split(|letter| !is_part(letter)));
    let mut count = 0;
    for name in words.filter(|word| word.starts_with("peat_")) {
        assert!(text.lines().any(|line| line.starts_with(name)), "{name} is missing in {text}");
        count += 1;
    }
    assert!(count >= 10, "only {count} metrics were found in the templates");
}
