//! The recovery from a compromised cloud, in two halves: fork it until it is convicted, and replace it. `tercet drill cloud-fork` runs one
//! after the other, and the demo has a button for each. A step is recorded only once its result was observed.

use crate::cluster::{CONFIG, Cluster, connect, known, only, own, ready, signer};
use crate::layout::CLOUDS;
use crate::text;
use serde::{Deserialize, Serialize};
use serde_json::value::to_raw_value;
use std::time::Duration;
use tercet::client::Route;
use tercet::events::{Draft, Payload, Wait};
use tercet::http::Call;
use tercet::status::NodeStatus;
use tercet::verify::{Checked, is_against_predecessor, read_trust, verify};
use tercet::{Client, lock};
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::EventKey;
use tokio::time::Instant;

const SOURCE: &str = "/drills/cloud-fork";
/// How long one request waits for SEALED.
const SEALED_WAIT: Duration = Duration::from_secs(2);
/// The proofs, which stay in the cluster's folder.
const BEFORE: &str = "before.cert";
const EVIDENCE: &str = "fork.evidence";
const AFTER: &str = "after.cert";

/// A step that has succeeded.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Step {
    pub name: String,
    pub ms: u64,
    pub observed: String,
}

/// Collects the steps of a rehearsal, which remain if a later one fails.
pub struct Steps {
    pub done: Vec<Step>,
    progress: fn(&str),
}

impl Steps {
    /// `progress` is told of each step before it begins.
    pub fn new(progress: fn(&str)) -> Self {
        Self { done: Vec::new(), progress }
    }

    async fn run(
        &mut self,
        name: &str,
        doing: String,
        step: impl Future<Output = Result<String, String>>,
    ) -> Result<(), String> {
        (self.progress)(&doing);
        let begun = Instant::now();
        let observed = step.await.map_err(|why| format!("step \"{name}\": {why}"))?;
        self.done.push(Step { name: name.into(), ms: begun.elapsed().as_millis() as u64, observed });
        Ok(())
    }
}

impl Cluster {
    /// Forks a cloud, and returns once the other two have convicted it. It then runs on its original disks again.
    pub async fn fork(&self, cloud: &str, steps: &mut Steps) -> Result<(), String> {
        let (cloud, forked) = (known(cloud)?, *lock(&self.forked));
        if let Some(forked) = forked {
            return Err(format!("{forked} is forked already; replace it first. Nothing was changed."));
        }
        self.expect_running(CLOUDS.into_iter())?;
        steps.run("seal", "sealing an event".into(), self.seal_before(cloud)).await?;
        let convicted = async {
            steps.run("fork", format!("running a copy of {cloud}'s disks"), self.vote_twice(cloud)).await?;
            // From here on the cloud may be convicted, even if the step fails.
            *lock(&self.forked) = Some(cloud);
            let conviction = self.expose_copy(cloud, self.wait_for_conviction(cloud));
            steps.run("convict", format!("giving {cloud}'s address to the copy"), conviction).await
        };
        convicted.await.and(self.remove_copy(cloud).await)
    }

    /// Replaces the forked cloud, and returns once its successor has sealed an event. It can be repeated after a failure.
    pub async fn replace(&self, cloud: &str, steps: &mut Steps) -> Result<(), String> {
        let cloud = known(cloud)?;
        if !self.is_forked(cloud) {
            return Err(format!("{cloud} is not forked. Nothing was changed."));
        }
        self.expect_running(others(cloud))?;
        let renew = ["renew", "--config", CONFIG, "--cloud", cloud, "--replace", "--yes"];
        let shown =
            tercet_core::quote::Command::new("tercetd renew").option("--config", CONFIG).option("--cloud", cloud);
        steps
            .run("replace", format!("running `{}`", shown.words("--replace --yes")), self.admit(cloud, &renew))
            .await?;
        let reshare = async {
            self.programs.run_client(&["secret", "reshare"]).await?;
            Ok(format!("the new sealing key of {cloud} is in force"))
        };
        steps.run("reshare", "running `tercet secret reshare`".into(), reshare).await?;
        steps.run("seal again", "sealing an event at the successor".into(), self.seal_after(cloud)).await?;
        *lock(&self.forked) = None;
        Ok(())
    }

    fn expect_running(&self, mut clouds: impl Iterator<Item = &'static str>) -> Result<(), String> {
        let down = clouds.find(|cloud| !self.is_running(cloud));
        down.map_or(Ok(()), |down| Err(format!("{down} is down; start it first. Nothing was changed.")))
    }

    async fn seal_before(&self, cloud: &'static str) -> Result<String, String> {
        self.folder.write(BEFORE, self.seal(cloud, &event_id("before"), "before the fork").await?)?;
        Ok("an event is SEALED, and its certificate verifies".into())
    }

    async fn vote_twice(&self, cloud: &'static str) -> Result<String, String> {
        let event = event_id("forked");
        self.start_copy(cloud, &event).await?;
        self.start_node(cloud)?;
        // SEALED means that both peers have audited the original's vote.
        self.seal(cloud, &event, "sent to the original").await?;
        Ok(format!("{} and its copy voted for different contents of one event", self.node(cloud)))
    }

    async fn wait_for_conviction(&self, cloud: &'static str) -> Result<String, String> {
        let (client, trust, judges) = (connect(&self.context()?)?, self.trust()?, Vec::from_iter(others(cloud)));
        self.wait_for("the conviction", || expect_verdict(&client, &judges, cloud, true)).await?;
        let route = only(judges[0]);
        let bytes = self.wait_for("the evidence", || evidence_against(&client, &route, cloud, &trust)).await?;
        self.folder.write(EVIDENCE, &bytes)?;
        let Checked::Evidence(evidence) = verify(&bytes, &trust).map_err(text)? else {
            return Err(format!("{EVIDENCE} is not evidence"));
        };
        let (judges, id) = (judges.join(" and "), evidence.id.to_string());
        if evidence.cloud.as_str() != cloud {
            return Err(format!("{EVIDENCE} accuses {}", evidence.cloud));
        }
        Ok(format!("{judges} convicted {cloud}; evidence {id:.12} ({}) verifies offline", evidence.kind))
    }

    /// Runs the command that prepares the successor, and starts it at its predecessor's addresses.
    async fn admit(&self, cloud: &'static str, renew: &[&str]) -> Result<String, String> {
        self.kill(cloud, &self.node(cloud)).await;
        self.programs.run_server(renew).await?;
        let folders = std::fs::read_dir(self.folder.path().join("nodes")).map_err(text)?.flatten();
        let prefix = format!("{cloud}-");
        let numbers = folders.filter_map(|it| it.file_name().to_str()?.strip_prefix(&prefix)?.parse::<u32>().ok());
        let node = format!("{prefix}{}", numbers.max().ok_or("it wrote no directory for the successor")?);
        lock(&self.nodes).insert(cloud, node.clone());
        self.start_node(cloud)?;
        let client = connect(&self.context()?)?;
        self.wait_for("the successor", || ready(&client, cloud)).await?;
        self.wait_for("the end of the conviction", || expect_verdict(&client, &CLOUDS, cloud, false)).await?;
        Ok(format!("{node} runs under a new root key, and {cloud} is no longer convicted"))
    }

    async fn seal_after(&self, cloud: &'static str) -> Result<String, String> {
        self.folder.write(AFTER, self.seal(cloud, &event_id("after"), "after the replacement").await?)?;
        let before = std::fs::read(self.folder.path().join(BEFORE)).map_err(text)?;
        expect_sealed(&before, &self.trust()?).map_err(|why| format!("{BEFORE}: {why}"))?;
        Ok("a new event is SEALED; its certificate and the first one verify under the new trust bundle".into())
    }

    /// Submits an event to this cloud, and returns the verified certificate that it is SEALED.
    async fn seal(&self, cloud: &'static str, id: &str, payload: &str) -> Result<Vec<u8>, String> {
        let (context, trust) = (self.context()?, self.trust()?);
        let (client, signer, route, draft) = (connect(&context)?, signer(&context)?, only(cloud), draft(id, payload));
        let attempt = || async {
            own(client.one_cloud(&route).submit_and_wait(&signer, &draft, (Wait::Sealed, SEALED_WAIT)).await)?;
            let certificate = own(client.one_cloud(&route).certificate(signer.tenant(), &draft.key).await)?;
            expect_sealed(&certificate, &trust).map(|()| certificate.to_vec())
        };
        self.wait_for(&format!("event {id}"), attempt).await
    }

    /// The bundle that an operator would hand out now, checked as an outsider checks it.
    fn trust(&self) -> Result<TrustBundle, String> {
        read_trust(&std::fs::read(self.folder.path().join("trust.json")).map_err(text)?, None).map_err(text)
    }
}

pub(crate) fn draft(id: &str, payload: &str) -> Draft {
    Draft {
        key: EventKey::new(SOURCE, id).expect("the id is printable"),
        content_type: "application/json".into(),
        payload: Payload::Json(to_raw_value(payload).expect("a string is plain JSON")),
        supersedes: None,
    }
}

pub(crate) async fn status(client: &Client, cloud: &'static str) -> Result<NodeStatus, String> {
    own(client.one_cloud(&only(cloud)).json(&Call::get(&["v1", "status"])).await)
}

/// Each rehearsal in one cluster needs ids of its own.
fn event_id(name: &str) -> String {
    format!("{name}-{}", tercet::clock::now().0)
}

fn others(cloud: &'static str) -> impl Iterator<Item = &'static str> {
    CLOUDS.into_iter().filter(move |other| *other != cloud)
}

fn expect_sealed(certificate: &[u8], trust: &TrustBundle) -> Result<(), String> {
    match verify(certificate, trust).map_err(text)? {
        Checked::Certificate(event) if Wait::Sealed.is_met_by(event.level) => Ok(()),
        _ => Err("it is not SEALED".into()),
    }
}

/// Fails unless each judge reports that the cloud is convicted, or that it is not, and convicts no other cloud.
async fn expect_verdict(client: &Client, judges: &[&'static str], cloud: &str, convicted: bool) -> Result<(), String> {
    for &judge in judges {
        for seen in status(client, judge).await?.clouds {
            if seen.convicted != (convicted && seen.cloud.as_str() == cloud) {
                let verdict = if seen.convicted { "has convicted" } else { "has not convicted" };
                return Err(format!("{judge} {verdict} {}", seen.cloud));
            }
        }
    }
    Ok(())
}

/// Evidence of earlier rehearsals stays listed, and is skipped.
async fn evidence_against(client: &Client, route: &Route, cloud: &str, trust: &TrustBundle) -> Result<Vec<u8>, String> {
    for listed in own(client.one_cloud(route).evidence_list().await)? {
        let bytes = own(client.one_cloud(route).evidence(&listed.id).await)?;
        if listed.cloud == cloud && !is_against_predecessor(&bytes, trust) {
            return Ok(bytes.to_vec());
        }
    }
    Err(format!("none accuses {cloud}"))
}
