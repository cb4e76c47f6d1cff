//! Tests the server-sent events that a handler makes from a subscription.

use super::instances::Instances;
use axum::Router;
use axum::body::{Body, BodyDataStream};
use axum::extract::State;
use axum::http::Request;
use axum::response::IntoResponse;
use axum::routing::get;
use devts_fixtures::{SECOND, logs};
use devts_nodes::streams::{EventStream, LastEventId, Retention, Streams, Subscription};
use futures_util::StreamExt;
use futures_util::stream::select;
use tower_service::Service;

async fn events(State(streams): State<Streams>, last_event_id: LastEventId) -> Subscription<String> {
    streams.subscribe("room", last_event_id)
}

async fn merged(State(streams): State<Streams>, after: LastEventId) -> impl IntoResponse {
    EventStream(select(streams.subscribe::<String>("room", after), streams.subscribe("user", after)))
}

async fn open(streams: &Streams, query: &str, last_event_id: &str) -> BodyDataStream {
    open_path(streams, &format!("/?{query}"), last_event_id).await
}

async fn open_path(streams: &Streams, path: &str, last_event_id: &str) -> BodyDataStream {
    let routes = Router::new().route("/", get(events)).route("/merged", get(merged));
    let mut app = routes.with_state(streams.clone());
    let request = Request::get(path).header("Last-Event-ID", last_event_id);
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

async fn next_except_heartbeats(body: &mut BodyDataStream) -> String {
    loop {
        let event = next(body).await;
        if !event.contains("event: heartbeat") {
            return event;
        }
    }
}

#[test]
fn merged_subscriptions_that_resume_from_one_id_get_lagged() {
    logs::capture();
    Instances::run(1, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        let mut body = open_path(&streams, "/merged", "").await;
        for _ in 0..10 {
            streams.append("room", String::from("missed")).await?;
        }
        let id = streams.append("user", String::from("overtakes")).await?.to_string();
        instances.sleep(SECOND).await;
        let mut received = 0;
        while !next_except_heartbeats(&mut body).await.contains("overtakes") {
            received += 1;
        }
        assert!(received < 10, "the connection must break during the catch-up");
        drop(body);

        for (path, header) in [("/merged".into(), &*id), (format!("/merged?cursor={id}"), "")] {
            let mut body = open_path(&streams, &path, header).await;
            streams.append("room", String::from("later")).await?;
            for _ in ["room", "user"] {
                let event = next_except_heartbeats(&mut body).await;
                assert!(event.contains("event: lagged"), "messages are missing before {event:?}");
            }
            streams.append("room", String::from("live")).await?;
            while !next_except_heartbeats(&mut body).await.contains("live") {}
        }
        assert!(logs::count("`subscribe_all`") > 0);
        Ok(())
    });
}

#[test]
fn requests_with_the_same_id_resume_independently() {
    Instances::run(1, Retention::default(), async |instances| {
        let streams = instances.streams(0).await;
        let id = streams.cursor().await?.to_string();
        streams.append("room", String::from("missed")).await?;
        for body in &mut [open(&streams, "", &id).await, open(&streams, "", &id).await] {
            assert!(next_except_heartbeats(body).await.contains("data: \"missed\""));
        }
        Ok(())
    });
}
