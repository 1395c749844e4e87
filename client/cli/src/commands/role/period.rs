//! The record of `role run --once-per`: a value that lists the latest periods, and whether each is done.
//!
//! A holder writes it before and after its command. The first write proves that it may make the second, and rules out a late write of
//! an earlier holder. Periods are compared for equality, so a machine whose clock is ahead does not cancel the periods in between.

use crate::exit::{Failure, REFUSED};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tercet::client::Patience;
use tercet::objects::Author;
use tercet::values::Write;
use tercet::{Client, Error};
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::rejection::Code;
use tercet_core::time::WallMillis;
use tokio::time::{Instant, sleep};

/// The shortest period. Each adds two versions to a history that is kept for ever.
const MIN_LENGTH: Duration = Duration::from_secs(60);
/// The most periods in the record.
const MAX_PERIODS: usize = 16;
/// How long a write is repeated, how long one attempt takes, and the pause between two.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The period in which this process started.
pub struct Period {
    client: Client,
    author: Author,
    tenant: TenantId,
    value: String,
    run: Run,
}

#[derive(Clone, Serialize, Deserialize)]
struct Run {
    from: String,
    to: String,
    holder: HolderId,
    done: bool,
}

pub fn parse_length(text: &str) -> Result<Duration, String> {
    tercet::duration::parse_at_least(text, MIN_LENGTH)
}

impl Period {
    pub fn current(
        client: &Client,
        author: Author,
        (tenant, role): (&TenantId, &LeaseId),
        holder: &HolderId,
        length: Duration,
    ) -> Self {
        let length = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
        let from = tercet::clock::now().0 / length * length;
        let [from, to] = [from, from.saturating_add(length)].map(|time| WallMillis(time).to_rfc3339());
        Self {
            client: client.with_patience(Patience::interactive(ATTEMPT_TIMEOUT)),
            author,
            tenant: tenant.clone(),
            value: format!("periods/{role}"),
            run: Run { from, to, holder: holder.clone(), done: false },
        }
    }

    /// The period's start.
    pub fn name(&self) -> &str {
        &self.run.from
    }

    /// Whether the period is done, which it then says.
    pub async fn is_done(&self) -> Result<bool, Failure> {
        Ok(self.tell_if_done(&self.read().await?.1))
    }

    /// Records that this holder has begun the period's command, or has finished it. Returns false if the period was done already.
    pub async fn record(&self, done: bool) -> Result<bool, Failure> {
        let deadline = Instant::now() + WRITE_TIMEOUT;
        loop {
            let written = match self.read().await {
                Ok((_, runs)) if self.tell_if_done(&runs) => return Ok(false),
                Ok((_, runs)) if !done && runs.len() >= MAX_PERIODS && runs.iter().all(|it| it.from >= self.run.to) => {
                    let Self { tenant, value, run: Run { from, .. }, .. } = self;
                    let advice = "check the machines' clocks, or delete the value";
                    return Err(Failure::new(
                        REFUSED,
                        format!("period {from} is older than all in value {tenant}/{value}; {advice}"),
                    ));
                }
                Ok((version, runs)) => self.write(version, runs, done).await,
                Err(error) => Err(error),
            };
            let Err(error) = written else { return Ok(true) };
            let is_temporary = error.is_retryable() || error.code() == Some(Code::ChangeConflict.as_str());
            if !is_temporary || Instant::now() >= deadline {
                return Err(error.into());
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn write(&self, version: u64, mut runs: Vec<Run>, done: bool) -> Result<(), Error> {
        if !done && let Some(earlier) = runs.iter().find(|it| self.is(it)) {
            tercet::tell!("{} began period {}, but recorded no success", earlier.holder, earlier.from);
        }
        runs.retain(|it| !self.is(it));
        runs.insert(0, Run { done, ..self.run.clone() });
        runs.truncate(MAX_PERIODS);
        let text = serde_json::to_string(&runs).expect("the record has only texts and flags");
        let write = Write::put(&self.tenant, &self.value, text).at_version(version).forced();
        self.client.write_value(&self.author, &write).await.map(drop)
    }

    /// The value's version, and its runs with the latest first.
    async fn read(&self) -> Result<(u64, Vec<Run>), Error> {
        let Self { client, tenant, value, .. } = self;
        let Some(stored) = client.value(tenant, value).await? else { return Ok((0, Vec::new())) };
        let runs = serde_json::from_str(&stored.text).map_err(|error| {
            Error::Invalid(format!("value {tenant}/{value} is not a record of periods: {error}; correct or delete it"))
        })?;
        Ok((stored.version, runs))
    }

    fn is(&self, run: &Run) -> bool {
        (&run.from, &run.to) == (&self.run.from, &self.run.to)
    }

    fn tell_if_done(&self, runs: &[Run]) -> bool {
        let done = runs.iter().find(|it| it.done && self.is(it));
        done.inspect(|it| tercet::tell!("period {} is done: {} ran the command", it.from, it.holder)).is_some()
    }
}
