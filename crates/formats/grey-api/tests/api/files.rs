//! Files as a client sends them.

use std::io::{Seek, SeekFrom, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use grey_api::{Client, ErrorCode, Problem, RetryOptions};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const LENGTH: usize = 600_000;

/// The body of the next request, and its connection.
async fn body(listener: &TcpListener) -> (Vec<u8>, TcpStream) {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let mut body = vec![0; LENGTH];
    stream.read_exact(&mut body).await.unwrap();
    (body, stream)
}

async fn answer(mut stream: TcpStream, status: u16, body: &str) {
    let length = body.len();
    let answer =
        format!("HTTP/1.1 {status} X\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}");
    stream.write_all(answer.as_bytes()).await.unwrap();
}

#[tokio::test]
async fn file_upload_restarts_after_outage_and_not_after_request_timeout() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
    let served = tokio::spawn(async move {
        let refusal = |code| serde_json::to_string(&Problem::new(code, "no").retry_after_ms(1)).unwrap();
        let (first, stream) = body(&listener).await;
        answer(stream, 503, &refusal(ErrorCode::Unavailable)).await;
        let (second, stream) = body(&listener).await;
        drop(stream);
        let (third, stream) = body(&listener).await;
        answer(stream, 200, "{}").await;
        assert!(first == second && second == third);
        let (_, stream) = body(&listener).await;
        answer(stream, 408, &refusal(ErrorCode::RequestTimeout)).await;
        first
    });
    let options = RetryOptions { first_wait: Duration::from_millis(1), ..RetryOptions::default() };
    let client = Client::new(address, None).with_retries(Some(options));
    let mut file = tempfile::tempfile().unwrap();
    let content: Vec<u8> = (0..LENGTH + 3).map(|number| number as u8).collect();
    file.write_all(&content).unwrap();
    // The client sends the file from its current offset.
    file.seek(SeekFrom::Start(3)).unwrap();
    let copy = file.try_clone().unwrap();
    let sent = Arc::default();
    client.post_file::<Value>("/v1/blobs", file, LENGTH as u64, &sent).await.unwrap();
    assert_eq!(sent.load(Ordering::Relaxed), LENGTH as u64);
    let refused =
        client.post_file::<Value>("/v1/blobs", copy, LENGTH as u64, &Arc::default()).await.unwrap_err();
    assert_eq!(refused.problem().unwrap().status, 408);
    assert_eq!(served.await.unwrap(), &content[3..]);
}
