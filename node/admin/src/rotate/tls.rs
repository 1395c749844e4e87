//! The files of a TLS rotation. `ca/PLANE.pem` lists the old and the new authority during the overlap. `ca/PLANE.key` is always the key
//! that issues certificates; the new one waits in `ca/PLANE.key.next` until the switch.
//! No step needs the old authorities' keys, so a rotation also replaces lost ones.

use super::{Answer, Rotation, Step};
use crate::certificates::{Authorities, expect_own_host, read_authority};
use crate::create::ROOTS;
use crate::join::{decode_keys, has_request, record_keys, record_new_keys};
use crate::machines::{copying, copying_files};
use anyhow::{Context, Result, bail};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::PathBuf;
use tercet_api::credentials::{NextKeys, Update};
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, FedId};
use tercetd_host::config::{ClusterFile, NodeSection, read_json};
use tercetd_host::env::Entropy;
use tercetd_host::keys::{Authority, CLIENT_CA, PEER_CA, Plane, files, fingerprint, load_authorities};
use tercetd_host::keys::{make_private_dir, read_private, write_private};

const PLANES: [Plane; 2] = [Plane::Peer, Plane::Client];

pub(super) struct Tls<'a> {
    file: &'a ClusterFile,
    fed: FedId,
}

impl<'a> Tls<'a> {
    pub fn open(file: &'a ClusterFile) -> Result<Self> {
        let genesis: Genesis = read_json(&file.root().join(&file.federation.genesis), "the genesis")?;
        let this = Self { file, fed: genesis.fed_id() };
        for plane in PLANES {
            let [key, pem] = ["key", "pem"].map(|ending| this.path(plane, ending));
            // A node's machine has no such key either, and no root keys.
            if !key.try_exists()? && file.root().join(ROOTS).exists() {
                continue;
            }
            let lost =
                || format!("cannot use {}; restore it. If it is lost, leave no file of that name", key.display());
            if !this.listed(plane)?.contains(&this.issuer(plane).with_context(lost)?) {
                bail!(
                    "{} is not the key of an authority in {}; restore both files. If the right key is lost, move this one away, \
                     and repeat the command",
                    key.display(),
                    pem.display()
                );
            }
        }
        Ok(this)
    }

    /// Whether a `key` file is missing, or is not the newest authority's. Unless that key waits in `key.next`, only a new rotation helps.
    fn lacks_key(&self) -> Result<bool> {
        for plane in PLANES {
            if !self.path(plane, "key").exists() || self.listed(plane)?.last() != Some(&self.issuer(plane)?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn path(&self, plane: Plane, ending: &str) -> PathBuf {
        self.file.root().join("ca").join(format!("{}.{ending}", plane.as_str()))
    }

    /// The authority of a key file, with a fresh certificate.
    fn authority(&self, plane: Plane, ending: &str) -> Result<Authority> {
        read_authority(&self.path(plane, ending), plane, &self.fed)
    }

    fn issuer(&self, plane: Plane) -> Result<String> {
        fingerprint_of(&self.authority(plane, "key")?)
    }

    fn listed(&self, plane: Plane) -> Result<Vec<String>> {
        Ok(load_authorities(&self.path(plane, "pem"))?.iter().map(fingerprint).collect())
    }

    fn begin(&self, plane: Plane) -> Result<()> {
        let (next, pem) = (self.path(plane, "key.next"), self.path(plane, "pem"));
        if !next.exists() {
            write_private(&next, Authority::make(plane, &self.fed)?.pair.key_pem.as_bytes())?;
        }
        let new = self.authority(plane, "key.next")?;
        if !self.listed(plane)?.contains(&fingerprint_of(&new)?) {
            let old =
                String::from_utf8(files::read(&pem)?).with_context(|| format!("{} is not text", pem.display()))?;
            write_private(&pem, format!("{}\n{}", old.trim_end(), new.pair.cert_pem).as_bytes())?;
        }
        Ok(())
    }

    fn switch(&self) -> Result<()> {
        for plane in PLANES.into_iter().filter(|plane| self.path(*plane, "key.next").exists()) {
            let (next, key) = (self.path(plane, "key.next"), self.path(plane, "key"));
            // Also checks its permissions.
            read_private(&next)?;
            files::rename(&next, &key)?;
        }
        let authorities = Authorities::renew(self.file.root(), self.fed)?;
        for (cloud, node) in self.file.clouds.iter().flat_map(|it| it.nodes.iter().map(move |node| (&it.name, node))) {
            if let Err(why) = expect_own_host(self.file, cloud, node.id.get_ref(), node.client_addr.get_ref()) {
                say!("{why}");
                continue;
            }
            let folder = self.file.data_dir(node);
            make_private_dir(&folder)?;
            authorities.certify(&folder, node.id.get_ref(), node.client_addr.get_ref().host())?;
            record_new_keys(&folder)?;
        }
        Ok(())
    }

    fn finish(&self, plane: Plane) -> Result<()> {
        let listed = self.listed(plane)?;
        if listed.len() > 1 {
            let issuer = self.issuer(plane)?;
            crate::newer::retire(self.file.root(), listed.into_iter().filter(|it| *it != issuer))?;
            write_private(&self.path(plane, "pem"), self.authority(plane, "key")?.pair.cert_pem.as_bytes())?;
        }
        Ok(())
    }
}

impl Rotation for Tls<'_> {
    fn done(&self) -> Result<Step> {
        if PLANES.iter().any(|plane| self.path(*plane, "key.next").exists()) {
            return Ok(Step::Begin);
        }
        let overlaps = self.listed(Plane::Peer)?.len() > 1 || self.listed(Plane::Client)?.len() > 1;
        Ok(if overlaps && !self.lacks_key()? { Step::Switch } else { Step::Finish })
    }

    fn take(&self, step: Step, _: &dyn Entropy) -> Result<()> {
        match step {
            Step::Begin => PLANES.into_iter().try_for_each(|plane| self.begin(plane)),
            Step::Switch => self.switch(),
            Step::Finish if self.lacks_key()? => Ok(()),
            Step::Finish => PLANES.into_iter().try_for_each(|plane| self.finish(plane)),
        }
    }

    fn lacks(&self, step: Step, node: &Answer) -> Result<Option<String>> {
        for (plane, loaded) in PLANES.into_iter().zip([&node.loaded.peer, &node.loaded.client]) {
            let (name, listed) = (plane.as_str(), self.listed(plane)?);
            if step == Step::Begin && listed.len() == 1 {
                return Ok(Some(format!("has no new {name} authority, because `begin` was interrupted; run it again")));
            }
            if loaded.authorities != listed {
                return Ok(Some(format!("trusts other authorities than those in ca/{name}.pem")));
            }
            if step != Step::Begin && !self.lacks_key()? && loaded.issuer != self.issuer(plane)? {
                return Ok(Some(format!("still presents its old {name} certificate")));
            }
        }
        Ok(None)
    }

    fn copying(&self, step: Step, node: &NodeSection) -> String {
        match step {
            Step::Switch => copying(self.file.root(), node, false),
            Step::Begin | Step::Finish => copying_files(self.file.root(), node, &[PEER_CA, CLIENT_CA], &[]),
        }
    }

    fn update(&self, cloud: &CloudId, node: &NodeSection, keys: Option<NextKeys>) -> Result<Update> {
        let read = |plane| -> Result<String> { Ok(String::from_utf8(files::read(&self.path(plane, "pem"))?)?) };
        let (authorities, dir) = ([read(Plane::Peer)?, read(Plane::Client)?], self.file.data_dir(node));
        let Some(NextKeys { peer, client, .. }) = keys else {
            return Ok(Update::Tls { authorities, certificates: None });
        };
        // The names come from cluster.toml and the signed member lists. The node supplies only its keys.
        let (id, host) = (node.id.get_ref(), node.client_addr.get_ref().host());
        expect_own_host(self.file, cloud, id, node.client_addr.get_ref())?;
        let certificates =
            Authorities::renew(self.file.root(), self.fed)?.certify_keys(id, host, &decode_keys([&peer, &client])?)?;
        if has_request(&dir) {
            record_keys(&dir, [peer, client])?;
        }
        Ok(Update::Tls { authorities, certificates: Some(certificates) })
    }

    fn clients_follow(&self) -> Step {
        Step::Begin
    }

    fn describe(&self, step: Step) -> (&'static str, &'static str) {
        match step {
            Step::Begin => (
                "creates new authorities, which nodes trust beside the old ones",
                "Clients learn the new authority with their next request. Give ca/client.pem to idle clients, and to other \
                 programs, before the next step. Running programs reload it.",
            ),
            Step::Switch => (
                "gives each node certificates from the new authorities",
                "The old authorities' keys are deleted here; their certificates are still trusted.",
            ),
            Step::Finish => (
                "removes the old authorities",
                "Give ca/client.pem again to every client that does not follow by itself, so that it stops trusting the old \
                 authority.",
            ),
        }
    }
}

fn fingerprint_of(authority: &Authority) -> Result<String> {
    Ok(fingerprint(&CertificateDer::from_pem_slice(authority.pair.cert_pem.as_bytes())?))
}

#[cfg(test)]
#[test]
fn keys_that_are_lost_at_any_step_are_replaced_by_a_new_rotation() {
    use crate::create::{Template, create};
    use tercetd_host::env::Os;
    let steps = [Step::Begin, Step::Switch, Step::Finish];
    for (taken, lost) in [(0, &["key"][..]), (1, &["key.next"][..]), (1, &["key", "key.next"][..]), (2, &["key"][..])] {
        let dir = tempfile::tempdir().unwrap();
        create(dir.path(), &Template::standard(1).unwrap(), &Os).unwrap();
        let file = ClusterFile::read(&dir.path().join("cluster.toml")).unwrap();
        let tls = Tls::open(&file).unwrap();
        steps[..taken].iter().for_each(|step| tls.take(*step, &Os).unwrap());
        for plane in PLANES {
            lost.iter().for_each(|ending| std::fs::remove_file(tls.path(plane, ending)).unwrap());
        }
        let (tls, before) = (Tls::open(&file).unwrap(), tls.listed(Plane::Client).unwrap());
        for step in steps {
            assert_eq!(tls.done().unwrap().next(), step, "{taken} {lost:?}");
            tls.take(step, &Os).unwrap();
        }
        let after = tls.listed(Plane::Client).unwrap();
        assert!(after.len() == 1 && !before.contains(&after[0]) && Authorities::open(&file, None).is_ok());
    }
}
