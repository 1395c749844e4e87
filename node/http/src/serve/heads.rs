//! Handles request headers that are too long or not HTTP. hyper rejects most of these with an empty response, which is replaced here by
//! a problem document that says what to do.

use crate::error::Problem;
use axum::http::Request;
use hyper::rt::{Read, ReadBufCursor, Write};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tercet_core::rejection::Code;

/// The largest request head, in bytes, and the most header fields.
pub const MAX_HEAD_BYTES: usize = 64 << 10;
pub const MAX_HEADERS: usize = 100;
/// The longest path with its query.
const MAX_URI_BYTES: usize = 16 << 10;

/// What is too long about a request that came through.
pub fn check<B>(request: &Request<B>) -> Result<(), Problem> {
    let uri = request.uri().path_and_query().map_or(0, |path| path.as_str().len());
    if uri > MAX_URI_BYTES {
        return Err(refusal(Code::UriTooLong));
    }
    let fields: usize = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    // hyper looks at the size only while a head is incomplete.
    if uri + fields > MAX_HEAD_BYTES { Err(refusal(Code::HeadersTooLarge)) } else { Ok(()) }
}

fn refusal(code: Code) -> Problem {
    let detail = match code {
        Code::UriTooLong => format!("the path is longer than {MAX_URI_BYTES} bytes; send long values in the body"),
        Code::HeadersTooLarge => format!(
            "the request has more than {MAX_HEADERS} header fields or {MAX_HEAD_BYTES} bytes of headers; send fewer or shorter ones"
        ),
        _ => "this is not a valid HTTP/1.1 or HTTP/2 request".to_owned(),
    };
    Problem::new(code, detail)
}

/// A connection on which refusals say why.
pub struct Telling<T> {
    io: T,
    /// What is left to write in place of hyper's own words.
    words: Vec<u8>,
}

impl<T> Telling<T> {
    pub fn new(io: T) -> Self {
        Self { io, words: Vec::new() }
    }
}

/// What to write in place of a refusal without a body; our own ones have one.
fn words(head: &[u8]) -> Option<Vec<u8>> {
    let rest = head.strip_prefix(b"HTTP/1.1 4")?;
    let code = match rest.get(..2)? {
        b"00" => Code::InvalidRequest,
        b"14" => Code::UriTooLong,
        b"31" => Code::HeadersTooLarge,
        _ => return None,
    };
    let text = std::str::from_utf8(head).ok()?;
    if !text.contains("\r\ncontent-length: 0\r\n") {
        return None;
    }
    let (status, _) = text.split_once("\r\n")?;
    let body = serde_json::to_string(&tercet_api::Problem::from(refusal(code))).ok()?;
    let (kind, length) = (crate::error::PROBLEM_TYPE, body.len());
    let head = format!("{status}\r\nconnection: close\r\ncontent-type: {kind}\r\ncontent-length: {length}\r\n\r\n");
    Some((head + &body).into_bytes())
}

impl<T: Write + Unpin> Telling<T> {
    fn poll_words(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.words.is_empty() {
            let written = ready!(Pin::new(&mut self.io).poll_write(context, &self.words))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.words.drain(..written);
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: Read + Unpin> Read for Telling<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl<T: Write + Unpin> Write for Telling<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_words(context))?;
        if let Some(words) = words(bytes) {
            self.words = words;
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_words(context))?;
        if let Some(words) = slices.first().and_then(|first| words(first)) {
            self.words = words;
            return Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()));
        }
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_words(context))?;
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_words(context))?;
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
