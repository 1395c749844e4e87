//! Runs the user's program on one event.

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::ffi::OsString;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tercet::confirmers::{Choice, MAX_REASON_BYTES, Verdict, WaitingEvent};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

/// The exit code that rejects an event. A rejection is permanent, so it is one that no shell, language or common tool ends with.
const REJECT: i32 = 113;

pub struct Checker<'a> {
    pub program: &'a [OsString],
    pub limit: Duration,
}

/// A program's process group, which is killed when this is dropped.
struct Group(Pid);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = killpg(self.0, Signal::SIGKILL);
    }
}

impl Checker<'_> {
    /// The program's verdict, or the reason why it gave none.
    pub async fn check(&self, event: &WaitingEvent) -> Result<Choice, String> {
        let ended = tokio::time::timeout(self.limit, self.run(event)).await;
        let ended = ended.map_err(|_| "the program took longer than --time-limit".to_owned())?;
        let (status, said) = ended.map_err(|error| format!("cannot run the program: {error}"))?;
        let verdict = match status.code() {
            Some(0) => Verdict::Confirm,
            Some(REJECT) => Verdict::Reject,
            _ => return Err(format!("the program ended with {status}, where 0 confirms and {REJECT} rejects")),
        };
        let mut reason = String::from_utf8_lossy(&said).lines().next().unwrap_or_default().trim().to_owned();
        while reason.len() > MAX_REASON_BYTES {
            reason.pop();
        }
        Ok(event.choice(verdict, reason))
    }

    /// Returns how the program ended, and the start of its output.
    async fn run(&self, event: &WaitingEvent) -> io::Result<(ExitStatus, Vec<u8>)> {
        let mut command = Command::new(&self.program[0]);
        command.args(&self.program[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        let (mut child, json) = (command.spawn()?, serde_json::to_string(event)? + "\n");
        let group = child.id().map(|id| Group(Pid::from_raw(id.cast_signed())));
        let (mut input, mut output) = child.stdin.take().zip(child.stdout.take()).expect("both are piped");
        // A program need not read its input.
        let write = async move { drop(input.write_all(json.as_bytes()).await) };
        let read = async {
            let mut said = Vec::new();
            (&mut output).take(MAX_REASON_BYTES as u64).read_to_end(&mut said).await?;
            tokio::io::copy(&mut output, &mut tokio::io::sink()).await.map(|_| said)
        };
        let end = async {
            let status = child.wait().await;
            // What it has left running would keep the pipes open.
            drop(group);
            status
        };
        let ((), said, status) = tokio::join!(write, read, end);
        Ok((status?, said?))
    }
}
