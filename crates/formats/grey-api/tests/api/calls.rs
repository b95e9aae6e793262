//! Typed calls, against an API in this process.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use grey_api::{
    Call, Client, ErrorCode, HttpBody, InProcessApi, JobRequest, Problem, RetryOptions, StreamName, calls,
};
use http_body_util::Full;
use hyper::http::Extensions;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Request, Response, header};
use serde::de::IgnoredAny;

type Heard = Arc<Mutex<Vec<Parts>>>;

/// A fact about a connection, which the API keeps.
#[derive(Clone, PartialEq, Debug)]
struct Peer(u8);

/// An API that refuses its first request with this code, and the requests that it gets.
fn refusing_once(code: ErrorCode) -> (InProcessApi, Heard) {
    let heard = Heard::default();
    let requests = heard.clone();
    let handle = move |request: Request<HttpBody>| {
        let mut requests = requests.lock().unwrap();
        requests.push(request.into_parts().0);
        let (status, body) = match requests.len() {
            1 => (code.status(), serde_json::to_vec(&Problem::new(code, "no").retry_after_ms(1)).unwrap()),
            _ => (200, b"{}".to_vec()),
        };
        std::future::ready(Response::builder().status(status).body(Full::new(Bytes::from(body))).unwrap())
    };
    let keep_client = |from: &Extensions, to: &mut Extensions| {
        to.insert(from.get::<Peer>().cloned());
    };
    (InProcessApi::new(handle, keep_client), heard)
}

/// The number of times that a call is sent if its first attempt gets this code.
async fn times_sent<T, Q>(call: Call<T, Q>, code: ErrorCode) -> usize {
    let (api, heard) = refusing_once(code);
    let options = RetryOptions { first_wait: Duration::from_millis(1), ..RetryOptions::default() };
    let client = Client::in_process(&api, None, HeaderMap::new(), &Extensions::new());
    let answer = client.with_retries(Some(options)).call(call.read_as::<IgnoredAny>()).await;
    let times = heard.lock().unwrap().len();
    assert_eq!(answer.is_ok(), times > 1);
    times
}

#[tokio::test]
async fn call_is_repeated_after_an_unknown_outcome_only_if_idempotent_or_keyed() {
    let (job, unknown) = (JobRequest::default(), ErrorCode::OutcomeUnknown);
    assert_eq!(times_sent(calls::submit_job(&job, None), unknown).await, 1);
    assert_eq!(times_sent(calls::run_schedule("nightly"), unknown).await, 1);
    assert_eq!(times_sent(calls::requeue_task("t1"), unknown).await, 1);
    assert_eq!(times_sent(calls::cancel_job("j1").at_most_once(), unknown).await, 1);
    assert_eq!(times_sent(calls::submit_job(&job, Some("k")), unknown).await, 2);
    assert_eq!(times_sent(calls::cancel_job("j1"), unknown).await, 2);
    assert_eq!(times_sent(calls::get_job("j1"), unknown).await, 2);
    assert_eq!(times_sent(calls::revoke_token("ab"), unknown).await, 2);
}

#[tokio::test]
async fn any_call_is_repeated_after_a_refusal_without_effect() {
    assert_eq!(times_sent(calls::run_schedule("nightly"), ErrorCode::Overloaded).await, 2);
    assert_eq!(times_sent(calls::get_job("j1"), ErrorCode::Forbidden).await, 1);
}

#[tokio::test]
async fn in_process_call_has_the_token_headers_and_kept_facts_of_its_sender() {
    let ((api, heard), mut connection) = (refusing_once(ErrorCode::Forbidden), Extensions::new());
    connection.insert(Peer(7));
    connection.insert("not kept");
    let headers = HeaderMap::from_iter([(header::HOST, "grey.example".parse().unwrap())]);
    let client = Client::in_process(&api, Some("secret".to_owned()), headers, &connection);
    let refusal = client.call(calls::rerun_job("j1", Some("k"))).await.unwrap_err();
    assert_eq!(refusal.into_problem().code, ErrorCode::Forbidden);
    let request = heard.lock().unwrap().pop().unwrap();
    let sent =
        ["host", "authorization", "idempotency-key"].map(|name| request.headers[name].to_str().unwrap());
    assert_eq!(sent, ["grey.example", "Bearer secret", "k"]);
    assert_eq!((request.extensions.get(), request.extensions.len()), (Some(&Some(Peer(7))), 1));
}

#[test]
fn call_encodes_its_parameters_and_leaves_out_absent_ones() {
    let logs = calls::get_task_logs("t1").stream(StreamName::Stderr).attempt(None).offset(7);
    assert_eq!(logs.target(), "/v1/tasks/t1/logs?stream=stderr&offset=7");
    assert_eq!(calls::get_tenant("a/../b?c").target(), "/v1/tenants/a%2F..%2Fb%3Fc");
    assert_eq!(
        calls::list_jobs().label("a=b&c").label("%2C").target(),
        "/v1/jobs?label=a%3Db%26c&label=%252C"
    );
    assert_eq!(
        calls::rerun_job("j1", None).tasks("t7,t9..t12").target(),
        "/v1/jobs/j1/rerun?tasks=t7,t9..t12"
    );
}
