use std::collections::BTreeMap;
use std::fmt::Debug;

use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use super::*;
use crate::LiveEvent;
use crate::rig::{Rig, doc, within};

const NAN: f64 = f64::NAN;

/// Compares the debug output, because NaN equals nothing.
#[track_caller]
fn assert_round_trip<T: Debug + Serialize + DeserializeOwned>(value: &T) {
    let json = serde_json::to_string(value).unwrap();
    assert!(serde_json::from_str::<T>(&json).is_err(), "{json} tests nothing");
    assert_eq!(format!("{:?}", convert::<T>(&doc("c/a"), &json).unwrap()), format!("{value:?}"));
}

#[derive(Debug, Serialize, Deserialize)]
struct Reading {
    celsius: f64,
    percent: Option<f64>,
    remark: Option<String>,
}

fn reading(celsius: f64) -> Reading {
    Reading { celsius, percent: None, remark: None }
}

#[test]
fn null_is_nan_wherever_the_type_requires_a_float() {
    #[derive(Debug, Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
    enum Side {
        Left,
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Meters(f32);
    #[derive(Debug, Serialize, Deserialize)]
    enum Shape {
        Point,
        Circle(Meters),
        Line(f64, f64),
        Square { side: f64 },
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Survey {
        shapes: Vec<Shape>,
        by_number: BTreeMap<u32, Option<Reading>>,
        by_side: BTreeMap<Side, (f64, i128, ())>,
        untyped: Value,
        raw: Box<RawValue>,
    }
    let circle = Shape::Circle(Meters(f32::NAN));
    assert_round_trip(&Survey {
        shapes: vec![Shape::Point, circle, Shape::Line(0.1, NAN), Shape::Square { side: NAN }],
        by_number: BTreeMap::from([(7, Some(reading(NAN))), (10, None)]),
        by_side: BTreeMap::from([(Side::Left, (NAN, -3, ()))]),
        untyped: json!([null, 1.5]),
        raw: RawValue::from_string("[null]".to_owned()).unwrap(),
    });
}

#[test]
fn flattened_and_tagged_types_get_nan_only_for_their_floats() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Reading(Reading),
    }
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Text(String),
        Numbers(Vec<f64>),
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Flattened<T> {
        optional: Option<f64>,
        #[serde(flatten)]
        rest: T,
    }
    assert_round_trip(&[NAN, 2.5, NAN].map(|celsius| Tagged::Reading(reading(celsius))));
    assert_round_trip(&[Untagged::Text("none".to_owned()), Untagged::Numbers(vec![NAN, 1.5])]);
    assert_round_trip(&Flattened { optional: None, rest: reading(NAN) });
    let many = BTreeMap::from_iter((0..40).map(|number| (format!("sensor-{number}"), NAN)));
    assert_round_trip(&Flattened { optional: None, rest: many });
}

#[tokio::test]
async fn document_of_another_type_is_reported_and_need_not_hold_up_the_others() {
    let rig = Rig::new();
    let readings = rig.node().collection::<Reading>("c").unwrap();
    readings.put("a", &reading(NAN)).await.unwrap();
    readings.put_json("b", br#"{"celsius":"warm"}"#).await.unwrap();
    readings.put_json("c", br#"{"percent":null}"#).await.unwrap();
    assert!(matches!(readings.list().await, Err(ReadError::Type { doc, .. }) if doc.key() == "b"));

    let page = readings.list_json().await.unwrap();
    let results = Vec::from_iter(page.documents.iter().map(|found| found.typed::<Reading>()));
    assert!(matches!(&results[..], [Ok(first), Err(_), Err(_)] if first.celsius.is_nan()), "{results:?}");
}

#[tokio::test]
async fn streams_convert_their_documents_in_the_same_way() {
    let rig = Rig::new();
    let readings = rig.node().collection::<Reading>("c").unwrap();
    let mut changes = readings.changes().await.unwrap();
    readings.put("a", &reading(f64::INFINITY)).await.unwrap();
    within(changes.next()).await.unwrap();
    assert!(changes.document().await.unwrap().unwrap().typed::<Reading>().unwrap().celsius.is_nan());

    let mut live = readings.watch().await.unwrap();
    let Some(LiveEvent::Enter(found, _)) = within(live.next()).await.unwrap() else { panic!("no snapshot") };
    assert!(found.typed::<Reading>().unwrap().celsius.is_nan());
}
