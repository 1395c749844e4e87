//! `tercet role show`.

use super::Views;
use crate::exit::Failure;
use crate::output::{self, Colour, paint};
use crate::session::{Globals, TenantArgs};
use clap::Args;
use serde_json::json;
use tercet::leases::LeaseView;
use tercet_api::unverified::{self, Unverified};
use tercet_core::ids::LeaseId;
use tercet_core::leases::Scope;
use tercet_core::time::WallMillis;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet role show primary
  tercet role show shop/primary
  tercet role show primary -o json | jq -r .holderIdentity

The holder is the candidate that enough clouds name for the role's scope. Each cloud's own vote follows. Clouds consider a \
lease expired slightly later than its holder does, to allow for clock drift.")]
pub struct Show {
    /// The role, as TENANT/NAME or NAME
    #[arg(value_name = "ROLE")]
    name: LeaseId,
    #[command(flatten)]
    tenant: TenantArgs,
}

pub async fn run(globals: &Globals, command: &Show) -> Result<(), Failure> {
    let (context, client) = globals.asking()?;
    let tenant = command.tenant.tenant(&context)?;
    let views = Views::ask(&client, &tenant, &command.name).await?;
    super::complain(&views);
    let holder = views.holder(client.clouds().len());
    super::warn_if_unconfirmed(globals, &views, client.clouds().len());
    let first = views.prevailing();
    let of_holder = |view: &&LeaseView| {
        holder.is_some() && view.scope == first.scope && view.fencing_token == holder.map(|(_, token)| token)
    };
    let transitions = reached(&first.scope, views.views.iter(), |view| Some(view.lease_transitions)).unwrap_or(0);
    let time = |of: fn(&LeaseView) -> Option<&str>| {
        let time = |view: &LeaseView| WallMillis::from_rfc3339(of(view)?);
        reached(&first.scope, views.views.iter().filter(of_holder), time).map(WallMillis::to_rfc3339)
    };
    let (acquired, renewed) = (time(|view| view.acquire_time.as_deref()), time(|view| view.renew_time.as_deref()));
    let unknown = views.unknown(client.clouds().len()).map(Failure::from);
    if globals.is_json() {
        let silent: Vec<_> = views.silent.keys().collect();
        output::json(&json!({
            "tenant": first.tenant, "name": first.name, "scope": first.scope,
            "leaseDurationMs": first.lease_duration_ms,
            "holderIdentity": holder.map(|(holder, _)| holder), "fencingToken": holder.map(|(_, token)| token),
            "acquireTime": acquired, "renewTime": renewed, "leaseTransitions": transitions,
            "preferredHolder": first.preferred_holder, "frozen": first.frozen,
            "clouds": views.views, "silent": silent, "known": unknown.is_none(),
        }))?;
        return unknown.map_or(Ok(()), Err);
    }
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let held = match holder {
        Some((holder, _)) => paint(Colour::Green, holder.as_str()),
        None if unknown.is_some() => paint(Colour::Red, "unknown"),
        None => paint(Colour::Yellow, "nobody"),
    };
    output::print(&output::fields(&[
        ("role", first.name.to_string()),
        ("holder", held),
        ("fencing token", holder.map_or_else(String::new, |(_, token)| token.to_string())),
        ("scope", first.scope.to_string()),
        ("lease", format!("{} ms", first.lease_duration_ms)),
        ("acquired", text(&acquired)),
        ("renewed", text(&renewed)),
        ("transitions", transitions.to_string()),
        ("preferred", first.preferred_holder.as_ref().map_or_else(String::new, ToString::to_string)),
        ("frozen", if first.frozen { "yes: no new holder is elected" } else { "" }.to_owned()),
    ]))?;
    output::print("")?;
    let rows = views.views.iter().map(|view| {
        let vote = view.vote.as_ref();
        let state = match (&view.holder_identity, vote) {
            (Some(_), _) => "holds",
            (None, Some(vote)) if vote.released => "released",
            (None, Some(_)) => "expired",
            (None, None) => "never voted",
        };
        vec![
            view.cloud.to_string(),
            vote.map_or_else(|| "-".into(), |vote| vote.holder.to_string()),
            vote.map_or_else(|| "-".into(), |vote| vote.token.to_string()),
            vote.map_or_else(|| "-".into(), |vote| vote.renewal.to_string()),
            state.into(),
        ]
    });
    output::print(&output::table(&["cloud", "its vote", "token", "renewal", ""], rows))?;
    unknown.map_or(Ok(()), Err)
}

/// The highest value that two clouds reach, or that of the role's only voter.
fn reached<'a, T: Ord>(
    scope: &Scope,
    mut views: impl Iterator<Item = &'a LeaseView>,
    value: impl Fn(&LeaseView) -> Option<T>,
) -> Option<T> {
    match scope {
        Scope::Cloud(only) => value(views.find(|view| view.cloud == *only)?),
        _ => unverified::reached(None, views.filter_map(|view| Some(Unverified::new(&view.cloud, value(view)?)))),
    }
}
