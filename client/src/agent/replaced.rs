//! The images of the containers that a replica has replaced. A rollback of the service uses the image that worked, even
//! if its image tag has since been removed or given to another build.

use std::collections::VecDeque;
use tercet_core::services::{Revision, RevisionId};

/// How many replaced revisions of a service have their image remembered. A rollback may go back past several abandoned
/// versions.
const MAX_REMEMBERED: usize = 16;

/// Each replaced revision of a service, with its version and its image's id, oldest first.
#[derive(Default)]
pub struct Replaced(VecDeque<(RevisionId, u64, String)>);

impl Replaced {
    pub fn record(&mut self, revision: &Revision, image_id: String) {
        self.0.retain(|(id, ..)| *id != revision.id());
        if self.0.len() == MAX_REMEMBERED {
            self.0.pop_front();
        }
        self.0.push_back((revision.id(), revision.version, image_id));
    }

    /// The id of the image that this service revision last ran with. Returns `None` if the revision has a later version
    /// number than it had then, because applying a service again asks for the image that the image tag names now.
    pub fn image_of(&self, revision: &Revision) -> Option<&str> {
        // An older container's label may have a revision with version 0 (unknown). Such a revision
        // never matches a remembered one.
        let is_it = |id: RevisionId, version: u64| id == revision.id() && (1..=version).contains(&revision.version);
        self.0.iter().find(|(id, version, _)| is_it(*id, *version)).map(|(.., image)| image.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(version: u64, image: &str) -> Revision {
        let definition = serde_json::json!({ "tier": "bronze", "image": image });
        Revision::new(version, serde_json::from_value(definition).unwrap(), Default::default())
    }

    #[test]
    fn a_revert_gets_its_former_image_and_a_new_version_does_not() {
        let mut replaced = Replaced::default();
        replaced.record(&revision(1, "shop:1"), "sha256:a".into());
        (0..MAX_REMEMBERED).for_each(|_| replaced.record(&revision(2, "shop:2"), "sha256:b".into()));
        assert_eq!(replaced.image_of(&revision(1, "shop:1")), Some("sha256:a"));
        assert_eq!(replaced.image_of(&revision(3, "shop:1")), None);
    }
}
