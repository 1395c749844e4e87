//! Generates the keys and secrets of new objects when a plan is applied, and writes them to files next to the context.

use super::Cluster;
use super::kinds::{AGENT, TENANT};
use super::plan::Step;
use serde_json::{Value, json};
use std::path::PathBuf;
use tercet::agent::AgentKey;
use tercet::context::Context;
use tercet::tenants::{NewTenant, add_key, prepare, prepare_declared, read_or_make_key};
use tercet_cli_kit::exit::Failure;
use tercet_core::accounts::ACCOUNT;
use tercet_core::accounts::AccountId;
use tercet_core::content::TenantSecret;
use tercet_core::ids::{HolderId, TenantId};
use tercet_core::register::change::secret_content;
use tercet_core::signature::{PublicKey, SigningKey};
use tercet_core::tenants::{Confirm, SEED, Tenant};
use tercet_core::wire::sha256;

/// The secrets and key files that were generated for a change.
#[derive(Debug, Default)]
pub struct Made {
    /// The secrets to send to the clouds with the change.
    pub secrets: Vec<[u8; 32]>,
    /// The files that were newly created.
    pub files: Vec<PathBuf>,
    /// Likewise, those that hold no secret.
    settings: Vec<PathBuf>,
}

impl Made {
    /// Generates the keys and secrets that a new object lacks. Existing files are reused, so an interrupted change
    /// resumes with the same keys.
    pub fn fill(&mut self, context: &Context, step: &mut Step) -> Result<(), Failure> {
        if step.makes.is_empty() {
            return Ok(());
        }
        match step.id.kind.as_str() {
            TENANT => self.tenant(context, step),
            AGENT => self.agent(context, step),
            ACCOUNT => self.account(context, step),
            SEED => {
                self.secret(step, tercet::random());
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Removes the generated files after a failed change, so that they are not mistaken for those of an existing
    /// object.
    pub fn undo(&self) {
        for file in self.files.iter().chain(&self.settings) {
            let _ = std::fs::remove_file(file);
        }
    }

    fn tenant(&mut self, context: &Context, step: &mut Step) -> Result<(), Failure> {
        let id = TenantId::new(&step.id.name)?;
        let (key, description) = context.tenant_files(&id);
        let field = |name: &str| step.after.as_ref().and_then(|spec| spec.get(name)).cloned().unwrap_or_default();
        let keys = || {
            let keys = serde_json::from_value::<Option<_>>(field("keys"));
            keys.map(Option::unwrap_or_default).map_err(|error| Failure::usage(error.to_string()))
        };
        if !step.makes.contains(&"secret") {
            // The tenant already has its secret, so only a local signing key is added to its keys.
            let mut keys = keys()?;
            self.files.extend((!key.exists()).then(|| key.clone()));
            add_key(&mut keys, read_or_make_key(&key)?.public());
            set(step, "keys", json!(keys));
            return Ok(());
        }
        self.files.extend((!key.exists()).then_some(key));
        self.settings.extend((!description.exists()).then(|| description.clone()));
        let new = NewTenant {
            id,
            confirm: if field("confirm") == json!("manual") { Confirm::Manual } else { Confirm::Auto },
            unsigned: field("unsigned") == json!(true),
            max_pending: field("maxPending").as_u64().unwrap_or_default(),
        };
        let mut tenant = prepare_declared(context, &new, keys()?)?;
        if step.makes.contains(&"keys") {
            tenant = prepare(context, &new)?.0;
        }
        let Tenant { keys, secret, unsigned, .. } = tenant;
        if unsigned != new.unsigned {
            let why = format!("{} says that unsigned is {unsigned}, which cannot be changed", description.display());
            return Err(Failure::usage(format!("{why}; choose another name")));
        }
        set(step, "keys", json!(keys));

        // A tenant that was created on each cloud separately keeps its secret.
        if secret != TenantSecret::WITHHELD {
            self.secret(step, secret.0);
        }
        Ok(())
    }

    fn agent(&mut self, context: &Context, step: &mut Step) -> Result<(), Failure> {
        let (tenant, name) = step.id.in_tenant().map_err(Failure::usage)?;
        let agent = HolderId::new(name)?;
        if step.makes.contains(&"secret") {
            let (key, created) = AgentKey::for_new(context, &tenant, &agent)?;
            if let Some(created) = created {
                // The signing key of an earlier secret may have leaked with it.
                let _ = std::fs::remove_file(AgentKey::signing_path(&created));
                self.files.push(created);
            }
            self.secret(step, key.secret.0);
        }
        if step.makes.contains(&"key") {
            let path = AgentKey::signing_path(&AgentKey::find(context, &tenant, &agent));
            self.files.extend((!path.exists()).then(|| path.clone()));
            set(step, "key", json!(read_or_make_key(&path)?.public()));
        }
        Ok(())
    }

    fn account(&mut self, context: &Context, step: &mut Step) -> Result<(), Failure> {
        let id = AccountId::new(&step.id.name)?;
        let path = account_key(context, &id);
        let is_new = !path.exists();
        let key = read_or_make_key(&path)?;
        self.files.extend(is_new.then_some(path));
        set(step, "keys", json!([key.public()]));
        Ok(())
    }

    /// Adds a secret to the change. The object refers to it by the id of the event that carries it.
    fn secret(&mut self, step: &mut Step, secret: [u8; 32]) {
        set(step, "secret", json!(secret_content(&secret).key.id()));
        self.secrets.push(secret);
    }
}

/// The step with stand-ins for its generated fields, for a dry run. It writes no file.
pub fn with_placeholders(context: &Context, step: &Step) -> Result<Step, Failure> {
    let mut step = step.clone();
    if step.makes.is_empty() {
        return Ok(step);
    }
    let field = |name: &str| step.after.as_ref().and_then(|spec| spec.get(name)).cloned().unwrap_or_default();
    let mut keys: Vec<PublicKey> = serde_json::from_value(field("keys")).unwrap_or_default();
    // An invalid name fails here, as it does when the files are made.
    let key_file = match step.id.kind.as_str() {
        ACCOUNT => Some(account_key(context, &AccountId::new(&step.id.name)?)),
        TENANT => Some(context.tenant_files(&TenantId::new(&step.id.name)?).0),
        AGENT => HolderId::new(step.id.in_tenant().map_err(Failure::usage)?.1).map(|_| None)?,
        _ => None,
    };
    let stand_in =
        sha256(format!("{} {}", step.id, tercet::tokens::new_token(tercet_core::ids::FedId([0; 32]))).as_bytes());
    // An existing key is reused, and may belong to another account.
    let existing =
        key_file.filter(|path| step.makes.contains(&"keys") && path.exists() && !is_recreated_account(&step));
    let key = existing.map_or_else(|| Ok(SigningKey::from_seed(&stand_in.0)), |path| read_or_make_key(&path))?;
    add_key(&mut keys, key.public());
    set(&mut step, "keys", json!(keys));
    set(&mut step, "key", json!(key.public()));
    set(&mut step, "secret", json!(stand_in));
    Ok(step)
}

fn account_key(context: &Context, id: &AccountId) -> PathBuf {
    context.folder().join("accounts").join(id.as_str()).with_extension("key")
}

/// A new agent gets no signing key if the file names its secret, because its files are then elsewhere.
pub fn omit_unusable_agent_keys(steps: &mut [Step]) {
    let is_new = |step: &Step| step.before.as_ref().is_none_or(|before| before.spec.is_none());
    for step in steps.iter_mut().filter(|it| it.id.kind == AGENT && is_new(it) && !it.makes.contains(&"secret")) {
        step.makes.retain(|name| *name != "key");
    }
}

/// Lets each agent that the clouds already know keep the key file that an earlier version wrote for it.
pub async fn recognise_agent_keys(cluster: &Cluster<'_>, steps: &[Step]) -> Result<(), Failure> {
    for step in steps.iter().filter(|step| step.id.kind == AGENT && step.makes.contains(&"secret")) {
        let (tenant, name) = step.id.in_tenant().map_err(Failure::usage)?;
        AgentKey::recognise(&cluster.client, &cluster.context, &tenant, &HolderId::new(name)?).await?;
    }
    Ok(())
}

/// Keeps each account that is created again from getting the key of its deleted namesake.
pub async fn retire_deleted_keys(cluster: &Cluster<'_>, steps: &[Step]) -> Result<(), Failure> {
    for step in steps.iter().filter(|it| it.makes.contains(&"keys") && is_recreated_account(it)) {
        cluster.retire_key_file(&step.id, &account_key(&cluster.context, &AccountId::new(&step.id.name)?)).await?;
    }
    Ok(())
}

fn is_recreated_account(step: &Step) -> bool {
    step.id.kind == ACCOUNT && step.before.as_ref().is_some_and(|before| before.spec.is_none())
}

/// Sets a field, but only if the step marks it as one to generate.
fn set(step: &mut Step, name: &'static str, value: Value) {
    if let (true, Some(spec)) = (step.makes.contains(&name), &mut step.after) {
        spec.insert(name.to_owned(), value);
    }
}
