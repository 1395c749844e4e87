//! Writes `context.toml` and `trust.json`, which tell `tercet` how to reach and verify a cluster. Both are derived from
//! other files in the data directory, so they can be regenerated if lost.

use super::renew::write_trust;
use anyhow::{Context, Result};
use std::fmt::Write;
use std::path::Path;
use tercet_core::epochs::Opening;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::quote::word;
use tercetd_host::config::{Address, ClusterFile, read_json};
use tercetd_host::keys::write_private;

const CONTEXT: &str = "context.toml";
const TRUST: &str = "trust.json";

const SETTINGS: &str = "\
# How `tercet` reaches this cluster; made by `tercetd`.
ca = \"ca/client.pem\"
token_file = \"admin.token\"
trust = \"trust.json\"
tenant = \"default\"
tenant_key = \"tenants/default.key\"
";

/// The nodes of a cloud, and where clients reach them.
pub type Nodes<'a> = Vec<(&'a NodeId, &'a Address)>;

/// Writes the context of a new cluster.
pub fn write<'a>(root: &Path, clouds: impl Iterator<Item = (&'a CloudId, Nodes<'a>)>) -> Result<()> {
    Ok(write_private(&root.join(CONTEXT), text(SETTINGS, clouds).as_bytes())?)
}

/// `tercetd context`: regenerates the client's files beside `cluster.toml`, and returns instructions for using them.
pub fn context(config: &Path) -> Result<String> {
    let file = ClusterFile::read_current(config)?;
    write_again(&file)?;
    let path = file.root().join(CONTEXT);
    let path = path.canonicalize().with_context(|| format!("cannot find {}", path.display()))?;
    Ok(format!("Wrote {}. To use it from anywhere:\n\n  {}", path.display(), selecting(&path)))
}

/// The shell line that selects a context. It assigns a variable, and so has no arguments for a `Command`.
pub(super) fn selecting(context: &Path) -> String {
    format!("export TERCET_CONTEXT={}", word(context))
}

/// Rewrites the context with the addresses in `cluster.toml`. Edited settings are preserved, and an unreadable context
/// is saved beside the new one.
pub fn write_again(file: &ClusterFile) -> Result<()> {
    let path = file.root().join(CONTEXT);
    let former = std::fs::read_to_string(&path).unwrap_or_default();
    let settings = match former.parse::<toml::Table>() {
        Ok(table) if table.contains_key("ca") => former.split("\n[[").next().unwrap_or_default(),
        _ => SETTINGS,
    };
    if path.exists() && settings == SETTINGS && !former.starts_with(SETTINGS) {
        let aside = path.with_extension("toml.before");
        std::fs::rename(&path, &aside).with_context(|| format!("cannot move {} aside", path.display()))?;
    }
    let clouds = file.clouds.iter().map(|cloud| {
        let nodes = cloud.nodes.iter().map(|node| (node.id.get_ref(), node.client_addr.get_ref()));
        (&cloud.name, nodes.collect())
    });
    write_private(&path, text(&format!("{}\n", settings.trim_end()), clouds).as_bytes())?;
    let trust = file.root().join(TRUST);
    if trust.exists() {
        return Ok(());
    }
    let openings: Vec<Opening> = read_json(&file.root().join(&file.federation.openings), "the epochs")?;
    write_trust(file, &file.roots()?, &openings, Vec::new())
}

fn text<'a>(settings: &str, clouds: impl Iterator<Item = (&'a CloudId, Nodes<'a>)>) -> String {
    let mut out = settings.to_owned();
    for (cloud, nodes) in clouds {
        let _ = write!(out, "\n[[clouds]]\nname = \"{cloud}\"\n");
        for (node, client) in nodes {
            let _ = write!(out, "\n[[clouds.nodes]]\nid = \"{node}\"\nurl = \"https://{client}\"\n");
        }
    }
    out
}
