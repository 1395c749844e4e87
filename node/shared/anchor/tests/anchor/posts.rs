//! What the sender of a notification learns from a post that fails.

use super::{response, serve};
use serde_json::json;
use std::io::Write;
use std::net::TcpListener;
use std::time::Duration;
use tercet_outbound::{Endpoint, PostError};

async fn post(server: &str) -> PostError {
    let endpoint = Endpoint::new("chat", &format!("{server}/my_key"), None, Duration::from_secs(60)).unwrap();
    endpoint.post_json(&json!({})).await.unwrap_err()
}

#[tokio::test]
async fn an_error_code_is_quoted_and_no_other_text() {
    let long = "a_".repeat(100);
    for (body, quoted) in [
        ("channel_is_archived\n", " (it says channel_is_archived)"),
        ("Cannot POST /my_key", ""),
        ("my_key", ""),
        (long.as_str(), ""),
        ("", ""),
    ] {
        let reply = response(410, body.as_bytes());
        let error = post(&serve(move |_, _| reply.clone())).await;
        assert_eq!(error.message, format!("chat answered with the HTTP status 410 Gone{quoted}"));
    }
}

#[tokio::test]
async fn retry_after_is_read_as_seconds() {
    for (value, seconds) in [("20", Some(20)), ("-1", None), ("soon", None)] {
        let reply = format!("HTTP/1.1 429 X\r\nRetry-After: {value}\r\ncontent-length: 0\r\n\r\n");
        let error = post(&serve(move |_, _| reply.clone().into_bytes())).await;
        assert_eq!(error.retry_after, seconds.map(Duration::from_secs));
    }
}

#[tokio::test]
async fn https_to_a_plain_port_is_explained() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    // The thread returns the connection, so that it stays open.
    let _server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.write_all(&response(400, b"")).unwrap();
        stream
    });
    let message = post(&url).await.message;
    assert!(message.contains("does not answer with TLS"), "{message}");
}

#[tokio::test]
async fn a_star_in_no_proxy_covers_a_receiver_that_is_named_by_address() {
    // The test runs itself again, to have its own environment.
    if let Ok(status) = std::env::var("EXPECTED_STATUS") {
        // This spelling of the address is not exempt from the proxy.
        let receiver = serve(|_, _| response(410, b"")).replace("127.0.0.1", "[::ffff:127.0.0.1]");
        let message = post(&receiver).await.message;
        return assert!(message.contains(&status), "{message}");
    }
    let proxy = serve(|_, _| response(502, b""));
    for (hosts, status) in [("*", "410"), ("other.invalid, *", "410"), ("other.invalid", "502")] {
        let mut test = std::process::Command::new(std::env::current_exe().unwrap());
        test.arg("posts::a_star_in_no_proxy").env_clear();
        let output = test.envs([("HTTP_PROXY", &*proxy), ("NO_PROXY", hosts), ("EXPECTED_STATUS", status)]).output();
        let output = String::from_utf8(output.unwrap().stdout).unwrap();
        assert!(output.contains("ok. 1 passed"), "{hosts}: {output}");
    }
}
