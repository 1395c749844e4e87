//! A drill's counts and its verdict. The size of a report does not grow with the number of requests.

use crate::PROVIDERS;
use crate::auditor::Finding;
use crate::plan::{Liar, Plan};
use crate::provider::Provider;
use serde::{Deserialize, Serialize};

/// The most slices that a run is cut into for its picture.
const MAX_SLICES: u64 = 50;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub id: String,
    pub started_at: String,
    pub plan: Plan,
    pub liar: Liar,
    pub counts: Counts,
    /// The number of answers that the Byzantine provider flipped.
    pub lies: u64,
    /// Requests on which the two honest providers agreed.
    pub agreed: u64,
    /// The requests whose result contradicted the two honest providers although they agreed.
    pub overturned: u64,
    /// The time during which requests were in flight. It excludes starting processes and waiting for a federation.
    pub total_ms: f64,
    /// The mean time from sending a request to receiving its 204.
    pub mean_ms: f64,
    /// The source of the events, if the findings were recorded.
    pub recorded_as: Option<String>,
    #[serde(skip)]
    pub(crate) slices: Vec<Counts>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub total: u64,
    pub initiations: [u64; PROVIDERS],
    pub successes: u64,
    pub failures: u64,
}

/// Whether a drill passed, and the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Verdict {
    pub passed: bool,
    pub reason: String,
}

impl Verdict {
    /// `PASS` or `FAIL`.
    pub fn word(&self) -> &'static str {
        if self.passed { "PASS" } else { "FAIL" }
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}: {}", self.word(), self.reason)
    }
}

impl Report {
    pub fn new(id: String, started_at: String, plan: Plan) -> Self {
        Self {
            id,
            started_at,
            plan,
            liar: plan.liar(),
            counts: Counts::default(),
            lies: 0,
            agreed: 0,
            overturned: 0,
            total_ms: 0.0,
            mean_ms: 0.0,
            recorded_as: None,
            slices: vec![Counts::default(); plan.requests.min(MAX_SLICES) as usize],
        }
    }

    /// Counts the finding on the plan's request with this index.
    pub fn add(&mut self, index: u64, finding: &Finding) {
        self.counts.add(finding);
        let slice = index * self.slices.len() as u64 / self.plan.requests;
        self.slices[slice as usize].add(finding);
        let mut answers = finding.initiated;
        answers.swap(0, self.liar.provider - 1);
        let [liar, one, other] = answers;
        let honest = Provider::new(self.plan.seed, self.liar.provider, None).honest_answer(&finding.notice);
        self.lies += u64::from(liar == Some(!honest));
        if one == other {
            self.agreed += 1;
            self.overturned += u64::from(one != Some(finding.success));
        }
    }

    pub fn verdict(&self) -> Verdict {
        let reason = match self.overturned {
            0 => "every result on which the two honest providers agreed was upheld".into(),
            count => format!("with a quorum of {}, the lying provider overturned {count} results", self.plan.quorum),
        };
        Verdict { passed: self.overturned == 0, reason }
    }

    /// Names and values for people, the same on the terminal and on the page.
    pub fn fields(&self) -> Vec<(&'static str, String)> {
        let Self { plan, liar, .. } = self;
        let failover = match plan.failover_at {
            at if at < plan.requests => format!("at request {at}, from region A to B"),
            _ => "none".into(),
        };
        let rate = self.counts.total as f64 * 1000.0 / self.total_ms;
        let mut fields = self.counts.fields();
        fields.extend([
            ("quorum", format!("{} of {PROVIDERS}", plan.quorum)),
            ("seed", plan.seed.to_string()),
            ("failover", failover),
            ("liar", format!("provider {} from request {}; answers flipped: {}", liar.provider, liar.from, self.lies)),
            (
                "overturned",
                format!("{} of {} results on which the honest providers agreed", self.overturned, self.agreed),
            ),
            ("total time", format!("{:.2} s, {rate:.0} requests/s", self.total_ms / 1000.0)),
            ("mean time", format!("{:.2} ms from a request to its 204", self.mean_ms)),
        ]);
        fields.extend(self.recorded_as.iter().map(|source| ("recorded", format!("FINAL, with the source {source}"))));
        fields.push(("verdict", self.verdict().to_string()));
        fields
    }
}

impl Counts {
    pub fn add(&mut self, finding: &Finding) {
        self.total += 1;
        for (count, answer) in self.initiations.iter_mut().zip(finding.initiated) {
            *count += u64::from(answer == Some(true));
        }
        self.successes += u64::from(finding.success);
        self.failures += u64::from(!finding.success);
    }

    pub fn fields(&self) -> Vec<(&'static str, String)> {
        let each = self.initiations.iter().zip(1..).map(|(count, number)| format!("{count} by provider {number}"));
        vec![
            ("requests", self.total.to_string()),
            ("initiations", each.collect::<Vec<_>>().join(", ")),
            ("successes", self.successes.to_string()),
            ("failures", self.failures.to_string()),
        ]
    }
}
