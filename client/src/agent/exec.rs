//! Runs a command in a container, as `docker exec` does.

use super::engine::{Engine, Named};
use super::socket::{Call, Error, read};
use reqwest::Method;
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;

/// Further output is dropped.
const MAX_OUTPUT_BYTES: usize = 4 << 10;
/// The engine may close the output a moment before it knows the exit code.
const EXIT_POLL: Duration = Duration::from_millis(20);
const STDOUT: u8 = 1;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct State {
    running: bool,
    exit_code: Option<i64>,
}

impl Engine {
    /// Prepares a command, and returns its id.
    pub(super) async fn create_exec(&self, container: &str, command: &[String]) -> Result<String, Error> {
        let body = json!({ "Cmd": command, "AttachStdout": true, "AttachStderr": true });
        let create = Call::new(Method::POST, &["containers", container, "exec"]).json(body);
        Ok(read::<Named>(self.socket.call(create).await?)?.id)
    }

    /// Runs a prepared command to its end, and returns its exit code and standard output. The engine cannot stop it.
    pub(super) async fn run_exec(&self, id: &str) -> Result<(i64, Vec<u8>), Error> {
        let start = Call::new(Method::POST, &["exec", id, "start"]).json(json!({ "Detach": false, "Tty": false }));
        let (mut response, mut frames) = (self.socket.open(start).await?, Vec::new());
        while let Some(chunk) = response.chunk().await? {
            frames.extend(chunk.iter().take(MAX_OUTPUT_BYTES - frames.len()));
        }
        loop {
            match self.exit_code(id).await? {
                Some(code) => return Ok((code, standard_output(&frames))),
                None => tokio::time::sleep(EXIT_POLL).await,
            }
        }
    }

    /// A command's exit code; `None` while it runs.
    pub(super) async fn exit_code(&self, id: &str) -> Result<Option<i64>, Error> {
        let state: State = read(self.socket.call(Call::new(Method::GET, &["exec", id, "json"])).await?)?;
        Ok(state.exit_code.filter(|_| !state.running))
    }
}

/// A frame is a stream number, three zeros, a big-endian length of four bytes, and the data.
fn standard_output(mut frames: &[u8]) -> Vec<u8> {
    let mut output = Vec::new();
    while let Some((&[stream, _, _, _, a, b, c, d], rest)) = frames.split_first_chunk() {
        let (data, rest) = rest.split_at(rest.len().min(u32::from_be_bytes([a, b, c, d]) as usize));
        output.extend(data.iter().filter(|_| stream == STDOUT));
        frames = rest;
    }
    output
}

#[cfg(test)]
mod tests {
    #[test]
    fn warnings_are_no_part_of_the_output() {
        let frames = b"\x01\0\0\0\0\0\0\x0217\x02\0\0\0\0\0\0\x04oops\x01\0\0\0\0\0\0\x090\n";
        assert_eq!(super::standard_output(frames), b"170\n");
    }
}
