//! The client of the register: reads objects and their history, and submits changes. A change is signed with an account key, and any
//! cloud accepts it. Submitting is idempotent, so the client sends it to every cloud until a quorum has it in force or refuses it.

use crate::connection::agreed::{Agreed, GRACE, has_answered};
use crate::connection::client::{Client, Patience, Route};
use crate::connection::context::{Context, read_signing_key};
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use futures::TryStreamExt;
use reqwest::Method;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;
use tercet_api::dry_runs::DryRunRequest;
use tercet_api::objects::{ChangeAnswer, ChangeRequest, MAX_OBJECTS, Object, Objects, Secret, Standing};
use tercet_api::unverified::Unverified;
use tercet_core::billing::invoices::CANCELLATION;
use tercet_core::confirmers::{Decision, SignedDecision};
use tercet_core::content::TenantSecret;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{CloudId, FedId, Hash, RequestId, TenantId};
use tercet_core::register::change::{Change, Operation, secret_content};
use tercet_core::roots::RootSignature;
use tercet_core::signature::{PublicKey, SigningKey};
use tercet_core::tenants::TenantSignature;
use tokio::time::Instant;

/// The environment variable that names the account's key file. A path from the caller overrides it.
pub const KEY_ENV: &str = "TERCET_ACCOUNT_KEY";
/// The default name of the account's key file, next to the context.
pub const KEY_FILE: &str = "account.key";
/// How long one request waits for a change to come into force.
const TURN: Duration = Duration::from_secs(3);

/// The signer of changes: an account's key in one cluster.
#[derive(Debug, Clone)]
pub struct Author {
    fed: FedId,
    pub(crate) key: SigningKey,
    /// Clouds' root keys, which together can act as an administrator.
    roots: Vec<(CloudId, SigningKey)>,
}

/// A change before it is signed. Its operations are applied atomically.
#[derive(Debug, Clone, Default)]
pub struct Draft {
    /// The register's height when the author read it (`height` of an answer). The change expires 10,000 blocks later, but not within seven days.
    pub after: u64,
    /// The objects to write or delete. [`Edit::operation`](crate::plan::Edit::operation) builds one.
    pub operations: Vec<Operation>,
    /// The secrets that the operations name by hash and that the clouds do not have yet.
    pub secrets: Vec<[u8; 32]>,
    /// The reason for the change, shown in the history.
    pub why: String,
}

impl Author {
    /// An author that signs changes of this federation with an account's key.
    pub fn new(fed: FedId, key: SigningKey) -> Self {
        Self { fed, key, roots: Vec::new() }
    }

    /// Also signs with clouds' root keys. A quorum of them may do anything, even if the author's key belongs to no
    /// account.
    #[must_use]
    pub fn with_roots(self, roots: Vec<(CloudId, SigningKey)>) -> Self {
        Self { roots, ..self }
    }

    /// Loads the author's key from the given file, else from the file that the environment names, else from the one
    /// beside the context.
    pub fn of(context: &Context, key: Option<&Path>) -> Result<Self, Error> {
        let path = key_path(context, key);
        if !path.exists() {
            let why = format!(
                "there is no account key at {}; ask an administrator for one (`tercet account create NAME`), or pass the path of \
                 yours with --account-key",
                path.display()
            );
            return Err(Error::Invalid(why));
        }
        let key = context.access_file_at(&path)?.map_or_else(|| read_signing_key(&path), |file| file.account_key())?;
        Ok(Self::new(context.trust_bundle()?.genesis.fed_id(), key))
    }

    /// The public key of the account.
    pub fn public(&self) -> PublicKey {
        self.key.public()
    }

    /// The outer error is the key's, and the inner one is about this decision alone.
    pub(crate) fn sign_decision(
        &self,
        tenant: &TenantId,
        decision: Decision,
    ) -> Result<Result<SignedDecision, Error>, Error> {
        Ok(self.key.checked(|key| decision.sign(&self.fed, tenant, key))?.map_err(Error::Invalid))
    }

    pub(crate) fn signature(&self, content: &Hash) -> Result<TenantSignature, Error> {
        Ok(self.key.checked(|key| TenantSignature::sign(&self.fed, content, key))?)
    }

    /// Returns the id of the change, and the request that submits it.
    pub(crate) fn sign(&self, draft: Draft) -> Result<(Hash, ChangeRequest), Error> {
        let Draft { after, operations, secrets, why } = draft;
        let mut change = Change {
            after,
            key: self.key.public(),
            nonce: RequestId(crate::random()),
            operations,
            roots: Vec::new(),
            why,
        };
        if !self.roots.is_empty() {
            change.roots = sign_with_roots(&self.roots, &change.root_message(&self.fed))?;
        }

        let secret = |secret| {
            Ok(Secret { signature: self.signature(&secret_content(&secret).hash())?, secret: TenantSecret(secret) })
        };
        let content = change.content();
        let request = ChangeRequest {
            signature: self.signature(&content.hash())?,
            change: serde_json::to_value(&change).expect("changes are plain JSON"),
            secrets: secrets.into_iter().map(secret).collect::<Result<_, Error>>()?,
        };
        Ok((content.key.id().parse().expect("the id of a change is a hash"), request))
    }
}

pub(crate) fn sign_with_roots(roots: &[(CloudId, SigningKey)], message: &[u8]) -> Result<Vec<RootSignature>, Error> {
    let sign = |(cloud, key): &(CloudId, SigningKey)| {
        Ok(RootSignature { cloud: cloud.clone(), signature: key.try_sign(message)? })
    };
    roots.iter().map(sign).collect()
}

/// The path of the account's key: the given one, else the environment's, else the access file or the default beside the context.
pub fn key_path(context: &Context, given: Option<&Path>) -> PathBuf {
    let named = given.map(Path::to_owned).or_else(|| std::env::var_os(KEY_ENV).map(PathBuf::from));
    let default = || if context.is_access_file() { context.path.clone() } else { context.folder().join(KEY_FILE) };
    named.filter(|path| !path.as_os_str().is_empty()).unwrap_or_else(default)
}

/// Deserializes an object's spec. The error names the object.
pub fn parse_spec<T: DeserializeOwned>(object: &Object) -> Result<T, Error> {
    T::deserialize(object.spec.as_ref().unwrap_or(&serde_json::Value::Null)).map_err(|error| unreadable(object, &error))
}

/// Like [`parse_spec`], but ignores the fields of later versions. Do not write the result back.
pub fn read_spec<T: DeserializeOwned>(object: &Object) -> Result<T, Error> {
    let spec = object.spec.as_ref().unwrap_or(&serde_json::Value::Null);
    tercet_api::tolerant::from_value(spec).map_err(|error| unreadable(object, &error))
}

fn unreadable(object: &Object, error: &serde_json::Error) -> Error {
    Error::protocol("the cluster", format!("cannot parse {} {} ({error})", object.kind, object.name))
}

impl OneCloud {
    /// The proof of a sealed change's position. It is not verified; see [`Proof::Position`](crate::exports::Proof::Position).
    pub async fn position(&self, change: &Hash) -> Reply<bytes::Bytes> {
        let call = Call::get(&["v1", "changes", &change.to_string(), "position"]);
        self.parsed(&call, |answer| Ok(answer.body)).await
    }

    /// Lists all objects, or those of one kind. `deleted` includes deleted objects.
    pub async fn objects(&self, kind: Option<&str>, deleted: bool) -> Reply<Objects> {
        let fetch = |cloud: Self, after: Option<String>| async move {
            cloud.page_of_objects(kind, deleted, after.as_deref(), MAX_OBJECTS).await
        };
        let all = |pages: Vec<Objects>| Objects {
            height: pages.first().map_or(0, |page| page.height),
            objects: pages.into_iter().flat_map(|page| page.objects).collect(),
            next: None,
        };
        Ok(self.pages(fetch, |page| page.next.clone()).await?.map(all))
    }

    /// Reads one page of objects. `after` is the `next` of the previous page.
    pub async fn page_of_objects(
        &self,
        kind: Option<&str>,
        deleted: bool,
        after: Option<&str>,
        limit: usize,
    ) -> Reply<Objects> {
        let mut call = Call::get(&["v1", "objects"]).query("limit", limit);
        call = call.query_unless_empty("kind", kind.unwrap_or_default());
        call = call.query_unless_empty("after", after.unwrap_or_default());
        self.json(&call.query_if("deleted", deleted.then_some(true))).await
    }

    /// Reads an object; `None` if it never existed. A deleted object has no `spec`.
    pub async fn object(&self, id: &ObjectId) -> Reply<Option<Object>> {
        self.find(&Call::get(&["v1", "objects", &id.kind, &id.name])).await
    }

    /// Lists the versions of an object, newest first. The list is empty if the object never existed.
    pub async fn object_history(&self, id: &ObjectId, limit: usize) -> Reply<Vec<Object>> {
        self.object_history_before(id, None, limit).await
    }

    /// Like [`OneCloud::object_history`], for the versions below `before`.
    pub async fn object_history_before(&self, id: &ObjectId, before: Option<u64>, limit: usize) -> Reply<Vec<Object>> {
        let call = Call::get(&["v1", "objects", &id.kind, &id.name, "history"]).query("limit", limit.min(MAX_OBJECTS));
        let found = self.find::<Objects>(&call.query_if("before", before)).await?;

        let is_wanted = |object: &Object| before.is_none_or(|before| object.version < before);
        Ok(found.map(|found| found.into_iter().flat_map(|it| it.objects).filter(is_wanted).take(limit).collect()))
    }

    /// Reads a change's outcome, and waits up to `limit` for it.
    pub async fn change_standing(&self, change: &Hash, limit: Duration, patience: Patience) -> Reply<ChangeAnswer> {
        self.with_patience(patience).json(&waiting(Call::get(&["v1", "changes", &change.to_string()]), limit)).await
    }
}

impl Client {
    /// A height that the register has reached, for [`Draft::after`].
    pub async fn agreed_height(&self) -> Result<Agreed<u64>, Error> {
        let read = |cloud: OneCloud| async move {
            Ok(cloud.page_of_objects(None, false, None, 1).await?.map(|page| page.height))
        };
        self.quorum("the height of the register", read).await
    }

    /// Like [`OneCloud::object`], from a quorum of clouds.
    pub async fn agreed_object(&self, id: &ObjectId) -> Result<Option<Agreed<Object>>, Error> {
        Ok(self.quorum(&id.to_string(), |cloud| async move { cloud.object(id).await }).await?.each().next())
    }

    /// Like [`OneCloud::objects`] for one kind, with each page from a quorum of clouds.
    pub async fn agreed_objects(&self, kind: &str, deleted: bool) -> Result<Vec<Agreed<Object>>, Error> {
        self.agreed_list(Some(kind), deleted).await
    }

    /// Like [`OneCloud::objects`], with each page from a quorum of clouds.
    pub async fn agreed_list(&self, kind: Option<&str>, deleted: bool) -> Result<Vec<Agreed<Object>>, Error> {
        let what = kind.map_or_else(|| "the objects".to_owned(), |kind| format!("the objects of kind {kind}"));
        let fetch = |cloud: OneCloud, after: Option<String>| async move {
            let page = cloud.page_of_objects(kind, deleted, after.as_deref(), MAX_OBJECTS).await?;
            Ok(page.map(|page| (page.objects, page.next)))
        };
        let (mut pages, mut all) = (self.agreed_pages(&what, None, fetch, |page| page.1.clone()), Vec::new());
        while let Some(page) = pages.try_next().await? {
            all.extend(page.map(|(objects, _)| objects).each());
        }
        Ok(all)
    }

    /// The specs of all objects of a kind that this account may see, by name. One that does not parse is an error.
    pub async fn agreed_specs<T: DeserializeOwned>(&self, kind: &str) -> Result<BTreeMap<String, T>, Error> {
        let objects = self.agreed_objects(kind, false).await?;
        objects.iter().map(|object| Ok((object.name.clone(), read_spec(object)?))).collect()
    }

    /// Like [`OneCloud::object_history`], from a quorum of clouds.
    pub async fn agreed_history(&self, id: &ObjectId, limit: usize) -> Result<Agreed<Vec<Object>>, Error> {
        self.agreed_history_before(id, None, limit).await
    }

    /// Like [`OneCloud::object_history_before`], from a quorum of clouds.
    pub async fn agreed_history_before(
        &self,
        id: &ObjectId,
        before: Option<u64>,
        limit: usize,
    ) -> Result<Agreed<Vec<Object>>, Error> {
        let read = |cloud: OneCloud| async move { cloud.object_history_before(id, before, limit).await };
        self.quorum(&format!("the history of {id}"), read).await
    }

    /// Reads one version of an object from a quorum of clouds.
    pub async fn agreed_version(&self, id: &ObjectId, version: u64) -> Result<Option<Agreed<Object>>, Error> {
        Ok(self.agreed_history_before(id, version.checked_add(1), 1).await?.each().find(|it| it.version == version))
    }

    /// Submits a change, and waits until a quorum of clouds has it in force. On a timeout the answer says that the
    /// change is still waiting, which may come from a single cloud. Every cloud gets the change, so that none can drop
    /// it silently; with [`Route::Only`], that cloud must accept it first.
    pub async fn change(&self, route: &Route, author: &Author, draft: Draft) -> Result<ChangeAnswer, Error> {
        // The register cannot refuse a cancellation with a wrong number, so one lying cloud could put it in force.
        if draft.operations.iter().any(|operation| operation.kind == CANCELLATION) {
            let key = author.roots.is_empty().then(|| author.public());
            let request = DryRunRequest::new(key, vec![draft.operations.clone()]);
            if let Some(refusal) = Box::pin(self.dry_run_refusals(&request)).await?.pop() {
                return Err(Error::Refused(Box::new(refusal.problem)));
            }
        }
        let (id, request) = author.sign(draft)?;
        self.submit_change(route, id, &Call::new(Method::POST, &["v1", "objects"]).json(&request)).await
    }

    /// Repeats a call that submits the change `id` until a quorum of clouds gives the same outcome. Success means in force
    /// (ordering.md, rule 6). One cloud's refusal is not final either: it may have forwarded the change, and the caller
    /// would delete the keys that it created for a change that takes effect.
    pub(crate) async fn submit_change(&self, route: &Route, id: Hash, call: &Call) -> Result<ChangeAnswer, Error> {
        // For each answer that accepts the change, whether it calls the change sealed.
        let (begun, accepted) = (Instant::now(), &Mutex::new(Vec::new()));
        if let Route::Only(cloud) = route {
            drop(self.only(cloud).send(&waiting(call.clone(), Duration::ZERO)).await?);
        }
        let submit = |cloud: OneCloud| async move {
            let left = self.patience().after(begun.elapsed());
            let call = waiting(call.clone(), left.total.map_or(TURN, |left| left.min(TURN)));
            // Allow extra time, because the answer may come at the very end of the long poll.
            let patience = Patience { total: left.total.map(|left| left + GRACE), ..left };
            let answer = cloud.with_patience(patience).json::<ChangeAnswer>(&call).await?;
            let mut accepted = crate::lock(accepted);
            accepted.retain(|earlier: &Unverified<bool>| earlier.cloud() != answer.cloud());
            accepted.push(answer.as_ref().map(|answer| answer.sealed));
            Ok(answer)
        };
        let in_force = |answer: &ChangeAnswer| (answer.standing == Standing::InForce).then_some(answer.height);
        let undecided = match self.poll_clouds(Patience { again: true, ..self.patience() }, submit, in_force).await {
            Ok(Ok((height, _))) => {
                let sealed = self.agreed_among(crate::lock(accepted).drain(..)).is_some_and(Agreed::into_inner);
                return Ok(ChangeAnswer { id, standing: Standing::InForce, height: *height, sealed });
            }
            // The change itself may have revoked the token.
            Ok(Err(error)) if error.code() == Some("unauthenticated") && !crate::lock(accepted).is_empty() => {
                return Err(error.after_a_lost_attempt());
            }
            Ok(Err(error)) => return Err(error),
            Err(undecided) => undecided,
        };
        let said = || undecided.0.iter().filter_map(|(_, latest)| latest.as_ref()).filter(|it| has_answered(it));
        match said().map(|it| it.as_ref().ok()).collect::<Option<Vec<_>>>().as_deref() {
            Some([_, ..]) => Ok(ChangeAnswer { id, standing: Standing::Waiting, height: None, sealed: false }),
            Some([]) if undecided.0.iter().all(|(_, latest)| latest.is_some()) => Err(undecided.silence()),
            _ => {
                let each = undecided.describe(|it| if in_force(it).is_some() { "in force" } else { "waiting" });
                Err(Error::OutcomeUnknown(format!(
                    "no two clouds agree on the outcome of the change, so it may have taken effect; it is safe to repeat{each}"
                )))
            }
        }
    }
}

pub(crate) fn waiting(call: Call, limit: Duration) -> Call {
    call.query("timeoutMs", limit.as_millis()).attempt_timeout(limit + GRACE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::tests::{client_of_played, node};
    use crate::connection::error::Outcome;

    fn answer(word: &str) -> String {
        let (standing, sealed) = if word == "sealed" { ("in-force", true) } else { (word, false) };
        format!(r#"{{"id": "{}", "standing": "{standing}", "sealed": {sealed}}}"#, Hash([7; 32]))
    }

    fn author() -> Author {
        Author::new(FedId([3; 32]), SigningKey::from_seed(&[7; 32]))
    }

    /// Each cloud answers with this standing or error code, or is dead.
    async fn change(said: [&str; 3]) -> Result<ChangeAnswer, Error> {
        let mut ports = Vec::new();
        for word in said {
            let (status, body) = match word {
                "waiting" | "in-force" | "sealed" => (200, answer(word)),
                code => (409, format!(r#"{{"code": "{code}"}}"#)),
            };
            ports.push([node(Duration::ZERO, (word != "dead").then_some((status, body.as_str()))).await]);
        }
        let client = client_of_played([&ports[0], &ports[1], &ports[2]]);
        let client = client.with_patience(Patience::interactive(Duration::from_millis(500)));
        client.change(&Route::Any, &author(), Draft::default()).await
    }

    #[tokio::test]
    async fn a_change_is_in_force_only_when_two_clouds_say_so() {
        for third in ["waiting", "change_conflict", "dead"] {
            let told = change(["in-force", "in-force", third]).await.unwrap();
            assert_eq!(told.standing, Standing::InForce);
        }
        assert_eq!(change(["waiting", "waiting", "in-force"]).await.unwrap().standing, Standing::Waiting);
    }

    #[tokio::test]
    async fn one_cloud_neither_names_a_change_nor_calls_it_sealed() {
        for said in [["sealed", "in-force", "dead"], ["in-force", "sealed", "dead"], ["waiting", "dead", "dead"]] {
            let told = change(said).await.unwrap();
            assert!(!told.sealed && told.id != Hash([7; 32]), "{told:?}");
        }
        assert!(change(["sealed", "sealed", "dead"]).await.unwrap().sealed);
    }

    #[tokio::test]
    async fn a_refusal_is_certain_only_when_two_clouds_give_it() {
        let error = change(["change_conflict", "change_conflict", "dead"]).await.unwrap_err();
        assert_eq!((error.code(), error.outcome()), (Some("change_conflict"), Outcome::None), "{error}");
        let error = change(["change_conflict", "dead", "in-force"]).await.unwrap_err();
        assert_eq!(error.outcome(), Outcome::Unknown);
        assert!(["aws: change_conflict", "gcp: in force"].iter().all(|it| error.to_string().contains(it)), "{error}");
    }

    #[tokio::test]
    async fn a_spec_that_does_not_parse_is_named_and_not_skipped() {
        let hash = Hash([7; 32]);
        let page = serde_json::json!({ "height": 1, "objects": [{ "kind": "account", "name": "ann", "version": 1,
            "hash": hash, "change": hash, "height": 1, "time": 0, "spec": { "tokens": 5 } }] });
        let port = [node(Duration::ZERO, Some((200, &page.to_string()))).await];
        let specs = client_of_played([&port; 3]).agreed_specs::<tercet_core::accounts::Account>("account").await;
        let error = specs.unwrap_err();
        assert!(error.to_string().contains("cannot parse account ann") && !error.is_retryable(), "{error}");
    }

    #[test]
    fn what_is_signed_is_what_the_clouds_read() {
        let operation = Operation {
            kind: "account".into(),
            name: "ann".into(),
            replaces: None,
            spec: Some(serde_json::value::to_raw_value(&serde_json::json!({"rights": {"*": "viewer"}})).unwrap()),
        };
        let draft = Draft { after: 5, operations: vec![operation], secrets: vec![[9; 32]], why: "because".into() };
        let (id, request) = author().sign(draft).unwrap();
        let change: Change = serde_json::from_value(request.change).unwrap();
        assert_eq!(id.to_string(), change.content().key.id());
        assert!(request.signature.verify(&FedId([3; 32]), &change.content().hash()).is_ok());
        assert!(Change::read(&change.content()).is_ok_and(|read| read.why == "because" && read.after == 5));
        let secret = &request.secrets[0];
        assert!(secret.signature.verify(&FedId([3; 32]), &secret_content(&secret.secret.0).hash()).is_ok());
    }
}
