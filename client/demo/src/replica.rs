//! One replica of the sample shop: an HTTP server that logs each request to stdout.

use axum::Router;
use axum::http::{StatusCode, Uri};
use std::io::{self, Write};
use std::net::SocketAddr;
use tokio::net::TcpListener;

/// The version that fails its health check, so that a visitor can watch a rollout being reverted.
const BROKEN: &str = "broken";

/// Serves until the process is killed.
pub async fn serve(address: SocketAddr, version: String) -> io::Result<()> {
    let listener = TcpListener::bind(address).await?;
    log(&format!("sample shop, version {version}, listening on {address}"));
    let answer = async move |uri: Uri| {
        let (status, body) = match uri.path() {
            _ if version == BROKEN => (StatusCode::INTERNAL_SERVER_ERROR, "this version is broken on purpose\n".into()),
            "/health" => return (StatusCode::OK, "ok\n".into()),
            "/" | "/products" | "/search" => {
                (StatusCode::OK, format!("The sample shop of `tercet demo`, version {version}, at {address}\n"))
            }
            _ => (StatusCode::NOT_FOUND, "no such page\n".into()),
        };
        log(&format!("GET {uri} {} {} bytes", status.as_u16(), body.len()));
        (status, body)
    };
    axum::serve(listener, Router::new().fallback(answer)).await
}

fn log(line: &str) {
    let _ = writeln!(io::stdout(), "{line}");
}
