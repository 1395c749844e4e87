//! Three clouds that execute one change at a time, for tests of what the register accepts.

use super::*;
pub use serde_json::Value;
use tercet_core::accounts;
use tercet_core::wire::sha256;

pub type Put<'a> = (&'a str, &'a str, Value);

pub struct Cluster(pub Register);

impl Cluster {
    /// A new cluster under today's rules, with the tenants shop and bank.
    pub fn new() -> Self {
        Self::of(Register::default())
    }

    /// For tests of replay: a cluster that wrote its tenants under rules 4, and has adopted these rules since. Under
    /// today's, it is a new one.
    pub fn under_rules(rules: u32) -> Self {
        if rules == register::RULES {
            return Self::new();
        }

        let mut cluster = Self::of(Register::under_rules(4));
        cluster.0.clouds.adopt(rules);
        cluster
    }

    fn of(mut register: Register) -> Self {
        register.submit_content("aws", "ann", secret_content(&[9; 32]));
        let mut cluster = Self(register);
        cluster.must("ann", &[("tenant", "shop", tenant()), ("tenant", "bank", tenant())]);
        cluster
    }

    pub fn upgrade(&mut self) {
        self.0.clouds.adopt(register::RULES);
    }

    pub fn apply(&mut self, by: &str, puts: &[Put<'_>]) -> Result<(), Rejection> {
        let change = self.0.change(by, "aws", puts);
        let change = self.0.submit("aws", by, &change);
        self.0.settle(&NAMES);
        let refusal = self.0.refusal("aws", &change);
        assert_eq!(self.0.refusal("gcp", &change), refusal);
        refusal.map_or(Ok(()), Err)
    }

    #[track_caller]
    pub fn must(&mut self, by: &str, puts: &[Put<'_>]) {
        assert_eq!(self.apply(by, puts), Ok(()));
    }

    #[track_caller]
    pub fn refuses(&mut self, by: &str, puts: &[Put<'_>], code: Code, text: &str) {
        let refusal = self.apply(by, puts).expect_err("the change was accepted");
        assert!(refusal.code() == code && refusal.to_string().contains(text), "{}: {refusal}", refusal.code());
    }

    /// The accounts that the key and the token of this name authenticate as.
    pub fn owners(&self, of: &str) -> [Option<String>; 2] {
        let records = &self.0.clouds.clouds["gcp"].0.records;
        [accounts::by_key(records, &key(of).public()), accounts::by_token(records, &sha256(of.as_bytes()))]
            .map(|found| found.unwrap().map(|(name, _)| name.to_string()))
    }
}

pub fn learn(register: &mut Register, at: &str, rules: u32) {
    register.clouds.must(at, Command::Register(register::Command::Learn { rules }));
}

pub fn tenant() -> Value {
    json!({"confirm": "auto", "keys": [], "maxPending": 50, "secret": secret(), "unsigned": true})
}

pub fn agent() -> Value {
    json!({"secret": secret()})
}

pub fn role() -> Value {
    json!({"scope": "global", "leaseMs": 3_000})
}

pub fn secret() -> String {
    secret_content(&[9; 32]).key.id().to_owned()
}

/// An account with the keys and tokens of these names.
pub fn account(keys: &[&str], tokens: &[&str], rights: &Value) -> Value {
    let keys: Vec<_> = keys.iter().map(|of| key(of).public()).collect();
    let tokens: BTreeMap<_, _> = tokens.iter().map(|of| (*of, json!({"hash": sha256(of.as_bytes())}))).collect();
    json!({"keys": keys, "tokens": tokens, "rights": rights})
}
