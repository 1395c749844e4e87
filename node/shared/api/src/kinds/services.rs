//! Services, their tiers, and where they run.

mod image;

use super::Type::{
    Bool, Checked, Choice, Cores, Duration, Environment, Factor, Fraction, Integer, List, Map, Name, Percent, Port,
    Size, Table, Text,
};
use super::{Field, Kind, Scope, Spec, Transition};
use tercet_core::services::rollout::RolloutSpec;
use tercet_core::services::{CreditSpec, MoveSpec, PlacementSpec, ServiceDefinition, TierDefinition, VolumeSpec, kind};

pub const KINDS: &[Kind] = &[TIER, SERVICE, PLACEMENT, MOVE, ROLLOUT, VOLUME, CREDIT];

const TIER: Kind = Kind::of::<TierDefinition>(
    kind::TIER,
    Scope::Cluster,
    "A custom service level, based on a built-in one.",
)
.fields(&[
    Field::new("like", Choice(&["bronze", "silver", "gold"]), "The built-in tier that supplies omitted fields.")
        .required(),
    Field::new("replicas", Integer, "The number of replicas, 1 to 9."),
    Field::new(
        "level",
        Choice(&["NONE", "BASIC", "ENHANCED", "GOLD", "GOLD_STRICT"]),
        "How diverse its devices must be.",
    ),
    Field::new("evidence", Choice(&["declared", "verified"]), "Whether facts about its devices must be verified."),
    Field::new("min_networks", Integer, "The replicas span at least this many networks."),
    Field::new("min_vendors", Integer, "The replicas span at least this many hardware vendors."),
    Field::new("min_power_regions", Integer, "The replicas span at least this many power regions."),
    Field::new("min_countries", Integer, "The replicas span at least this many countries."),
    Field::new("min_clouds", Integer, "The replicas span at least this many clouds."),
    Field::new("max_per_network", Integer, "The most replicas in one network."),
    Field::new("max_per_vendor", Integer, "The most replicas on one vendor's hardware."),
    Field::new("max_per_power_region", Integer, "The most replicas in one power region."),
    Field::new("max_per_country", Integer, "The most replicas in one country."),
    Field::new("max_per_cloud", Integer, "The most replicas in one cloud."),
    Field::new("min_confidence", Fraction, "The lowest confidence in a device's facts, from 0 to 1.").example("0.9"),
    Field::new("p95", Duration, "The latency target for 95% of requests.").example("400ms"),
    Field::new("uptime", Percent, "The availability target.").example("99.9%"),
    Field::new("errors", Percent, "The highest error rate.").example("0.1%"),
    Field::new("price", Factor, "Its price as a multiple of the base price.").example("2.5x"),
]);

const SERVICE: Kind =
    Kind::of::<ServiceDefinition>(kind::SERVICE, Scope::Tenant, "A container that runs on several devices.")
        .fields(&[
            Field::new("tier", Name, "bronze, silver, gold, or a declared tier. It sets the number of replicas.")
                .required()
                .example("silver"),
            Field::new("replicas", Integer, "More replicas than its tier has, up to 9."),
            Field::new("image", Checked(image::check_image), "The container image. Without one, nothing is started.")
                .example("nginx:alpine"),
            Field::new("command", List(&Text), "Replaces the image's command."),
            Field::new("entrypoint", List(&Text), "Replaces the image's entry point, and drops its command."),
            Field::new("user", Text, "Replaces the image's user, as USER or USER:GROUP.").example("999:999"),
            Field::new(
                "release",
                List(&Text),
                "A command that runs once for each version, before any replica changes.",
            ),
            Field::new("release_volumes", Bool, "The release command gets the volumes of its device's replica.")
                .implied("false"),
            Field::new("after", List(&Name), "Services whose release commands must succeed before a version starts.")
                .example("web"),
            Field::new("files", Map(&Text), "Paths in the container, each with the text of a read-only file."),
            Field::new("env", Environment, "Environment variables, as NAME=value or as a table.").example("PORT=8080"),
            Field::new("ports", List(&Port), "Published ports, as PORT or DEVICE_PORT:CONTAINER_PORT[/udp].")
                .example("80:8080"),
            Field::new("network", Text, "bridge, none, host, or the name of a network.").implied("bridge"),
            Field::new(
                "probe",
                Text,
                "An http, https or tcp check of a container port. A replica that fails it leaves DNS.",
            )
            .example("http://:8080/health"),
            Field::new(
                "probe_command",
                List(&Text),
                "A check that runs in the container, and passes with exit code 0.",
            ),
            Field::new("liveness", Text, "A check like `probe`. A container that fails it is restarted.")
                .example("http://:8080/alive"),
            Field::new(
                "sync_probe",
                Text,
                "A check like `probe`, which the primary and each standby that is in sync pass.",
            )
            .example("http://:8008/readiness"),
            Field::new("probe_host", Name, "The host name that http and https checks ask for.")
                .example("www.shop.example"),
            Field::new("memory", Size, "The memory limit, which placement also reserves.").example("256MiB"),
            Field::new("shm_size", Size, "The size of /dev/shm.").example("256MiB"),
            Field::new("cpu", Cores, "The CPU limit in cores, which placement also reserves.").example("0.5"),
            Field::new(
                "volumes",
                List(&Text),
                "Named volumes, as NAME:PATH[:ro]. A replica with a volume stays on its device.",
            )
            .example("cache:/var/cache"),
            Field::new("disposable_volumes", List(&Name), "The volumes whose data may be lost when a replica moves.")
                .example("cache"),
            Field::new("secrets", Map(&Text), "Environment variables, each with the name of the secret that it holds."),
            Field::new(
                "secret_files",
                Map(&Text),
                "Paths in the container, each with the name of the secret that it holds.",
            ),
            Field::new("secret_file_mode", Text, "The permissions of the secret files, in octal.").implied("0444"),
            Field::new("secret_file_owner", Text, "The owner of the secret files, as UID or UID:GID.")
                .example("999:999"),
            Field::new("registry_secret", Text, "The secret with the registry's credentials."),
            Field::new("role", Name, "A role of its tenant, which one replica holds."),
            Field::new("campaign", Choice(&["agent", "program"]), "Who campaigns for the role.").implied("agent"),
            Field::new(
                "position_command",
                List(&Text),
                "Prints the replica's replication position. The highest one gets the role.",
            ),
            Field::new("compliance_requirements", List(&Text), "Standards that its devices must declare.")
                .example("SOC2"),
            Field::new("start_grace", Duration, "How long a new container may fail its probe.").implied("60s"),
            Field::new("stop_grace", Duration, "The time between SIGTERM and SIGKILL.").implied("10s"),
            Field::new("parallel", Integer, "How many replicas a rollout replaces at once.").implied("1"),
            Field::new("min_healthy", Duration, "How long a new replica must stay healthy before a rollout continues.")
                .implied("10s"),
            Field::new("deadline", Duration, "How long a rollout waits for one replica before it reverts.")
                .implied("10m"),
            Field::new("restart", Integer, "A counter. Changing it starts a rollout."),
            Field::new(
                "deployers",
                List(&Name),
                "Viewer accounts that may change its image, command, env and release.",
            ),
        ])
        .on_create("the clouds place it, and move it when a device dies")
        .on_delete("its containers stop, and its measurements are deleted; volumes stay, and so does their placement")
        .on_change(service_effects)
        .loses(service_losses);

const DEVICES: &[Field] =
    &[Field::new("devices", List(&Name), "The devices, which must meet the service's tier.").required()];

const PLACEMENT: Kind =
    Kind::of::<PlacementSpec>(kind::PLACEMENT, Scope::Tenant, "Where the service of the same name runs.")
        .fields(DEVICES)
        .on_change(placement_effects);

const MOVE: Kind =
    Kind::of::<MoveSpec>(kind::MOVE, Scope::Tenant, "Where the service of the same name is about to run.")
        .fields(DEVICES)
        .by_clouds();

const REVISION: &[Field] = &[
    Field::new("id", Integer, "A hash of everything that its containers are made from.").required(),
    Field::new("version", Integer, "The version of the service.").required(),
    Field::new("secrets", Map(&Integer), "The version of each secret."),
];

const FAILURE: &[Field] = &[
    Field::new("revision", Table(REVISION), "The revision that failed.").required(),
    Field::new("reason", Text, "Why it failed.").required(),
];

const RELEASE: &[Field] = &[
    Field::new("revision", Table(REVISION), "The revision that it runs in.").required(),
    Field::new("state", Choice(&["waiting", "running", "succeeded", "failed"]), "How far it is.").required(),
    Field::new("device", Name, "The device that runs it."),
];

const REPLICA: &[Field] = &[
    Field::new("revision", Table(REVISION), "The revision that the device runs.").required(),
    Field::new("stage", Choice(&["starting", "serving", "leaving", "updating"]), "Its step in the rollout.").required(),
];

const ROLLOUT: Kind = Kind::of::<RolloutSpec>(
    kind::ROLLOUT,
    Scope::Tenant,
    "Which revision each replica of the service of the same name runs.",
)
.fields(&[
    Field::new("target", Table(REVISION), "The revision that all replicas should run.").required(),
    Field::new("stable", Table(REVISION), "The latest revision that worked."),
    Field::new("failure", Table(FAILURE), "Present if the declared revision failed."),
    Field::new("replicas", Map(&Table(REPLICA)), "The replicas, by device.").required(),
    Field::new("failing", List(&Name), "Devices on which the stable revision keeps failing."),
    Field::new("release", Table(RELEASE), "The latest run of the release command."),
    Field::new("failed_rotation", Integer, "The id of the stable version with newer secrets, if that has failed."),
    Field::new("out_of_sync", List(&Name), "Replicas that were out of sync before the target revision."),
    Field::new("former_addresses", Map(&Text), "The address that a replica keeps until its turn to restart."),
])
.by_clouds();

const IDENTITY: &[Field] = &[
    Field::new("generation", Integer, "How often it was given up on this device. It is part of its name.").required(),
    Field::new("state", Choice(&["new", "present", "missing"]), "Whether the device has it.").required(),
];

const VOLUME: Kind =
    Kind::of::<VolumeSpec>(kind::VOLUME, Scope::Tenant, "The volumes that the service of the same name has had.")
        .fields(&[Field::new("devices", Map(&Map(&Table(IDENTITY))), "Each device's volumes, by name.").required()])
        .on_delete("a later service of this name may find volumes that were given up")
        .loses(volume_losses);

const CREDIT: Kind = Kind::of::<CreditSpec>(kind::CREDIT, Scope::Tenant, "The SLA credit of a tenant for one month.")
    .fields(&[Field::new("percent", Map(&Integer), "The share of the price that is owed, by service.").required()])
    .by_clouds();

fn service_effects(change: &Transition<'_>) -> Vec<String> {
    let effect = |(name, is_moved)| match is_moved {
        true => Some(format!(
            "volume {name} is mounted differently; what the container writes outside it is lost at each update"
        )),
        false => change.after.is_none().then(|| unmounted(name)),
    };
    removed_mounts(change).into_iter().filter_map(effect).collect()
}

/// A deletion loses nothing, because the volumes keep their placement. A service that goes on without one may leave its devices.
fn service_losses(change: &Transition<'_>) -> Vec<String> {
    let read = |spec: Option<&Spec>| serde_json::from_value::<ServiceDefinition>(spec?.clone().into()).ok();
    let (before, Some(after)) = (read(change.before), read(change.after)) else { return Vec::new() };

    let migrates_nothing = |it: &ServiceDefinition| !it.release.is_empty() && it.keeps_data() && !it.release_volumes;
    let release = (migrates_nothing(&after) && !before.as_ref().is_some_and(migrates_nothing)).then(|| {
        "its release command would succeed on empty data; if it needs the volumes, add `release_volumes = true`"
            .to_owned()
    });
    let Some(before) = before else { return Vec::from_iter(release) };

    // A service with a role copies its data itself.
    let is_larger_tier = after.replicas.is_none() && after.tier != before.tier && after.tier != "bronze";
    let grows = after.replicas.unwrap_or(1) > before.replicas.unwrap_or(1) || is_larger_tier;
    let empty = (grows && before.keeps_data() && after.keeps_data() && after.role.is_none())
        .then(|| "each new replica starts with empty volumes and gets traffic; Tercet copies no data".to_owned());

    let dropped = removed_mounts(change).into_iter().filter(|(_, is_moved)| !is_moved).map(|(name, _)| unmounted(name));
    let disposable = change.added("disposableVolumes").into_iter();
    let disposable = disposable.map(|it| format!("the data in volume {it} is lost whenever a replica moves"));
    dropped.chain(disposable).chain(empty).chain(release).collect()
}

/// The volumes whose mounts are removed, each with whether it gets another.
fn removed_mounts(change: &Transition<'_>) -> Vec<(String, bool)> {
    let name = |volume: &String| volume.split(':').next().unwrap_or_default().to_owned();
    let added: Vec<String> = change.added("volumes").iter().map(name).collect();
    change.removed("volumes").iter().map(|mount| (name(mount), added.contains(&name(mount)))).collect()
}

fn unmounted(volume: String) -> String {
    format!("volume {volume} is no longer mounted; its data stays on the present devices")
}

fn volume_losses(change: &Transition<'_>) -> Vec<String> {
    let read = |spec: Option<&Spec>| serde_json::from_value::<VolumeSpec>(spec?.clone().into()).ok();
    let (before, after) = (read(change.before).unwrap_or_default(), read(change.after).unwrap_or_default());
    let mut effects = Vec::new();
    for (device, volumes) in before.devices.iter().filter(|_| change.after.is_some()) {
        for (name, old) in volumes {
            let new = after.devices.get(device).and_then(|it| it.get(name)).map_or(0, |new| new.generation);
            if new > old.generation {
                effects.push(format!("volume {name} on {device} starts empty, and its data is given up"));
            }
        }
    }
    effects
}

fn placement_effects(change: &Transition<'_>) -> Vec<String> {
    let name = change.name;
    let starts = change.added("devices").into_iter().map(|device| format!("{name} starts on {device}"));
    starts.chain(change.removed("devices").into_iter().map(|device| format!("{name} stops on {device}"))).collect()
}
