//! Clients that learn a new TLS authority.

use super::tests::{cloud, context, genesis, root};
use super::*;
use crate::connection::client::Patience;
use crate::connection::credentials::{Credentials, Files};
use rcgen::{CertificateParams, KeyPair};

fn authority() -> String {
    CertificateParams::default().self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
}

fn signed(previous: Option<&ClientAuthorities>, pem: &str, by: &[&str]) -> ClientAuthorities {
    let mut statement = ClientAuthorities::after(previous, pem.to_owned());
    by.iter().for_each(|name| statement.sign(&genesis().fed_id(), &cloud(name), &root(name)));
    statement
}

fn offer(addresses: &Addresses, statement: &ClientAuthorities) {
    let mut offered = MemberLists::default();
    offered.client_authorities = Some(statement.clone());
    addresses.take(offered, &cloud("gcp"));
}

#[test]
fn an_authority_needs_a_quorum_and_outlives_a_restart_a_replay_and_a_root_update() {
    let (folder, old, new) = (tempfile::tempdir().unwrap(), authority(), authority());
    let context = Context { ca: folder.path().join("ca.pem"), ..context(folder.path(), true) };
    std::fs::write(&context.ca, &old).unwrap();
    let client = Client::with_token(&context, "token", None, Patience::once(Duration::ZERO)).unwrap();
    let (addresses, both) = (&client.addresses, format!("{old}{new}"));
    let trusted = || String::from_utf8(context.ca_pem().unwrap()).unwrap();

    offer(addresses, &signed(None, &both, &["gcp", "gcp"]));
    assert!(addresses.lacks("client-authorities:1"));
    assert_eq!((trusted(), client.kept_authority()), (old.clone(), None));
    let begun = signed(None, &both, &["aws", "azure"]);
    offer(addresses, &begun);
    assert!(!addresses.lacks("client-authorities:1"));
    assert_eq!((trusted(), client.kept_authority()), (both, fingerprints(new.as_bytes()).pop()));
    let finished = signed(Some(&begun), &new, &["aws", "azure"]);
    offer(addresses, &finished);

    let (restarted, mut roots) = (Addresses::new(&context).unwrap(), Roots::new(&genesis()));
    offer(&restarted, &begun);
    let (mut update, mut offered) =
        (roots.draft(&cloud("aws"), root("new").public(), [], None), MemberLists::default());
    ["azure", "gcp"].into_iter().for_each(|by| update.sign(&genesis().fed_id(), &cloud(by), &root(by)));
    roots.push(update).unwrap();
    offered.root_updates = roots.updates().to_vec();
    restarted.take(offered, &cloud("gcp"));
    // One of its two signatures is by the retired key.
    offer(&restarted, &signed(Some(&finished), &authority(), &["aws", "azure"]));
    assert_eq!((trusted(), restarted.roots()), (new, Some(roots)));
    assert_eq!(std::fs::read_to_string(&context.ca).unwrap(), old);
}

#[test]
fn a_client_that_cannot_store_an_authority_uses_it_but_does_not_report_it() {
    let (folder, old) = (tempfile::tempdir().unwrap(), authority());
    let context = Context { ca: folder.path().join("ca.pem"), ..context(folder.path(), true) };
    std::fs::write(&context.ca, &old).unwrap();
    std::fs::create_dir(folder.path().join(LISTS_FILE)).unwrap();
    let client = Client::with_token(&context, "token", None, Patience::once(Duration::ZERO)).unwrap();
    let begun = signed(None, &format!("{old}{}", authority()), &["aws", "azure"]);
    offer(&client.addresses, &begun);
    assert!(!client.addresses.lacks("client-authorities:1") && client.kept_authority().is_none());

    let mut credentials = Credentials::new(old.as_bytes(), "token", Some(Files { context, token: false })).unwrap();
    credentials.follow(&begun);
    assert!(!credentials.reload_authorities(), "the file does not undo it");
    assert_eq!(credentials.authorities.len(), 2);
}
