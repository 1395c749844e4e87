//! `tercet device enrol`.

use clap::Args;
use serde_json::json;
use std::path::{Path, PathBuf};
use tercet::Context;
use tercet::agent::AgentKey;
use tercet::files::{self, Readers};
use tercet_cli_apply::declared::kinds::AGENT;
use tercet_cli_apply::declared::{ChangeArgs, Cluster, file};
use tercet_cli_kit::exit::{Failure, REFUSED, WAITING};
use tercet_cli_kit::session::{Globals, TenantArgs, read_file};
use tercet_core::accounts::ACCOUNT;
use tercet_core::accounts::Account;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{CloudId, HolderId};
use tercet_core::quote::Command;
use tercet_core::services::kind::DEVICE;
use tercet_core::services::kind::ENROLMENT;
use tercet_core::time::WallMillis;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet device enrol nyc-1 --in aws --out nyc-1
  tercet device enrol nyc-1 --in aws --out nyc-1 --memory 14GiB --cpu 4

Declares the device, its agent, and the account device-NAME. With the folder's context.toml, the machine may report the facts of its own \
[[device]] with `tercet apply`, attest it and run it. Only a cluster administrator may change its agent, cost, compliance or drain state. \
`tercet delete enrolment NAME` revokes the enrolment. Enrolling a device again replaces its token.")]
pub struct Enrol {
    /// The device's name
    #[arg(value_name = "DEVICE", value_parser = |name: &str| HolderId::new(name))]
    device: HolderId,
    /// The cloud that the device belongs to
    #[arg(long = "in", value_name = "CLOUD")]
    home: CloudId,
    /// A new folder for the machine's context and credentials
    #[arg(long, value_name = "FOLDER")]
    out: PathBuf,
    /// The memory that services may reserve, such as 14GiB; `tercet device detect` measures it on the machine [default: unlimited]
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// The number of cores that services may reserve [default: unlimited]
    #[arg(long, value_name = "CORES")]
    cpu: Option<String>,
    #[command(flatten)]
    tenant: TenantArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn run(globals: &Globals, command: &Enrol) -> Result<(), Failure> {
    let Enrol { device, home, out, memory, cpu, tenant, change } = command;
    let cluster = Cluster::of(globals)?;
    if out.exists() {
        return Err(Failure::new(
            REFUSED,
            format!(
                "{} already exists; if it holds this device's enrolment, use that, and otherwise name a new folder",
                out.display()
            ),
        ));
    }
    let tenant = tenant.tenant(&cluster.context)?;
    let (account, agent) = (format!("device-{device}"), format!("{tenant}/{device}"));
    check_names(&cluster, device, &account, &agent).await?;
    if cluster.spec(&ObjectId::new(ENROLMENT, device.as_str())).await?.is_some() {
        tercet::tell!(
            "warning: {device} is already enrolled; this revokes its token, so it gets no updates until it runs with the new folder"
        );
    }
    let ((token, public), mut holder) = (cluster.new_token()?, Account::default());
    holder.add_token("device", &public, WallMillis(0));
    let mut machine = json!({ "cloud": home, "agent": agent });
    for (field, value) in [("memory", memory), ("cpu", cpu)] {
        value.iter().for_each(|value| machine[field] = json!(value));
    }
    let objects = [
        (ObjectId::new(ACCOUNT, &account), json!({ "tokens": holder.tokens })),
        (ObjectId::new(AGENT, &agent), json!({ "witness": true })),
        (ObjectId::new(DEVICE, device.as_str()), machine),
        (ObjectId::new(ENROLMENT, device.as_str()), json!({ "account": account })),
    ];
    let declared = cluster.spec(&ObjectId::new(DEVICE, device.as_str())).await?;
    let has_address = declared.is_some_and(|declared| declared["address"].is_string());
    let put = cluster.put(change, objects).await;
    if !change.plan && put.as_ref().err().is_none_or(|failure| failure.code == WAITING) {
        let key = AgentKey::find(&cluster.context, &tenant, device);
        pack(&cluster.context, device, &key, &account, token, out)?;
        let run =
            Command::new("tercet").path_option("--context", out.join("context.toml")).words("device run").arg(device);
        if !has_address {
            tercet::tell!(
                "routes and other replicas need the device's address: write `device = [{{ name = \"{device}\", address = \
                 \"ADDRESS\" }}]` into a file, and run `tercet apply -f FILE`"
            );
        }
        tercet::tell!("copy {} (secret) to the machine, and run there: {run}", out.display());
    }
    put
}

/// Refuses to enrol a device if its derived account or agent name is already used for another purpose, because the
/// machine would receive that key.
async fn check_names(cluster: &Cluster<'_>, device: &HolderId, account: &str, agent: &str) -> Result<(), Failure> {
    let spec = async |kind: &str, name: &str| cluster.spec(&ObjectId::new(kind, name)).await;
    let was_enrolled = cluster.object(&ObjectId::new(ENROLMENT, device.as_str())).await?.is_some();
    let is_its_agent = spec(DEVICE, device.as_str()).await?.is_some_and(|it| it["agent"] == agent);
    let taken = if !was_enrolled && spec(ACCOUNT, account).await?.is_some() {
        format!("account {account}")
    } else if !is_its_agent && spec(AGENT, agent).await?.is_some_and(|it| it["witness"] != true) {
        format!("agent {agent}")
    } else {
        return Ok(());
    };
    Err(Failure::new(
        REFUSED,
        format!("{taken} already exists and does not belong to device {device}; choose another device name"),
    ))
}

fn pack(
    context: &Context,
    device: &HolderId,
    key: &Path,
    account: &str,
    token: String,
    out: &Path,
) -> Result<(), Failure> {
    let text = file::text_of(&context.path)?;
    let mut own: toml::Table =
        text.parse().map_err(|error| Failure::usage(format!("{}: {error}", context.path.display())))?;
    // The other keys name or hold the administrator's credentials.
    own.retain(|key, _| key == "tenant" || key == "clouds");
    own.extend(
        [("ca", "ca.pem"), ("token_file", "token"), ("trust", "trust.json")]
            .map(|(key, file)| (key.into(), file.into())),
    );
    // A device that was declared before agents had signing keys has none.
    let (signing, signing_name) = (AgentKey::signing_path(key), format!("agents/{device}.key"));
    let signing = if signing.exists() { Some((signing_name.as_str(), read_file(&signing)?)) } else { None };
    for (name, bytes) in [
        ("context.toml", own.to_string().into_bytes()),
        ("ca.pem", context.ca_pem()?),
        ("token", token.into_bytes()),
        ("trust.json", json!(context.trust_bundle()?).to_string().into_bytes()),
        ("account.key", read_file(&context.folder().join(format!("accounts/{account}.key")))?),
        (&format!("agents/{device}.json"), read_file(key)?),
    ]
    .into_iter()
    .chain(signing)
    {
        let written = tercet_keys::git::create_ignored(out)
            .and_then(|()| std::fs::create_dir_all(out.join("agents")))
            .and_then(|()| tercet_keys::git::exclude(&out.join(name)))
            .and_then(|()| files::create(&out.join(name), &bytes, Readers::Owner));
        written.map_err(|error| Failure::usage(format!("cannot write to {}: {error}", out.display())))?;
    }
    Ok(())
}
