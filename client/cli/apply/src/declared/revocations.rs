//! Logs a change in the cluster folder if it may revoke or erase something, so that a restore can repeat it.

use super::Cluster;
use tercet::plan::Edit;
use tercet_backup::recovery::{MARKER, OUTDATED};
use tercet_backup::revocations::{self, Version};
use tercet_core::time::WallMillis;

impl Cluster<'_> {
    /// The edits must be in force. Outside the cluster folder nothing is written, and `tercetd pack` fetches them later.
    pub(super) fn log_revocations<'e>(&self, edits: impl Iterator<Item = &'e Edit>) {
        let root = self.context.folder();
        if !root.join("genesis.json").exists() {
            return;
        }

        let version = |edit: &Edit| {
            // This computer's clock may be behind that of the version which the edit replaces.
            let after_earlier = WallMillis(edit.before.as_ref().map_or(0, |before| before.time.0 + 1));
            let (kind, name, spec) = (edit.id.kind.clone(), edit.id.name.clone(), edit.after.clone().map(Into::into));
            Version { kind, name, time: tercet::clock::now().max(after_earlier), spec }
        };
        let revoking = edits.filter(|edit| revocations::may_revoke(&edit.id.kind, edit.before.is_none()));

        // `tercet event` is too frequent to watch the folder, as the other commands do.
        let versions = Vec::from_iter(revoking.map(version));
        if versions.iter().any(|it| it.kind == "erasure") && root.join(MARKER).exists() {
            self.globals.tell(OUTDATED);
        }

        if let Err(error) = revocations::append(root, &versions) {
            let file = root.join(revocations::FILE);
            self.globals.warn(format!("cannot write {}: {error}; run `tercetd pack` once you can", file.display()));
        }
    }
}
