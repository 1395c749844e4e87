//! Runs all of a replica's health checks once: over the network (`probe.rs`), and as commands in its container.

use super::engine::Container;
use super::host::Host;
use super::probe::{Failure, LIMIT};
use super::progress;
use std::time::Duration;
use tercet_core::services::ServiceDefinition;
use tercet_core::time::WallMillis;
use tokio::time::{Instant, timeout};

/// No command starts beside one that has timed out, for up to this long, so that hanging commands do not pile up.
const HUNG_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Checks {
    /// The id of the command that has timed out, and when it began.
    hung: Option<(String, Instant)>,
}

/// The results of checks that have all passed.
#[derive(Default)]
pub struct Passed {
    /// The latency of the first readiness check, if there is one.
    pub took: Option<Duration>,
    /// The expiry time of the TLS certificate, if that time is near.
    pub certificate_expires: Option<WallMillis>,
    pub position: Option<u64>,
}

impl Checks {
    /// Without a `liveness` check, any answer to a readiness check, even an error, shows that the container is alive and
    /// needs no restart.
    pub async fn run(
        &mut self,
        host: &Host,
        container: &Container,
        definition: Option<&ServiceDefinition>,
    ) -> Result<Passed, Failure> {
        // The kernel still accepts connections for a paused container, so a TCP check would pass.
        if container.state.paused {
            return Err(Failure::fatal("its container is paused"));
        }
        let mut passed = Passed::default();
        let Some(definition) = definition else { return Ok(passed) };
        let (prober, name) = (&host.prober, definition.probe_host.as_deref());
        if let Some(check) = definition.liveness.clone() {
            let target = container.target(definition, check).map_err(Failure::fatal)?;
            passed.certificate_expires =
                prober.check(&target, name).await.map_err(|it| Failure::fatal(format!("liveness: {}", it.why)))?;
        }
        let judged = |it: Failure| Failure { is_fatal: it.is_fatal && definition.liveness.is_none(), ..it };
        let begun = Instant::now();
        for target in container.targets(definition).map_err(Failure::fatal)? {
            passed.certificate_expires =
                prober.check(&target, name).await.map_err(judged)?.or(passed.certificate_expires);
            passed.took = passed.took.or(Some(begun.elapsed()));
        }
        if !definition.probe_command.is_empty() {
            self.command(host, container, "probe_command", &definition.probe_command).await.map_err(judged)?;
            passed.took = passed.took.or(Some(begun.elapsed()));
        }
        if !definition.position_command.is_empty() {
            let output = self
                .command(host, container, "position_command", &definition.position_command)
                .await
                .map_err(judged)?;
            let position = match String::from_utf8_lossy(&output).trim() {
                "" => Err("is empty".into()),
                text => progress::parse(text),
            };
            passed.position =
                Some(position.map_err(|why| Failure::not_ready(format!("position_command's output {why}")))?);
        }
        Ok(passed)
    }

    /// Returns the command's standard output. An error leaves that out, because it would differ in every report.
    async fn command(
        &mut self,
        host: &Host,
        container: &Container,
        field: &str,
        command: &[String],
    ) -> Result<Vec<u8>, Failure> {
        let (engine, hung) = (host.engine(), &mut self.hung);
        let run = async {
            if let Some((id, _)) = hung.as_ref().filter(|(_, begun)| begun.elapsed() < HUNG_FOR)
                && engine.exit_code(id).await.is_ok_and(|code| code.is_none())
            {
                return Ok(None);
            }
            let (id, _) = hung.insert((engine.create_exec(&container.id, command).await?, Instant::now()));
            let ended = engine.run_exec(id).await;
            *hung = None;
            ended.map(Some)
        };
        match timeout(LIMIT, run).await {
            Ok(Ok(Some((0, output)))) => Ok(output),
            Ok(Ok(Some((code, _)))) => Err(Failure::not_ready(format!("{field} exits with code {code}"))),
            Ok(Err(error)) => Err(Failure::not_ready(format!("{field} cannot run: {error}"))),
            Ok(Ok(None)) | Err(_) => Err(Failure::fatal(format!("{field} does not end within {LIMIT:?}"))),
        }
    }
}
