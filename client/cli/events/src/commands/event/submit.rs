//! `tercet event submit`.

use clap::Args;
use serde_json::value::RawValue;
use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;
use tercet::client::Route;
use tercet::events::level_name;
use tercet::events::{BatchItem, Draft, Payload, Receipt, Until, Wait};
use tercet::import::Prepared;
use tercet::standing::{correction_warning, original_levels};
use tercet::{OneCloud, ReplyError};
use tercet_cli_kit::exit::{Failure, NO_QUORUM};
use tercet_cli_kit::meters::warn_at_submission;
use tercet_cli_kit::output;
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, DEFAULT_WAIT, Globals, SignArgs, read_file};
use tercet_cli_kit::stdin;
use tercet_cli_kit::wait::SubmitWait;
use tercet_core::canonical::canonicalise;
use tercet_core::cloudevents::{is_json, to_structured};
use tercet_core::content::Content;
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, EventKey, TenantId};
use tercet_core::index::EXPIRY_TIME;
use tercet_core::quote::option;
use tercet_core::text;

/// How long the other clouds may take to say whether an event is QUARANTINED, as one cloud has answered.
const QUARANTINE_CHECK: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event submit --id order-17 --payload '{\"amount\": 5}'
  tercet event submit --id order-17 --file order.json --wait sealed
  jq .order answer.json | tercet event submit --id order-17 --file -
  tercet event submit --id scan-3 --file scan.pdf --content-type application/pdf
  tercet event submit --id pay-17 --source /shop --type payment --subject order-17 --time 2027-01-04T09:30:00Z --payload 5
  tercet event submit --id new-17 --supersedes order-17 --payload '{\"amount\":6}'

Submitting is idempotent: the same ID with the same content is the same event on every cloud, so it is safe to retry.")]
pub struct Submit {
    /// The event ID, unique within its tenant and source
    #[arg(long, value_name = "ID")]
    id: String,
    /// The event's source
    #[arg(long, value_name = "SOURCE", default_value = "", hide_default_value = true)]
    source: String,
    /// The payload, given inline
    #[arg(long, value_name = "JSON", conflicts_with = "file")]
    payload: Option<String>,
    /// Read the payload from this file; - means stdin
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The payload's media type. JSON is canonicalised (RFC 8785: numbers are doubles); other types are stored byte for
    /// byte
    #[arg(long, value_name = "TYPE", default_value = "application/json")]
    content_type: String,
    /// The CloudEvents type. It makes the event a CloudEvent, which needs a --source
    #[arg(long = "type", value_name = "TYPE", requires = "source")]
    kind: Option<String>,
    /// The CloudEvents subject, such as the account that the event is about
    #[arg(long, value_name = "TEXT", requires = "kind")]
    subject: Option<String>,
    /// When it happened, in RFC 3339. The feed orders by it. It has no default, because a retry must give the same
    #[arg(long, value_name = "TIME", requires = "kind")]
    time: Option<String>,
    /// The deadline, in RFC 3339, after which operators and confirmers can only reject the event
    #[arg(long, value_name = "TIME", requires = "kind")]
    expires: Option<String>,
    #[command(flatten)]
    wait: SubmitWait,
    /// Submit only to this cloud, without failover
    #[arg(long, value_name = "CLOUD")]
    at: Option<CloudId>,
    /// The ID of an earlier event that this one corrects. If that waits for a decision, it can then only be rejected. Usage that it reported stays
    #[arg(long, value_name = "ID")]
    supersedes: Option<String>,
    /// The source of the superseded event [default: the same source]
    #[arg(long, value_name = "SOURCE", requires = "supersedes")]
    supersedes_source: Option<String>,
    #[command(flatten)]
    sign: SignArgs,
}

pub async fn run(globals: &Globals, command: Submit) -> Result<(), Failure> {
    let draft = command.draft()?;
    let context = globals.context()?;
    let signer = command.sign.signer(&context)?;
    let client = globals.interactive(&context, DEFAULT_TIMEOUT)?;
    let route = command.at.clone().map_or(Route::Any, Route::Only);
    let tenant = signer.tenant();
    let cloud_event = command.cloud_event(&draft, tenant)?;
    let content = Cell::new(cloud_event.as_ref().map_or(draft.content(tenant)?.hash(), |item| item.content));
    let submit = async |cloud: OneCloud| {
        let Some(item) = &cloud_event else { return cloud.submit(&signer, &draft).await };
        let accepted = cloud.submit_each(&signer, &[(&draft.key, item)], None).await?.remove(0)?;
        // A quorum may hold the same event with another spelling of its time.
        content.set(accepted.content);
        Ok(accepted.receipt)
    };

    let (receipt, until) = tokio::join!(submit(client.one_cloud(&route)), command.wait.until(&client, tenant));
    let receipt = receipt.map_err(|error| not_accepted(error, &draft))?;
    let mut original_level = None;
    if let Some(original) = &draft.supersedes {
        warn_at_submission(globals, &client, tenant).await;
        original_level = original_levels(&client, tenant, &[original]).await.remove(original);
        original_level
            .and_then(|level| correction_warning(original, level))
            .into_iter()
            .for_each(|it| globals.warn(it));
    }

    let said = receipt.as_ref().believe("QUARANTINED is checked with a quorum").level;
    let (awaited, limit) = match until {
        Until::Accepted if said == Level::Quarantined => (Until::Stored, QUARANTINE_CHECK),
        Until::Accepted => return globals.show(receipt.map(|receipt| Shown { receipt, original_level }), draw),
        until => (until, DEFAULT_WAIT),
    };

    let (event, limit) = ((tenant, &draft.key, content.get()), globals.timeout.unwrap_or(limit));
    let reached = super::reach(&client, event, submit, (awaited, limit), command.at.is_none()).await;
    let level = *reached.as_ref().unwrap_or(&Level::Pending);
    globals.show(receipt.map(|receipt| Shown { receipt: Receipt { level, ..receipt }, original_level }), draw)?;

    let wait = match (awaited, reached?) {
        (Until::Level(wait), level) if !wait.is_met_by(level) => wait,
        (_, Level::Quarantined) => Wait::Final,
        _ => return Ok(()),
    };
    Err(super::missed(globals, &client, (&command.sign.tenant, tenant, &draft.key), wait, level).await)
}

fn not_accepted(error: ReplyError, draft: &Draft) -> Failure {
    let is_certain = error.certain().is_some();
    let mut failure = Failure::from(error).with_key(&draft.key);

    // A lone cloud may only lag behind.
    if failure.is("missing_reference") && !is_certain {
        return Failure::new(NO_QUORUM, format!("no second cloud confirms this: {}", failure.message));
    }

    // The server advises a new id. Without the link, confirmers and consumers would see two unrelated events.
    if failure.is("id_reuse") && draft.supersedes.is_none() {
        let link = option("--supersedes", draft.key.id());
        failure.message += &format!(". If it corrects that event, also pass {link}");
    }
    failure
}

impl Submit {
    /// The draft as a CloudEvent, if it has a type. It is read like a line of an import, so both give the same content.
    fn cloud_event(&self, draft: &Draft, tenant: &TenantId) -> Result<Option<BatchItem>, Failure> {
        let given =
            [(EXPIRY_TIME, &self.expires), ("subject", &self.subject), ("time", &self.time), ("type", &self.kind)];
        let attributes =
            given.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))).collect();
        let Some(json) = to_structured(&Content { attributes, ..draft.content(tenant)? }) else { return Ok(None) };
        let prepared = Prepared::new(tenant, 1, &String::from_utf8_lossy(&json));
        Ok(Some(prepared.map_err(|bad| Failure::usage(format!("invalid CloudEvent: {}", bad.why)))?.item))
    }

    fn draft(&self) -> Result<Draft, Failure> {
        let key = EventKey::new(self.source.clone(), self.id.clone())?;
        let bytes = match (&self.payload, &self.file) {
            (Some(text), _) => Some(text.clone().into_bytes()),
            (None, Some(path)) => Some(read_file(path)?),
            (None, None) if stdin::is_piped() => {
                let what = "data is piped to stdin, but no option reads it";
                let how = "add `--file -` to submit it as the payload, or `< /dev/null` for an event without a payload";
                return Err(Failure::usage(format!("{what}: {how}")));
            }
            (None, None) => None,
        };
        let payload = match bytes {
            None => Payload::None,
            Some(bytes) if is_json(&self.content_type.to_ascii_lowercase()) => {
                let text = text::decode(&bytes).map_err(|error| Failure::usage(format!("invalid payload: {error}")))?;
                let raw = RawValue::from_string(text.into_owned()).map_err(|error| {
                    Failure::usage(format!("the payload is not JSON: {error}; for other payloads pass --content-type"))
                })?;
                // Refuse JSON that RFC 8785 cannot canonicalize, such as 1e400, because no cloud would accept it.
                canonicalise(raw.get().as_bytes())
                    .map_err(|error| Failure::usage(format!("invalid payload: {error}")))?;
                Payload::Json(raw)
            }
            Some(bytes) => Payload::Bytes(bytes),
        };
        let supersedes = self.supersedes.clone().map(|id| {
            let source = self.supersedes_source.clone().unwrap_or_else(|| self.source.clone());
            EventKey::new(source, id)
        });
        Ok(Draft { key, content_type: self.content_type.clone(), payload, supersedes: supersedes.transpose()? })
    }
}

#[derive(serde::Serialize)]
#[serde(rename_all = "camelCase")]
struct Shown {
    #[serde(flatten)]
    receipt: Receipt,
    /// The level of the event that this one corrects, as a quorum gives it.
    #[serde(skip_serializing_if = "Option::is_none")]
    original_level: Option<Level>,
}

fn draw(Shown { receipt, original_level }: &Shown) -> String {
    output::fields(&[
        ("id", receipt.id.clone()),
        ("source", receipt.source.clone()),
        ("tenant", receipt.tenant.to_string()),
        ("level", output::level(receipt.level)),
        ("original", original_level.map(level_name).unwrap_or_default().into()),
        ("new", if receipt.new { "yes" } else { "no, it already existed" }.into()),
        ("origin", receipt.origin_cloud.to_string()),
        ("content hash", receipt.content_hash.to_string()),
        ("hash", receipt.hash.to_string()),
    ])
}
