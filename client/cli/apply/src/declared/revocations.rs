//! Logs a change in the cluster folder if it may revoke or erase something, so that a restore can repeat it.

use super::Cluster;
use super::plan::Step;
use tercet_backup::revocations::{self, Version};
use tercet_core::time::WallMillis;

impl Cluster<'_> {
    /// The steps must be in force. Outside the cluster folder nothing is written, and `tercetd pack` fetches them later.
    pub(super) fn log_revocations(&self, steps: &[Step]) {
        let root = self.context.folder();
        if !root.join("genesis.json").exists() {
            return;
        }

        let version = |step: &Step| {
            // This computer's clock may be behind that of the version which the step replaces.
            let after_earlier = WallMillis(step.before.as_ref().map_or(0, |before| before.time.0 + 1));
            let (kind, name, spec) = (step.id.kind.clone(), step.id.name.clone(), step.after.clone().map(Into::into));
            Version { kind, name, time: tercet::clock::now().max(after_earlier), spec }
        };
        let revoking = steps.iter().filter(|step| revocations::may_revoke(&step.id.kind, step.before.is_none()));

        if let Err(error) = revocations::append(root, &Vec::from_iter(revoking.map(version))) {
            let file = root.join(revocations::FILE);
            self.globals.warn(format!("cannot write {}: {error}; run `tercetd pack` once you can", file.display()));
        }
    }
}
