//! Tests the server-sent events that a handler makes from a subscription.

use super::instances::Instances;
use axum::Router;
use axum::body::{Body, BodyDataStream};
use axum::extract::State;
use axum::http::Request;
use axum::response::IntoResponse;
use axum::routing::get;
use devts_nodes::streams::{LastEventId, Retention, Streams, Subscription};
use futures_util::StreamExt;
use tower_service::Service;

async fn events(State(streams): State<Streams>, last_event_id: LastEventId) -> Subscription<String> {
    streams.subscribe("room", last_event_id)
}

async fn open(streams: &Streams, query: &str, last_event_id: &str) -> BodyDataStream {
    let mut app = Router::new().route("/", get(events)).with_state(streams.clone());
    let request = Request::get(format!("/?{query}")).header("Last-Event-ID", last_event_id);
    let response = app.call(request.body(Body::empty()).unwrap()).await.unwrap();
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    assert_eq!(response.headers()["x-accel-buffering"], "no");
    response.into_body().into_data_stream()
}

async fn next(body: &mut BodyDataStream) -> String {
    String::from_utf8(body.next().await.unwrap().unwrap().into()).unwrap()
}

#[test]
fn events_of_several_streams_name_their_stream() {
    Instances::run(1, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        let response = streams.subscribe_all::<u64>(["room", "user"], LastEventId(None)).into_response();
        let mut body = response.into_body().into_data_stream();
        next(&mut body).await;
        let cursor = streams.append("user", 7_u64).await?;
        assert_eq!(next(&mut body).await, format!("id: {cursor}\ndata: [\"user\",7]\n\n"));

        for (count, status) in [(1000, 200), (1001, 400)] {
            let names = (0..count).map(|number| format!("room/{number}"));
            assert_eq!(streams.subscribe_all::<u64>(names, None).into_response().status(), status);
        }
        Ok(())
    });
}

#[test]
fn events_have_their_cursor_as_id_and_the_header_overrides_the_query() {
    Instances::run(1, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        let start = streams.cursor().await?;
        let first = streams.append("room", String::from("two\r\n\r\nid: lines")).await?;
        let second = streams.append("room", String::new()).await?;

        let query = format!("room=7&cursor={start}");
        let mut body = open(&streams, &query, "").await;
        assert_eq!(
            next(&mut body).await,
            format!("id: {start}\nevent: heartbeat\ndata: alive\nretry: 500\n\n")
        );
        assert_eq!(next(&mut body).await, format!("id: {first}\ndata: \"two\\r\\n\\r\\nid: lines\"\n\n"));

        let mut body = open(&streams, &query, &first.to_string()).await;
        next(&mut body).await;
        assert_eq!(next(&mut body).await, format!("id: {second}\ndata: \"\"\n\n"));

        let mut body = open(&streams, "cursor=undefined", "").await;
        next(&mut body).await;
        assert!(next(&mut body).await.starts_with(&format!("id: {second}\nevent: lagged\ndata: ")));

        assert_eq!(streams.subscribe::<String>("x".repeat(1025), None).into_response().status(), 400);
        Ok(())
    });
}
