//! Reads the input of an import in the background, and hands it over in batches.

use super::lines::Chunk;
use super::{BATCH_BYTES, MAX_IN_FLIGHT};
use std::io;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// How long an event waits for a slow pipe to fill its batch.
const LINGER: Duration = Duration::from_millis(500);
/// The number of single events that are read ahead.
const READ_AHEAD: usize = 64;

pub type Chunks = mpsc::Receiver<io::Result<Chunk>>;

/// Reads and parses the input on a blocking thread, because parsing and hashing would stall the async runtime.
pub fn read(mut next: impl FnMut() -> io::Result<Option<Chunk>> + Send + 'static, ahead: usize) -> Chunks {
    let (out, chunks) = mpsc::channel(ahead);
    tokio::task::spawn_blocking(move || {
        while let Some(chunk) = next().transpose() {
            let failed = chunk.is_err();
            // The receiver is gone once the import ended early.
            if out.blocking_send(chunk).is_err() || failed {
                return;
            }
        }
    });
    chunks
}

/// Like [`read`], for input that may pause. `next` reads one event.
pub fn read_stream(next: impl FnMut() -> io::Result<Option<Chunk>> + Send + 'static, batch: usize) -> Chunks {
    let (mut events, (out, chunks)) = (read(next, READ_AHEAD), mpsc::channel(MAX_IN_FLIGHT));
    tokio::spawn(async move {
        while let Some(chunk) = gather(&mut events, batch).await.transpose() {
            if out.send(chunk).await.is_err() {
                return;
            }
        }
    });
    chunks
}

async fn gather(events: &mut Chunks, batch: usize) -> io::Result<Option<Chunk>> {
    let size = |chunk: &Chunk| chunk.events.iter().map(|event| event.item.json.get().len()).sum::<usize>();
    let Some(mut chunk) = events.recv().await.transpose()? else { return Ok(None) };
    let (deadline, mut json_bytes) = (Instant::now() + LINGER, size(&chunk));
    while chunk.events.len().max(chunk.bad.len()) < batch && json_bytes < BATCH_BYTES {
        let Some(next) = timeout_at(deadline, events.recv()).await.ok().flatten().transpose()? else { break };
        json_bytes += size(&next);
        chunk.events.extend(next.events);
        chunk.bad.extend(next.bad);
        chunk.unreadable += next.unreadable;
        chunk.bytes += next.bytes;
    }
    Ok(Some(chunk))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finality::import::Lines;
    use tercet_core::ids::TenantId;

    #[tokio::test(start_paused = true)]
    async fn a_partial_batch_is_sent_while_the_input_stays_open() {
        let text = "{\"specversion\":\"1.0\",\"id\":\"a\",\"source\":\"/s\",\"type\":\"t\"}\n".repeat(5);
        let mut lines = Lines::new(text.as_bytes(), TenantId::new("t").unwrap());
        let (input, mut events) = mpsc::channel(5);
        while let Some(event) = lines.chunk(1, BATCH_BYTES).transpose() {
            input.send(event).await.unwrap();
        }
        let begun = Instant::now();
        for (numbers, has_waited) in [(vec![1, 2, 3], false), (vec![4, 5], true)] {
            let chunk = gather(&mut events, 3).await.unwrap().unwrap();
            assert_eq!(Vec::from_iter(chunk.events.iter().map(|event| event.line)), numbers);
            assert_eq!(begun.elapsed() >= LINGER, has_waited);
        }
        drop(input);
        assert!(gather(&mut events, 3).await.unwrap().is_none());
    }
}
