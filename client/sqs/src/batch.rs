//! The entries of a batch action, each of which succeeds or fails on its own.

use crate::error::{Error, Kind};
use crate::name::is_identifier;
use crate::{Answer, Call};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tercet_core::quote::shown;

pub const MAX_ENTRIES: usize = 10;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Batch<'a> {
    #[serde(borrow, default)]
    entries: Vec<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    #[serde(default)]
    id: String,
}

impl Call<'_> {
    /// The ids of the request's entries, and their parameters.
    pub(crate) fn entries<T: DeserializeOwned>(&self) -> Result<(Vec<String>, Vec<T>), Error> {
        let Batch { entries } = serde_json::from_str(self.body)?;
        if entries.is_empty() {
            return Err(Kind::EmptyBatchRequest.because("the batch has no entries"));
        }
        if entries.len() > MAX_ENTRIES {
            let why = format!("the batch has {} entries, and the limit is {MAX_ENTRIES}; split it", entries.len());
            return Err(Kind::TooManyEntriesInBatchRequest.because(why));
        }
        let (mut ids, mut items) = (Vec::new(), Vec::new());
        for entry in entries {
            let Entry { id } = serde_json::from_str(entry.get())?;
            if !is_identifier(&id) {
                let why = format!("{} is not the id of an entry; use 1 to 80 letters, digits, - and _", shown(&id));
                return Err(Kind::InvalidBatchEntryId.because(why));
            }
            if ids.contains(&id) {
                return Err(Kind::BatchEntryIdsNotDistinct.because(format!("two entries have the id {id}")));
            }
            ids.push(id);
            items.push(serde_json::from_str(entry.get())?);
        }
        Ok((ids, items))
    }
}

/// The answer to a batch. If an outage stopped every entry, the whole request fails, because SDKs retry only that.
pub fn results(ids: Vec<String>, mut answers: Vec<Answer>) -> Answer {
    if answers.iter().all(|it| it.as_ref().is_err_and(|error| error.kind == Kind::ServiceUnavailable)) {
        return answers.remove(0);
    }
    let (mut successful, mut failed) = (Vec::new(), Vec::new());
    for (id, answer) in ids.into_iter().zip(answers) {
        match answer {
            Ok(mut entry) => {
                entry["Id"] = Value::String(id);
                successful.push(entry);
            }
            Err(Error { kind, message }) => {
                let is_senders = kind.status().is_client_error();
                failed.push(json!({ "Id": id, "SenderFault": is_senders, "Code": kind.code(), "Message": message }));
            }
        }
    }
    Ok(Value::from_iter([("Successful", successful), ("Failed", failed)]))
}
