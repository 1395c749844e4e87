//! Tenants whose secrets derive from the cluster's seed.

use super::*;
use serde_json::Value;
use tercet_core::content::TenantSecret;

impl Register {
    /// A change of the seed, whose secret is at aws.
    fn seed(&mut self, byte: u8) -> (&'static str, &'static str, Value) {
        let secret = secret_content(&[byte; 32]);
        let spec = json!({ "secret": secret.key.id() });
        self.submit_content("aws", "ann", secret);
        ("seed", "cluster", spec)
    }

    fn tenant(&self, name: &'static str) -> (&'static str, &'static str, Value) {
        let keys = [self.clouds.tenant_key.public()];
        ("tenant", name, json!({ "confirm": "auto", "keys": keys, "maxPending": 50, "unsigned": false }))
    }

    /// Has these clouds execute a change, and returns the code of its refusal.
    fn execute(&mut self, labels: &[&str], puts: &[(&str, &str, Value)]) -> Option<Code> {
        let change = self.change("ann", labels[0], puts);
        let change = self.submit(labels[0], "ann", &change);
        self.settle(labels);
        self.refusal(labels[0], &change).map(|refusal| refusal.code())
    }

    fn secret_of(&self, at: &str, tenant: &str) -> TenantSecret {
        self.at(at).tenant(&TenantId::new(tenant).unwrap()).unwrap().secret.clone()
    }
}

fn seeded() -> Register {
    let mut register = Register::default();
    let seed = register.seed(9);
    assert_eq!(register.execute(&NAMES, &[seed]), None);
    register.seal();
    register
}

#[test]
fn a_tenant_that_is_created_on_both_sides_of_a_fork_seals_no_second_content() {
    let mut register = seeded();
    register.clouds.twin("aws");
    for (side, amount) in [(["azure", "aws"], "100"), (["gcp", "aws-twin"], "999")] {
        assert_eq!(register.execute(&side, &[register.tenant("books")]), None);
        register.clouds.submit(side[0], "books", "pay-1", amount).unwrap();
        register.clouds.exchange(&side);
        assert!(register.clouds.show(side[0], "books", "pay-1").starts_with("FINAL"));
    }

    // Each cloud learns of the other's vote on the same tag, and so of the liar's second one.
    register.run_for(&["azure", "gcp"], 30_000);
    for at in ["azure", "gcp"] {
        let shown = register.clouds.show(at, "books", "pay-1");
        assert!(shown.starts_with("FINAL") && shown.contains("CONFLICT"), "{at}: {shown}");
    }
}

#[test]
fn a_seed_counts_only_once_it_is_sealed_and_two_clouds_then_create_tenants() {
    let mut register = Register::default();
    let (seed, books) = (register.seed(9), register.tenant("books"));
    assert_eq!(register.execute(&PAIR, std::slice::from_ref(&books)), Some(Code::MissingReference));
    assert_eq!(register.execute(&PAIR, &[seed.clone(), books.clone()]), Some(Code::MissingReference));
    assert_eq!(register.execute(&PAIR, &[seed]), None);
    assert_eq!(register.execute(&PAIR, std::slice::from_ref(&books)), Some(Code::MissingReference));

    register.seal();
    assert_eq!(register.execute(&PAIR, &[books]), None);
}

#[test]
fn each_tenant_has_its_own_secret_which_a_renewed_cloud_derives_again() {
    let mut register = seeded();
    assert_eq!(register.execute(&NAMES, &[register.tenant("books"), register.tenant("toys")]), None);
    register.clouds.renew("gcp");
    register.run_for(&NAMES, 5_000);

    // SHA-256 of the domain, the seed and the name, as PROTOCOL.md has it.
    assert_eq!(
        hex::encode(register.secret_of("gcp", "books").0),
        "1752bdc347052b2409f6ec5988ff9118796c52616597008a9f2b30ee5ae547c6"
    );
    assert_eq!(register.secret_of("gcp", "books"), register.secret_of("aws", "books"));
    assert_ne!(register.secret_of("gcp", "books"), register.secret_of("gcp", "toys"));
}

#[test]
fn neither_the_seed_nor_the_source_of_a_tenants_secret_changes() {
    let mut register = seeded();
    assert_eq!(register.execute(&NAMES, &[register.tenant("books")]), None);

    let (other, mut books) = (register.seed(10), register.tenant("books"));
    books.2["secret"] = other.2["secret"].clone();
    for put in [other, ("seed", "cluster", Value::Null), books] {
        assert_eq!(register.execute(&NAMES, &[put]), Some(Code::InvalidRequest));
    }
}

#[test]
fn a_block_of_earlier_rules_refuses_a_tenant_without_a_secret_as_invalid() {
    let mut register = Register::under_rules(12);
    assert_eq!(register.execute(&NAMES, &[register.tenant("books")]), Some(Code::InvalidRequest));
}
