//! Parts of blobs, against a bucket on the loopback interface.

use std::time::Duration;

use bytes::Bytes;
use grey_api::{PartClient, PartError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// The URL of a bucket that has a part of 4 bytes at `/part`, and redirects every other path there.
async fn bucket() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            let ((mut stream, _), mut head) = (listener.accept().await.unwrap(), Vec::new());
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            if head.starts_with(b"PUT") {
                stream.read_exact(&mut [0; 4]).await.unwrap();
            }
            let is_part = String::from_utf8_lossy(&head).contains(" /part ");
            let status = if is_part { "200 OK" } else { "307 Temporary Redirect\r\nlocation: /part" };
            let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 4\r\nconnection: close\r\n\r\ndata");
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    url
}

#[tokio::test]
async fn part_client_refuses_redirects_and_parts_of_another_length() {
    let (bucket, timeout) = (bucket().await, Duration::from_secs(30));
    let (part, moved) = (format!("{bucket}/part"), format!("{bucket}/moved"));
    let (client, data) = (PartClient::new(timeout, timeout).unwrap(), Bytes::from_static(b"data"));
    assert_eq!(client.read(&part, 4).await.unwrap(), data);
    client.write(&part, data.clone()).await.unwrap();
    assert!(matches!(client.read(&moved, 4).await, Err(PartError::Status(307))));
    assert!(matches!(client.write(&moved, data).await, Err(PartError::Status(307))));
    assert!(matches!(client.read(&part, 5).await, Err(PartError::Length)));
}
