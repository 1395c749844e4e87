//! A queue's tags. They have a value of their own, because every proxy reads the settings of all queues at once.

use crate::error::{Error, invalid, required};
use crate::{Answer, Call};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;

const MAX_TAGS: usize = 50;
const MAX_KEY_CHARS: usize = 128;
const MAX_VALUE_CHARS: usize = 256;

pub type Tags = BTreeMap<String, String>;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Parameters {
    tags: Option<Tags>,
    tag_keys: Option<Vec<String>>,
}

impl Call<'_> {
    pub(crate) async fn list_tags(&self) -> Answer {
        let tags = self.sqs.stored(&self.queue_name()?).await?.existing()?.tags;
        Ok(if tags.is_empty() { json!({}) } else { json!({ "Tags": tags }) })
    }

    pub(crate) async fn tag(&self) -> Answer {
        let added = required("Tags", self.parse::<Parameters>()?.tags)?;
        self.change(&self.queue_name()?, "TagQueue", &|stored| {
            let mut queue = stored.existing()?;
            queue.tags.extend(added.clone());
            check(&queue.tags).map(|()| Some(queue))
        })
        .await
    }

    pub(crate) async fn untag(&self) -> Answer {
        let removed = required("TagKeys", self.parse::<Parameters>()?.tag_keys)?;
        self.change(&self.queue_name()?, "UntagQueue", &|stored| {
            let mut queue = stored.existing()?;
            queue.tags.retain(|key, _| !removed.contains(key));
            Ok(Some(queue))
        })
        .await
    }
}

pub fn check(tags: &Tags) -> Result<(), Error> {
    let fits = |(key, value): (&String, &String)| {
        (1..=MAX_KEY_CHARS).contains(&key.chars().count()) && value.chars().count() <= MAX_VALUE_CHARS
    };
    if tags.len() <= MAX_TAGS && tags.iter().all(fits) {
        return Ok(());
    }
    Err(invalid(format!(
        "a queue has at most {MAX_TAGS} tags, with keys of 1 to {MAX_KEY_CHARS} characters and values of up to {MAX_VALUE_CHARS}"
    )))
}
