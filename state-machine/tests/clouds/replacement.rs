//! Root updates for the three test clouds, and the transfer of a replaced cloud's logs.

use super::{Clouds, NAMES, id};
use tercet_core::command::{Command, Reply};
use tercet_core::epochs::{self, Opening};
use tercet_core::rejection::Rejection;
use tercet_core::roots::RootUpdate;
use tercet_core::signature::SigningKey;
use tercet_core::transparency::Predecessor;

impl Clouds {
    /// The other two clouds' root keys sign a new root key for this cloud. The update keeps the epochs and signer sets
    /// that the fixture knows. No cloud has committed it yet.
    pub fn sign_update(&mut self, label: &str, successor: Option<u32>) -> RootUpdate {
        let (cloud, root) = (id(label), SigningKey::from_seed(&[200 + self.chain.updates().len() as u8; 32]));
        let keys = self.openings.iter().cloned().chain(self.signer_sets.iter().cloned().map(Opening::from));
        let kept = keys.filter(|keys| keys.cloud == cloud).map(|keys| keys.bytes(&self.fed));
        let mut update = self.chain.draft(&cloud, root.public(), kept, successor);
        self.roots.iter().filter(|(by, _)| **by != cloud).for_each(|(by, root)| update.sign(&self.fed, by, root));
        self.chain.push(update.clone()).expect("the other two clouds form a quorum");
        self.roots.insert(cloud, root);
        update
    }

    pub fn commit_update(&mut self, label: &str, update: &RootUpdate) -> Result<Reply, Rejection> {
        self.apply(label, Command::Epochs(epochs::Command::UpdateRoots(Box::new(update.clone())))).0
    }

    /// The cloud commits all root updates that have been signed.
    pub fn commit_updates(&mut self, label: &str) {
        for update in self.chain.updates().to_vec() {
            self.commit_update(label, &update).expect("each follows the one before");
        }
    }

    /// All clouds commit a new root key for this cloud, which goes on in its epoch.
    pub fn replace_root_key(&mut self, label: &str) {
        self.sign_update(label, None);
        NAMES.iter().for_each(|label| self.commit_updates(label));
    }

    /// The other clouds commit the replacement of this cloud. Its successor starts, and nothing is sent yet.
    pub fn replace(&mut self, label: &str) {
        self.sign_update(label, Some(self.renewal(label).0.number));
        NAMES.iter().filter(|other| **other != label).for_each(|other| self.commit_updates(other));
        self.renew(label);
    }

    /// The cloud starts its next epoch without any state, and the others learn of that epoch. Nothing is sent yet.
    pub fn renew(&mut self, label: &str) {
        self.lose(label);
        self.reopen(label);
        NAMES.iter().for_each(|label| self.introduce_all(label));
    }

    /// Sends one chunk under each head of a retired log that the receiver lacks.
    pub fn send_retired(&mut self, from: &str, to: &str) -> bool {
        let (mut news, lacking) = (false, self.lacking_heads(to));
        for head in &lacking {
            for cursor in self.clouds[to].1.cursors_of(head) {
                let (sender, state) = &self.clouds[from];
                let Some(chunk) = state.retired_chunk(&sender.records, head, cursor).unwrap() else { continue };
                if self.apply(to, Command::Epochs(epochs::Command::StoreRetired(Box::new(chunk)))).0.is_ok() {
                    news = true;
                    break;
                }
            }
        }
        news || self.lacking_heads(to) != lacking
    }

    pub fn lacking_heads(&self, label: &str) -> Vec<Predecessor> {
        let (cloud, state) = &self.clouds[label];
        state.lacking_heads(&cloud.records).unwrap()
    }
}
