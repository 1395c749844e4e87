//! `tercet tenant create` through the register.

use super::create::{Create, has_no_description, show, show_key, wanted};
use serde_json::{Value, json};
use tercet::context::read_signing_key;
use tercet::objects::Author;
use tercet::plan::spec_of;
use tercet::tenants::{describe_again, described};
use tercet_api::kinds::Spec;
use tercet_cli_apply::declared::kinds::TENANT;
use tercet_cli_apply::declared::one::{no_secret, put};
use tercet_cli_apply::declared::plan::Step;
use tercet_cli_apply::declared::{Cluster, command_for};
use tercet_cli_kit::exit::{Failure, OTHER, REFUSED};
use tercet_core::confirmers::confirmers_id;
use tercet_core::content::TenantSecret;
use tercet_core::declared::ObjectId;
use tercet_core::ids::TenantId;
use tercet_core::tenants::{Confirm, Tenant, TenantSpec};

/// Declares the tenant in the register.
pub async fn run(cluster: &Cluster<'_>, author: &Author, command: &Create) -> Result<(), Failure> {
    let (context, tenant) = (&cluster.context, &command.name);
    let id = ObjectId::new(TENANT, tenant.as_str());
    if command.new_key {
        has_no_description(context, tenant)?;
    }
    let made = cluster.make(author, "", &id, async || steps(cluster, command, &id).await).await?;
    let spec: TenantSpec = serde_json::from_value(made.object.spec.unwrap_or_default())
        .map_err(|error| Failure::new(OTHER, format!("cannot parse {id} ({error}); upgrade this program")))?;
    let TenantSpec { confirm, keys, max_pending, unsigned, .. } = spec;
    if command.new_key {
        let key = read_signing_key(&context.tenant_files(tenant).0)?.public();
        return show_key(cluster.globals, context, tenant, key, &made.told);
    }
    let mut shown = Tenant { id: tenant.clone(), secret: TenantSecret::WITHHELD, confirm, keys, unsigned, max_pending };
    // Keep the local description current, because `tercetd up` sends that file's settings to a cloud that lacks the tenant.
    if let Some(known) = described(context, tenant)? {
        shown.secret = known.secret.clone();
        if shown != known {
            describe_again(context, &shown)?;
        }
    }
    let has_confirmers = confirm == Confirm::Manual && has_confirmers(cluster, tenant).await?;
    show(cluster.globals, context, &shown, has_confirmers, &made.told)
}

/// A deleted list counts too.
async fn has_confirmers(cluster: &Cluster<'_>, tenant: &TenantId) -> Result<bool, Failure> {
    for cloud in cluster.client.clouds() {
        if cluster.object(&confirmers_id(tenant, &cloud.name)).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn steps(cluster: &Cluster<'_>, command: &Create, id: &ObjectId) -> Result<Vec<Step>, Failure> {
    let (context, tenant) = (&cluster.context, &command.name);
    let (there, known) = (cluster.object(id).await?, described(context, tenant)?);
    let Some(spec) = spec_of(there.as_deref()) else {
        // The tenant is new, or was created on each cloud separately. In the latter case it is declared with the
        // settings in its local file.
        let mut new = wanted(command, known.as_ref());
        if let (None, Some(known)) = (command.max_pending, &known) {
            new.max_pending = known.max_pending;
        }
        let fields = json!({ "confirm": new.confirm, "unsigned": new.unsigned, "maxPending": new.max_pending });
        let mut steps = put(id.clone(), fields.as_object().cloned().unwrap_or_default(), there, &[])?;
        for cloud in cluster.client.clouds().iter().filter(|_| command.confirmers) {
            steps.extend(put(confirmers_id(tenant, &cloud.name), Spec::new(), None, &[])?);
        }
        return Ok(steps);
    };
    if command.confirmers && !has_confirmers(cluster, tenant).await? {
        return Err(Failure::usage(format!(
            "{id} was created without confirmers, and that never changes; choose another name"
        )));
    }
    let is = |name: &str, value: Value| spec.get(name) == Some(&value);
    let is_unsigned = is("unsigned", json!(true));
    if (command.manual && !is("confirm", json!(Confirm::Manual))) || (command.unsigned && !is_unsigned) {
        let get = command_for("tercet get", TENANT, &id.name);
        let why = format!("{id} exists with other settings; see `{get}`, or choose another name");
        return Err(Failure::usage(why));
    }
    let (path, description) = context.tenant_files(tenant);
    let key = if path.exists() { Some(read_signing_key(&path)?.public()) } else { None };
    let has_key =
        is_unsigned || key.is_some_and(|key| spec["keys"].as_array().is_some_and(|keys| keys.contains(&json!(key))));
    if !has_key && known.is_none() && !command.new_key {
        return Err(Failure::new(REFUSED, no_secret(tenant, &description)));
    }
    if !has_key && key.is_some() {
        tercet::tell!("the tenant does not accept the key in {}, so that key is added", path.display());
    } else if !has_key {
        tercet::tell!("the tenant's key is missing, so a new one is added: {}", path.display());
    }
    let fields: Spec = command.max_pending.map(|max| ("maxPending".to_owned(), json!(max))).into_iter().collect();
    put(id.clone(), fields, there, if has_key { &[] } else { &["keys"] })
}
