//! The `meter-description` kind. It is no field of the meter, because clients of earlier releases read meters to send
//! usage, and refuse a field that they do not know.

use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects};
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::rules::REISSUES_SINCE;
use crate::billing::{METER, parties};
use serde::{Deserialize, Serialize};

/// The kind of the objects whose spec is a `DescriptionSpec`. Each has the name of its meter.
pub const DESCRIPTION: &str = "meter-description";

/// How invoices name a meter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DescriptionSpec {
    /// The text that invoice lines show instead of the meter's name.
    pub text: String,
}

impl Declared for DescriptionSpec {
    const KIND: &'static str = DESCRIPTION;
    const SINCE: u32 = REISSUES_SINCE;

    /// The meter is no dependency, because its usage is still invoiced after its deletion.
    fn needs(&self, _: &ObjectId) -> Result<Needs, String> {
        parties::check_texts([&self.text]).map(|()| Needs::default())
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        for Edit { id, .. } in edits {
            let meter = ObjectId::new(METER, &id.name);
            if objects.get(&meter)?.is_none() && objects.latest_version(&meter)? == 0 {
                let detail = format!("{id} names {meter}, which does not exist; declare it first or in the same file");
                return refuse(Code::MissingReference, detail);
            }
        }
        Ok(())
    }
}
