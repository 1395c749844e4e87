//! `tercet tenant list`.

use crate::exit::{Failure, NO_QUORUM, REFUSED};
use crate::output;
use crate::session::Globals;
use clap::Args;
use futures::future::join_all;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet tenant list
  tercet tenant list -o json")]
pub struct List {}

pub async fn run(globals: &Globals) -> Result<(), Failure> {
    let (_, client) = globals.asking()?;
    let answers = join_all(client.clouds().iter().map(|cloud| client.tenants(&cloud.name))).await;
    let mut tenants: BTreeMap<String, (Value, Vec<String>)> = BTreeMap::new();
    let mut failures = Vec::new();
    for (cloud, answer) in client.clouds().iter().zip(answers) {
        match answer {
            Err(error) => {
                tercet::tell!("cannot list the tenants of cloud {}: {error}", cloud.name);
                failures.push(Failure::from(error));
            }
            Ok(list) => {
                for tenant in list {
                    let id = tenant.get("id").map(output::text).unwrap_or_default();
                    tenants.entry(id).or_insert_with(|| (tenant, Vec::new())).1.push(cloud.name.to_string());
                }
            }
        }
    }
    if failures.len() == client.clouds().len() {
        // Report a refusal, such as a wrong token, in preference to a cloud that does not answer.
        let refusal = failures.iter().position(|failure| failure.code == REFUSED);
        let told = failures.swap_remove(refusal.unwrap_or(0));
        return Err(if refusal.is_some() { told } else { Failure::new(NO_QUORUM, told.message) });
    }
    if globals.is_json() {
        let list: Vec<Value> = tenants
            .into_values()
            .map(|(mut tenant, clouds)| {
                if let Some(members) = tenant.as_object_mut() {
                    members.insert("clouds".into(), json!(clouds));
                }
                tenant
            })
            .collect();
        return output::json(&json!({ "tenants": list }));
    }
    let text = |tenant: &Value, name: &str| tenant.get(name).map_or_else(|| "-".into(), output::text);
    let rows = tenants.into_iter().map(|(id, (tenant, clouds))| {
        let known = if clouds.len() == client.clouds().len() { "all".into() } else { clouds.join(", ") };
        vec![id, text(&tenant, "confirm"), text(&tenant, "unsigned"), known]
    });
    output::print(&output::table(&["tenant", "confirm", "unsigned", "known to"], rows))
}
