//! Deciding a manual tenant's events at one cloud, and exporting who decided an event.
//!
//! The cloud that shows an event is not believed: a [`WaitingEvent`] has been checked against its content hash and the tenant's
//! signature, and the tenant's keys come from a quorum. So a confirmer signs only what the tenant submitted.

use super::events::event_call;
use super::exports::Proof;
use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::{Error, problem};
use crate::connection::http::{Answer, Call};
use crate::connection::one_cloud::{OneCloud, Reply, ReplyError};
use crate::register::objects::{Author, parse_spec, waiting};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::{StreamExt, stream};
use reqwest::Method;
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
pub use tercet_api::confirmers::{Confirmation, EventAnswer, MAX_WAITING_PAGE, describe};
use tercet_api::confirmers::{DecisionsAnswer, DecisionsRequest, MAX_CORRECTIONS, Related, WaitingEvents};
use tercet_api::content::EventContent;
use tercet_api::events::{Envelope, Event, is_final};
use tercet_api::unverified::Unverified;
use tercet_core::accounts::{ACCOUNT, Account};
use tercet_core::certificate::{Certificate, TrustBundle};
use tercet_core::confirmers::{
    CONFIRMERS, ConfirmersSpec, Decision, Export, MAX_DECISIONS, SignedDecision, Subject, confirmers_id,
};
pub use tercet_core::confirmers::{MAX_REASON_BYTES, Verdict};
use tercet_core::content::Content;
use tercet_core::declared::ObjectId;
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, EventKey, FedId, Hash, Tag, TenantId};
use tercet_core::index::Obsolete;
use tercet_core::quote::{Command, shown};
use tercet_core::rejection::Code;
use tercet_core::signature::PublicKey;
use tercet_core::tenants::TenantSpec;
use tercet_core::time::WallMillis;
use tercet_core::withdrawal;
use tokio::sync::OnceCell;

/// The versions of a tenant that are searched for a key that signed a waiting event, and was removed since.
const TENANT_VERSIONS: usize = 100;
/// The unsigned decisions that are sent at once. Each takes a request.
const UNSIGNED_AT_ONCE: usize = 16;
/// The most decisions on one waiting event that are checked. An honest cloud shows a few.
const MAX_RELATED_DECISIONS: usize = 16;
/// How far the clock of a cloud that calls an event expired may be ahead of this machine's.
const CLOCK_LEAD_MS: u64 = 300_000;

/// An event that its tenant has submitted. As JSON, it is what `tercet event review` gives to a program.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct WaitingEvent {
    /// The tenant that owns the event.
    #[cfg_attr(feature = "schemas", schema(value_type = tercet_api::schemas::Name))]
    pub tenant: TenantId,
    /// The event's source and id.
    #[serde(flatten)]
    #[cfg_attr(feature = "schemas", schema(value_type = tercet_api::schemas::Key))]
    pub key: EventKey,
    /// The CloudEvents attributes other than id and source.
    pub attributes: BTreeMap<String, String>,
    /// The payload's media type.
    pub content_type: String,
    /// A JSON payload.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<serde_json::Value>))]
    pub payload: Option<Box<RawValue>>,
    /// Any other payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_base64: Option<String>,
    /// The earlier event that this one supersedes.
    #[cfg_attr(feature = "schemas", schema(value_type = Option<tercet_api::schemas::Key>))]
    pub supersedes: Option<EventKey>,
    /// The hash of all the fields above.
    #[cfg_attr(feature = "schemas", schema(value_type = tercet_api::schemas::HashHex))]
    pub content_hash: Hash,
    /// The event's name in the logs. It is the cloud's word, like `created_at`.
    #[cfg_attr(feature = "schemas", schema(value_type = tercet_api::schemas::HashHex))]
    pub tag: Tag,
    /// When the first cloud accepted the event, in RFC 3339.
    pub created_at: String,
    /// The other confirmers' decisions on this content. Their signatures are checked, but whose key made them is the cloud's word.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<tercet_api::schemas::ConfirmerDecision>))]
    pub decisions: Vec<Decision>,
    /// The events that supersede this one, which the tenant has signed and nobody has finally rejected.
    pub superseded_by: Vec<EventContent>,
    /// Why the event can only be rejected: it is superseded, withdrawn or past its deadline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub must_reject: Option<String>,
    /// Whether the event is FINAL already, and waits only because it has no certificate: one of its voters was replaced. It is the cloud's word.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<bool>))]
    pub lacks_certificate: bool,
}

/// One page of the events that wait at a cloud, oldest first.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct WaitingPage {
    /// It may be empty although more follow.
    pub events: Vec<WaitingEvent>,
    /// Why each other event of the page is left out. An honest cloud has none.
    pub refused: Vec<Error>,
    /// Where the next page begins, or later the newer events.
    pub next: u64,
    /// Whether more events may wait already.
    pub has_more: bool,
}

/// A verdict on one content of an event, before it is signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice {
    /// The event's source and id.
    pub event: EventKey,
    /// The event's tag.
    pub tag: Tag,
    /// The content that is decided.
    pub content_hash: Hash,
    /// Whether it is confirmed or rejected.
    pub verdict: Verdict,
    /// Why. It may be empty, and is stored only in a tenant with confirmers.
    pub reason: String,
}

impl WaitingEvent {
    /// A payload that is not JSON, if it is UTF-8.
    pub fn text(&self) -> Option<String> {
        String::from_utf8(BASE64_STANDARD.decode(self.payload_base64.as_ref()?).ok()?).ok()
    }

    /// The rejection of an event that can only be rejected.
    pub fn forced_choice(&self) -> Option<Choice> {
        self.must_reject.as_ref().map(|why| self.choice(Verdict::Reject, why))
    }

    /// Says why an event that the cloud calls FINAL waits.
    pub fn why_offered(&self) -> Option<&'static str> {
        self.lacks_certificate.then_some(
            "This cloud says that the event is FINAL with the vote of a replaced cloud, and gets a certificate only if you confirm it too.",
        )
    }

    /// The content, without what the cloud says about it.
    pub fn content(&self) -> EventContent {
        let payload = match &self.payload {
            Some(json) => json.get().as_bytes().to_vec(),
            None => self.payload_base64.iter().flat_map(|encoded| BASE64_STANDARD.decode(encoded)).flatten().collect(),
        };
        EventContent::from(&Content {
            tenant: self.tenant.clone(),
            key: self.key.clone(),
            attributes: self.attributes.clone().into_iter().collect(),
            content_type: self.content_type.clone(),
            payload,
            supersedes: self.supersedes.clone(),
        })
    }

    /// A verdict on exactly this content.
    pub fn choice(&self, verdict: Verdict, reason: impl Into<String>) -> Choice {
        let (event, tag, content_hash) = (self.key.clone(), self.tag, self.content_hash);
        Choice { event, tag, content_hash, verdict, reason: reason.into() }
    }
}

/// Reads and decides the events of one manual tenant at one cloud.
pub struct Reviewer {
    cloud: OneCloud,
    fed: FedId,
    tenant: TenantId,
    author: Result<Arc<Author>, Error>,
    has_confirmers: OnceCell<bool>,
    account: OnceCell<String>,
}

impl Reviewer {
    /// `author` has the confirmer's key, or says why there is none. Only a decision in a tenant with confirmers needs it.
    pub fn new(
        client: &Client,
        fed: FedId,
        tenant: TenantId,
        cloud: &CloudId,
        author: Result<Arc<Author>, Error>,
    ) -> Self {
        let (has_confirmers, account) = Default::default();
        Self { cloud: client.only(cloud), fed, tenant, author, has_confirmers, account }
    }

    /// Reads the events that wait for this cloud's decision, from a position on. The first is 0.
    pub async fn waiting(&self, after: u64, limit: usize) -> Result<WaitingPage, Error> {
        self.waiting_within(after, limit, Duration::ZERO).await
    }

    /// Like [`Self::waiting`], but if there is none, the cloud waits so long for news.
    pub async fn waiting_within(&self, after: u64, limit: usize, wait: Duration) -> Result<WaitingPage, Error> {
        let WaitingEvents { events, related, next, has_more, .. } = self.page_within(after, limit, wait).await?;
        if has_more && next <= after {
            return Err(Error::protocol(self.cloud.first(), "its list of waiting events does not advance"));
        }
        let mut page = WaitingPage { events: Vec::new(), refused: Vec::new(), next, has_more };
        let mut keys = None;
        let mut related = related.into_iter();
        for event in events {
            let lacks_certificate = event.level >= Level::Final;
            match self.check(event, related.next().unwrap_or_default(), None, &mut keys).await? {
                Ok(event) => page.events.push(WaitingEvent { lacks_certificate, ..event }),
                Err(refusal) => page.refused.push(refusal),
            }
        }
        Ok(page)
    }

    /// Reads one event. `content` is needed if the cloud holds several.
    pub async fn event(&self, key: &EventKey, content: Option<Hash>) -> Result<WaitingEvent, Error> {
        let answer = self.cloud.event_with_confirmation(&self.tenant, key).await?;
        let event = answer.believe("its content is checked against the tenant's signature").event;
        if let (None, [_, _, ..]) = (content, &event.contents[..]) {
            let hashes = Vec::from_iter(event.contents.iter().map(|it| it.content_hash.to_string())).join(", ");
            return Err(Error::Invalid(format!(
                "{key} has several contents; set the content hash (--content-hash) to one of {hashes}"
            )));
        }
        let related = self.related(&event).await?;
        let event = self.check(event, related, content, &mut None).await??;
        if event.key == *key { Ok(event) } else { Err(self.refusal(key.id(), "is another event")) }
    }

    /// Whether decisions are signed and stored. Otherwise any operator of the tenant decides.
    pub async fn has_confirmers(&self) -> Result<bool, Error> {
        let ask = async || Ok::<_, Error>(self.page(u64::MAX, 1).await?.confirmers.is_some());
        self.has_confirmers.get_or_try_init(ask).await.copied()
    }

    /// Fails if the tenant has confirmers, and the author is not among this cloud's.
    pub async fn expect_confirmer(&self) -> Result<(), Error> {
        let Some(named) = self.page(u64::MAX, 1).await?.confirmers else { return Ok(()) };
        let (account, tenant, cloud) = (self.find_account().await?, &self.tenant, self.cloud.first());
        if named.iter().any(|name| name.as_str() == account) {
            return Ok(());
        }
        let why = format!("{account} does not confirm events of tenant {tenant} at {cloud}");
        Err(Error::Refused(problem(
            Code::Forbidden,
            format!(
                "{why}; `{}` says who does",
                Command::new("tercet get confirmers").arg(format!("{tenant}/{cloud}"))
            ),
        )))
    }

    /// Has this cloud vote as the choices say, and returns a result for each. Repeating a choice is safe.
    pub async fn decide(&self, choices: &[Choice]) -> Result<Vec<Result<(), Error>>, Error> {
        if !self.has_confirmers().await? {
            let unsigned = Vec::from_iter(choices.iter().map(|choice| self.decide_unsigned(choice)));
            return Ok(stream::iter(unsigned).buffered(UNSIGNED_AT_ONCE).collect().await);
        }
        let mut results = Vec::with_capacity(choices.len());
        for choices in choices.chunks(MAX_DECISIONS) {
            results.extend(self.decide_signed(choices).await?);
        }
        Ok(results)
    }

    async fn decide_unsigned(&self, choice: &Choice) -> Result<(), Error> {
        let confirms = choice.verdict == Verdict::Confirm;
        Ok(self.cloud.decide(&self.tenant, &choice.event, confirms, Some(choice.content_hash)).await.map(drop)?)
    }

    async fn decide_signed(&self, choices: &[Choice]) -> Result<Vec<Result<(), Error>>, Error> {
        let (author, account, cloud) =
            (self.author.clone()?, self.account.get_or_try_init(|| self.find_account()).await?, self.cloud.first());
        let (mut decisions, mut results) = (Vec::new(), Vec::new());
        for Choice { event, tag, content_hash, verdict, reason } in choices.iter().cloned() {
            let (cloud, account, at) = (cloud.clone(), account.clone(), crate::clock::now());
            let decision = Decision { event, tag, content_hash, cloud, verdict, reason, account, at };
            results.push(author.sign_decision(&self.tenant, decision)?.map(|signed| decisions.push(signed)));
        }
        let (path, sent) = (["v1", "tenants", self.tenant.as_str(), "decisions"], decisions.len());
        let call = Call::new(Method::POST, &path).json(&DecisionsRequest { decisions });
        let parse = move |answer: Answer| match answer.json::<DecisionsAnswer>()?.refusals {
            refusals if refusals.len() == sent => Ok(refusals),
            refusals => Err(Error::protocol(answer.node, format!("{} results for {sent} decisions", refusals.len()))),
        };
        let refusals = self.cloud.parsed(&call, parse).await?.believe("it is about this cloud's own votes");
        for (result, refusal) in results.iter_mut().filter(|result| result.is_ok()).zip(refusals) {
            let named = |problem| ReplyError::from(Unverified::new(cloud, Error::Refused(Box::new(problem)))).into();
            *result = refusal.map(named).map_or(Ok(()), Err);
        }
        Ok(results)
    }

    async fn page(&self, after: u64, limit: usize) -> Result<WaitingEvents, Error> {
        self.page_within(after, limit, Duration::ZERO).await
    }

    async fn page_within(&self, after: u64, limit: usize, wait: Duration) -> Result<WaitingEvents, Error> {
        let call = Call::get(&["v1", "tenants", self.tenant.as_str(), "waiting"]).query("after", after);
        let call = call.query("limit", limit.min(MAX_WAITING_PAGE));
        let call = if wait.is_zero() { call } else { waiting(call, wait) };
        let patience = self.cloud.client().patience();
        let patience = Patience { total: patience.total.map(|total| total + 2 * wait), ..patience };
        let page = self.cloud.with_patience(patience).json(&call).await?;
        Ok(page
            .believe("each event is checked against the tenant's signature; the rest affects only this cloud's votes"))
    }

    /// What the list of waiting events says about one of them.
    async fn related(&self, event: &Event) -> Result<Related, Error> {
        let Some(seq) = event.seq.filter(|_| event.level != Level::Quarantined) else { return Ok(Related::default()) };
        let WaitingEvents { events, related, .. } = self.page(seq.saturating_sub(1), 1).await?;
        Ok(events.iter().zip(related).find(|(listed, _)| listed.tag == event.tag).map(|(_, it)| it).unwrap_or_default())
    }

    /// The account that has the author's key.
    async fn find_account(&self) -> Result<String, Error> {
        self.cloud.client().account_with(&self.author.clone()?.public()).await
    }

    /// Checks one content of an event: `wanted`, or else the FINAL or the first one. The outer error is about the tenant's keys.
    async fn check(
        &self,
        event: Event,
        related: Related,
        wanted: Option<Hash>,
        keys: &mut Option<Keys>,
    ) -> Result<Result<WaitingEvent, Error>, Error> {
        let refuse = |why| Ok(Err(self.refusal(&event.id, why)));
        let wanted = wanted.or(event.content_hash.filter(|_| event.level >= Level::Final));
        let Some(envelope) = event.contents.iter().find(|it| wanted.is_none_or(|hash| it.content_hash == hash)) else {
            return refuse("lacks that content");
        };
        let content = content_of(envelope).filter(|content| content.tenant == self.tenant);
        let Some((content, tag)) = content.zip(event.tag.parse().ok()) else {
            return refuse("does not match its content hash");
        };
        let keys = match keys {
            Some(keys) => keys,
            None => keys.insert(Keys::of(self.cloud.client(), &self.tenant).await?),
        };
        if !self.is_signed(envelope, keys).await? {
            return refuse("is not signed by its tenant");
        }

        // Without these checks, the cloud could make its confirmer reject any event, by inventing a correction or a rejection.
        let (mut superseded_by, mut obsolete) = (Vec::new(), None);
        for correction in related.superseded_by.iter().take(MAX_CORRECTIONS) {
            let is_about = |it: &Content| it.tenant == self.tenant && it.supersedes.as_ref() == Some(&content.key);
            if let Some(correcting) = content_of(correction).filter(is_about)
                && self.is_signed(correction, keys).await?
            {
                superseded_by.push(EventContent::from(&correcting));
                obsolete.get_or_insert(Obsolete::Superseded(Some(correcting.key)));
            }
        }
        let withdraws = |it: &&Envelope| content_of(it) == Some(withdrawal::content(&self.tenant, &tag));
        if let Some(withdrawal) = related.withdrawal.as_ref().filter(withdraws)
            && self.is_signed(withdrawal, keys).await?
        {
            obsolete.get_or_insert(Obsolete::Withdrawn);
        }
        let expired = Obsolete::expired(&content, WallMillis(crate::clock::now().0 + CLOCK_LEAD_MS));
        let obsolete = obsolete.or(expired.filter(|_| related.expired));

        // A renewed cloud has to repeat the decision that it has stored, and a FINAL event counts anyway.
        let is_stored = related.decisions.iter().any(|it| it.decision.cloud == *self.cloud.first());
        let must_reject = obsolete.filter(|_| event.level == Level::Pending && !is_stored).map(|why| why.to_string());

        let is_valid = |signed: &SignedDecision| {
            signed.decision.content_hash == envelope.content_hash && signed.verify(&self.fed, &self.tenant).is_ok()
        };
        let decisions = related.decisions.into_iter().take(MAX_RELATED_DECISIONS).filter(is_valid);

        let EventContent { attributes, payload, payload_base64, .. } = EventContent::from(&content);
        Ok(Ok(WaitingEvent {
            tenant: content.tenant,
            key: content.key,
            attributes,
            content_type: content.content_type,
            payload,
            payload_base64,
            supersedes: content.supersedes,
            content_hash: envelope.content_hash,
            tag,
            created_at: envelope.created_at.clone(),
            decisions: decisions.map(|signed| signed.decision).collect(),
            superseded_by,
            must_reject,
            lacks_certificate: false,
        }))
    }

    async fn is_signed(&self, envelope: &Envelope, keys: &mut Keys) -> Result<bool, Error> {
        match &envelope.signature {
            _ if keys.is_unsigned => Ok(true),
            Some(signature) if signature.verify(&self.fed, &envelope.content_hash).is_ok() => {
                keys.has_had(self.cloud.client(), &self.tenant, signature.key()).await
            }
            _ => Ok(false),
        }
    }

    fn refusal(&self, id: &str, why: &str) -> Error {
        let what = format!("what cloud {} shows as event {} {why}", self.cloud.first(), shown(id));
        Error::Refused(problem(Code::BadSignature, format!("{what}, so it is not decided")))
    }
}

/// The keys that may have signed a tenant's waiting events, as a quorum of clouds knows them.
struct Keys {
    is_unsigned: bool,
    known: Vec<PublicKey>,
    has_earlier: bool,
}

impl Keys {
    async fn of(client: &Client, tenant: &TenantId) -> Result<Self, Error> {
        let read = |cloud: OneCloud| async move { Ok(cloud.tenant(tenant).await?.map(|it| (it.unsigned, it.keys))) };
        let (is_unsigned, known) = client.quorum(&format!("the keys of tenant {tenant}"), read).await?.into_inner();
        Ok(Self { is_unsigned, known, has_earlier: false })
    }

    /// An event can wait through a rotation. No honest cloud accepts a new one under a removed key.
    async fn has_had(&mut self, client: &Client, tenant: &TenantId, key: &PublicKey) -> Result<bool, Error> {
        if !self.known.contains(key) && !std::mem::replace(&mut self.has_earlier, true) {
            let id = ObjectId::new("tenant", tenant.as_str());
            if client.agreed_object(&id).await?.is_some() {
                for version in client.agreed_history(&id, TENANT_VERSIONS).await?.iter() {
                    self.known.extend(parse_spec::<TenantSpec>(version)?.keys);
                }
            }
        }
        Ok(self.known.contains(key))
    }
}

/// The content that an envelope shows, if it has the envelope's content hash.
fn content_of(envelope: &Envelope) -> Option<Content> {
    let payloads = match (&envelope.payload, &envelope.payload_base64) {
        (Some(json), _) => vec![json.get().as_bytes().to_vec()],
        (None, Some(encoded)) => vec![BASE64_STANDARD.decode(encoded).ok()?],
        // JSON shows no payload like the payload `null`.
        (None, None) => vec![Vec::new(), b"null".to_vec()],
    };
    let key = EventKey::new(envelope.source.clone(), envelope.event_id.clone()).ok()?;
    let content = |payload| Content {
        tenant: envelope.tenant_id.clone(),
        key: key.clone(),
        attributes: envelope.attributes.clone().into_iter().collect(),
        content_type: envelope.content_type.clone(),
        payload,
        supersedes: envelope.supersedes.clone(),
    };
    payloads.into_iter().map(content).find(|content| content.hash() == envelope.content_hash)
}

impl OneCloud {
    /// Reads an event with its payloads' exact text, and who decides it.
    pub async fn event_with_confirmation(&self, tenant: &TenantId, key: &EventKey) -> Reply<EventAnswer> {
        let parse = |answer: Answer| EventAnswer::parse(&answer.body).map_err(|why| Error::protocol(answer.node, why));
        self.parsed(&event_call(tenant, key, &[]), parse).await
    }
}

impl Client {
    /// The cloud at which the author confirms this tenant's events, if there is one.
    pub async fn confirming_cloud(&self, tenant: &TenantId, author: &Author) -> Result<Option<CloudId>, Error> {
        let account = self.account_with(&author.public()).await?;
        let lists = self.agreed_specs::<ConfirmersSpec>(CONFIRMERS).await?;
        let names_author = |cloud: &&CloudId| {
            let list = lists.get(&confirmers_id(tenant, cloud).name);
            list.is_some_and(|list| list.accounts.iter().any(|name| name.as_str() == account))
        };
        Ok(self.clouds().iter().map(|cloud| &cloud.name).find(names_author).cloned())
    }

    async fn account_with(&self, key: &PublicKey) -> Result<String, Error> {
        let accounts = self.agreed_specs::<Account>(ACCOUNT).await?;
        let own = accounts.into_iter().find(|(_, account)| account.keys.contains(key));
        let unknown = || format!("key {key} is not a key of your account; use a confirmer's access file");
        own.map(|(name, _)| name).ok_or_else(|| Error::Refused(problem(Code::Forbidden, unknown())))
    }

    /// An event that confirmers have confirmed or rejected, with the decisions that a quorum of clouds holds. It fails if those do
    /// not prove the outcome, as when a lying cloud has voted without one.
    pub async fn export_decisions(
        &self,
        trust: &TrustBundle,
        tenant: &TenantId,
        key: &EventKey,
    ) -> Result<Export, Error> {
        let outcome = |EventAnswer { event, confirmation, .. }: EventAnswer| {
            let decisions = confirmation.filter(|it| it.confirmers.is_some()).map(|it| it.decisions);
            let rejection = decisions.iter().flatten().find(|it| it.decision.verdict == Verdict::Reject);
            let rejected = rejection.filter(|_| event.level == Level::Quarantined).map(|it| it.decision.content_hash);
            let rejected = event.contents.iter().find(|it| Some(it.content_hash) == rejected).and_then(content_of);
            (decisions, is_final(event.level), rejected)
        };
        let read = |cloud: OneCloud| async move { Ok(cloud.event_with_confirmation(tenant, key).await?.map(outcome)) };
        let (decisions, is_final, rejected) = self.quorum(&format!("the decisions on {key}"), read).await?.into_inner();
        let decisions = decisions
            .ok_or_else(|| Error::Invalid(format!("{key} has no signed decisions, because no confirmer decides it")))?;
        let (subject, newer) = match rejected {
            Some(content) => (Subject::Rejected(content.into()), None),
            None if is_final => {
                let checked = self.proof(&Route::Any, trust, Proof::Certificate(tenant, key)).await?;
                (Subject::Confirmed(checked.bytes.to_vec()), checked.newer_trust)
            }
            None => {
                return Err(Error::Refused(problem(
                    Code::NotFinal,
                    format!("{key} is still PENDING, so nothing is proven yet"),
                )));
            }
        };
        // The file names the content that won, so a decision on another one proves nothing in it.
        let decided = match &subject {
            Subject::Rejected(content) => Some(content.hash()),
            Subject::Confirmed(bytes) => Certificate::decode(bytes).ok().map(|it| it.content.hash()),
        };
        let decisions = Vec::from_iter(decisions.into_iter().filter(|it| Some(it.decision.content_hash) == decided));
        let keys = Vec::from_iter(decisions.iter().map(|it| (it.decision.cloud.clone(), it.key)));
        let export = Export::new(subject, decisions);
        match export.verify(newer.as_ref().unwrap_or(trust), &keys) {
            Ok(_) => Ok(export),
            Err(refused) => Err(Error::Refused(problem(
                Code::BadSignature,
                format!(
                    "the decisions on {key} do not prove its level: {}; `tercet event get` shows the votes",
                    refused.0
                ),
            ))),
        }
    }
}
