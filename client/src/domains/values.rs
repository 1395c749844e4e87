//! Values: short texts with compare-and-swap. A read sees every write that was acknowledged before it began, unless one cloud lies while
//! another lags.
//!
//! ```no_run
//! # use tercet::{Client, Error, objects::Author, values::Write};
//! # async fn example(client: &Client, author: &Author) -> Result<(), Error> {
//! let shop = "shop".parse().unwrap();
//! let version = client.value(&shop, "flags/checkout").await?.map_or(0, |value| value.version);
//! client.write_value(author, &Write::put(&shop, "flags/checkout", "on").at_version(version)).await?;
//! # Ok(()) }
//! ```

use crate::connection::agreed::Agreed;
use crate::connection::client::{Client, Route};
use crate::connection::error::{Error, Outcome, problem};
use crate::connection::http::Call;
use crate::connection::one_cloud::OneCloud;
use crate::register::objects::{Author, Draft, read_spec};
use crate::register::plan::Edit;
use futures::future::try_join;
use serde::Serialize;
use serde_json::json;
use std::time::Duration;
use tercet_api::objects::{Object, Standing};
pub use tercet_api::values::StoredValue;
use tercet_api::values::Values;
use tercet_core::declared::ObjectId;
use tercet_core::ids::TenantId;
use tercet_core::rejection::Code;
pub use tercet_core::values::MAX_TEXT_BYTES;
use tercet_core::values::{BURST, VALUE, ValueSpec, check_name, check_size};
use tokio::time::{Instant, timeout};

/// A write or a deletion of one value.
#[derive(Debug, Clone)]
pub struct Write {
    id: ObjectId,
    text: Option<String>,
    version: Option<u64>,
    is_forced: bool,
}

/// The result of a [`Write`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schemas", schema(as = WrittenValue))]
#[non_exhaustive]
pub struct Written {
    /// The value's name, without the tenant.
    pub name: String,
    /// Its version after the write, or 0 if it does not exist.
    pub version: u64,
    /// Whether the write stored a version.
    pub changed: bool,
}

impl Write {
    /// Sets a value. Nothing is stored if it has this text already.
    pub fn put(tenant: &TenantId, name: &str, text: impl Into<String>) -> Self {
        Self { text: Some(text.into()), ..Self::delete(tenant, name) }
    }

    /// Deletes a value, if it exists.
    pub fn delete(tenant: &TenantId, name: &str) -> Self {
        Self { id: object_id(tenant, name), text: None, version: None, is_forced: false }
    }

    /// Fails with `change_conflict` unless the value is at this version, whatever its text. 0 means that it must not exist.
    #[must_use]
    pub fn at_version(self, version: u64) -> Self {
        Self { version: Some(version), ..self }
    }

    /// Makes a put store a new version, even with equal text or above the rate limit. Once it succeeds, no earlier write of unknown
    /// outcome can take effect.
    #[must_use]
    pub fn forced(self) -> Self {
        Self { is_forced: true, ..self }
    }

    /// The value as an object.
    pub fn id(&self) -> &ObjectId {
        &self.id
    }

    /// Returns the edit that this write makes to the stored object, if any, and the result once that edit is in force.
    #[doc(hidden)]
    pub fn plan(&self, stored: Option<Agreed<Object>>) -> Result<(Option<Edit>, Written), Error> {
        let name = self.id.in_tenant().map_err(Error::Invalid)?.1.to_owned();
        let current = existing(&name, stored.as_deref())?;
        let version = current.as_ref().map_or(0, |it| it.version);
        if let Some(expected) = self.version.filter(|expected| *expected != version) {
            let detail = format!("{} is at version {version}, not {expected}; read it again", self.id);
            let mut conflict = problem(Code::ChangeConflict, detail);
            conflict.extra.insert("version".into(), json!(version));
            return Err(Error::Refused(conflict));
        }
        if current.map(|it| it.text) == self.text && (!self.is_forced || self.text.is_none()) {
            return Ok((None, Written { name, version, changed: false }));
        }
        let next = stored.as_ref().map_or(0, |it| it.version) + 1;
        let spec = self.text.clone().map(|text| ValueSpec { text, force: self.is_forced.then_some(next) });
        let written = Written { name, version: if spec.is_some() { next } else { 0 }, changed: true };
        Ok((Some(Edit::new(self.id.clone(), stored, json!(spec).as_object().cloned())), written))
    }
}

impl Client {
    /// Reads a value from a quorum of clouds; `None` if it does not exist.
    pub async fn value(&self, tenant: &TenantId, name: &str) -> Result<Option<StoredValue>, Error> {
        let id = object_id(tenant, name);
        expect_name(&id)?;
        existing(name, self.in_time(self.agreed_object(&id)).await?.as_deref())
    }

    /// Reads one snapshot of the values whose names begin with `prefix`, sorted by name, from a quorum of clouds.
    pub async fn values(&self, tenant: &TenantId, prefix: &str) -> Result<Vec<StoredValue>, Error> {
        let call = &Call::get(&["v1", "tenants", tenant.as_str(), "values"]).query_unless_empty("prefix", prefix);
        let read = |cloud: OneCloud| async move { cloud.json::<Values>(call).await };
        Ok(self.in_time(self.quorum("the values", read)).await?.into_inner().values)
    }

    /// Writes or deletes a value, and returns once a quorum of clouds has the result in force. After an error whose
    /// [outcome](Error::outcome) is unknown, the write may take effect at any time until the value gets another version.
    pub async fn write_value(&self, author: &Author, write: &Write) -> Result<Written, Error> {
        expect_name(&write.id)?;
        check_size(&write.id, write.text.as_deref().unwrap_or_default())
            .map_err(|refusal| Error::Refused(problem(refusal.code(), refusal.to_string())))?;
        let begun = Instant::now();
        let remaining = || self.with_patience(self.patience().after(begun.elapsed()));
        loop {
            let client = remaining();
            let (draft, written) = client.in_time(client.draft_write(author, write)).await?;
            let Some(draft) = draft else { return Ok(written) };
            let client = remaining();
            let why = match client.in_time(client.change(&Route::Any, author, draft)).await {
                Ok(answer) if answer.standing == Standing::InForce => return Ok(written),
                Ok(_) => "no quorum of clouds has it in force yet".to_owned(),
                Err(Error::Refused(refusal)) if !refusal.retryable => match refusal.code.parse::<Code>() {
                    Ok(_) if refusal.outcome == Outcome::Unknown => refusal.to_string(),
                    // Only a read reports a conflict, so that later reads see the version that caused it.
                    Ok(Code::ChangeConflict) => continue,
                    // The third cloud may have accepted the signed change, and this refusal ends within seconds.
                    Ok(Code::TooFrequent) => refusal.to_string(),
                    _ => return Err(Error::Refused(refusal)),
                },
                Err(error) => error.to_string(),
            };
            let advice = "force a new version to rule that out";
            return Err(Error::OutcomeUnknown(format!(
                "the write of {} may still take effect; {advice}: {why}",
                write.id
            )));
        }
    }

    async fn draft_write(&self, author: &Author, write: &Write) -> Result<(Option<Draft>, Written), Error> {
        let (stored, height) = try_join(self.agreed_object(&write.id), self.agreed_height()).await?;
        let (edit, written) = write.plan(stored)?;
        let Some(edit) = edit else { return Ok((None, written)) };
        let operations = vec![edit.operation()?];
        // The rate is checked before signing, because only a write that was never signed can never take effect.
        if written.version > BURST
            && !write.is_forced
            && let Some(refusal) = self.check_edits(author, &[edit]).await?
            && refusal.code == Code::TooFrequent.as_str()
        {
            return Err(Error::Refused(Box::new(refusal)));
        }
        Ok((Some(Draft { after: *height, operations, ..Draft::default() }), written))
    }

    /// Ends a step exactly at this client's timeout, because its caller may hold a lease. The error describes a step without effects.
    async fn in_time<T>(&self, step: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        match timeout(self.patience().total.unwrap_or(Duration::MAX), step).await {
            Ok(Err(Error::OutcomeUnknown(why))) => Err(Error::NoQuorum(why)),
            Ok(result) => result,
            Err(_) => Err(Error::NoQuorum("no two clouds gave the same answer in time; see `tercet status`".into())),
        }
    }
}

fn object_id(tenant: &TenantId, name: &str) -> ObjectId {
    ObjectId::new(VALUE, format!("{tenant}/{name}"))
}

fn expect_name(id: &ObjectId) -> Result<(), Error> {
    check_name(id).map_err(|why| Error::Invalid(format!("{id}: {why}")))
}

fn existing(name: &str, stored: Option<&Object>) -> Result<Option<StoredValue>, Error> {
    let Some(object) = stored.filter(|object| object.spec.is_some()) else { return Ok(None) };
    let ValueSpec { text, .. } = read_spec::<ValueSpec>(object)?;
    Ok(Some(StoredValue { name: name.to_owned(), version: object.version, text }))
}
