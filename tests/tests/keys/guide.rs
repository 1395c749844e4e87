//! docs/operate/keys.md as typed, and then the work of its keys.

use super::CONFIG;
use crate::replacement::{LIMIT, changes_nothing, fails, is_healthy, seals, succeeds};
use std::process::Command;
use tercet_needs::Need;
use tercet_tests::cli::Cli;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, Engine, eventually, markdown};

const GUIDE: &str = include_str!("../../../docs/operate/keys.md");
const ENVIRONMENT: &str = "export SSH_AUTH_SOCK=$PWD/agent.sock SOFTHSM2_CONF=$PWD/keys/softhsm2.conf PIN=1234\n";

#[test]
fn three_people_hold_the_root_keys_and_with_them_renew_and_restore_a_cluster_whose_secrets_still_open() {
    let tools = ["softhsm2-util", "pkcs11-tool", "ssh-agent", "/usr/lib/python3/dist-packages/PyKCS11"];
    if tools[..3].iter().any(|tool| Need::Signers.lacks(tool)) {
        return;
    }
    if !std::path::Path::new(tools[3]).exists() {
        return Need::Signers.skip("PyKCS11 is not installed");
    }

    let mut cluster = Cluster::small();
    let folder = cluster.data_dir().parent().unwrap().to_owned();
    let mut agent = Command::new("ssh-agent");
    agent.arg("-D").arg("-a").arg(folder.join("agent.sock"));
    let agent = Process::start(agent);
    eventually("the agent listens", LIMIT, || check(folder.join("agent.sock").exists(), || agent.output()));
    let script = |script: &str| format!("{CONFIG}{ENVIRONMENT}{script}");

    succeeds(&cluster, "printf hunter2 | tercet secret set default/db --file -");
    let said = succeeds(&cluster, &script(&markdown::blocks(GUIDE, "sh").concat()));
    assert!(said.contains("never extractable") && said.contains("VERIFIED"), "{said}");
    assert_eq!(said.matches("secret default/db is reshared").count(), 3, "{said}");
    assert_eq!(succeeds(&cluster, "ls .tercet/roots"), "retired\nsealing");

    // The administrator has a confirmer's token, and a key of its own.
    succeeds(&cluster, &script("tercet event submit --tenant pay --id pay-2 --payload 1 --tenant-key keys/till.key"));
    let confirm = "tercet --context keys/olga.toml event confirm pay-2";
    fails(&cluster, &script(confirm), "holds only the public half");
    fails(
        &cluster,
        &script(&format!("{confirm} --cloud aws --account-key .tercet/account.key")),
        "not a key of your account",
    );
    fails(&cluster, &script(&format!("PIN=0 {confirm} --account-key keys/olga.key")), "CKR_PIN_INCORRECT");

    // The token signs a change, a message beyond pkcs11-tool's limit, and a root update.
    succeeds(
        &cluster,
        &script("tercet --context keys/olga.toml token create spare --expires 1d --account-key keys/olga.key"),
    );
    succeeds(&cluster, &script("tercet account recover olga2 --root-key keys/cleo.key --root-key keys/ann.key"));
    let rotate = "tercetd rotate root --cloud aws --public-key $(tercet key show keys/ann2.key) --yes \
                  --root-key keys/ben.key --root-key keys/cleo.key";
    succeeds(&cluster, "tercet key create keys/ann2.key");
    changes_nothing(&cluster, &script(&format!("PIN=0 {rotate}")), "CKR_PIN_INCORRECT");
    succeeds(&cluster, &script(rotate));
    assert!(succeeds(&cluster, &script(rotate)).contains("already in force"));
    succeeds(&cluster, &script("tercet secret reshare --root-key keys/ann2.key"));

    // Without its separate seed, an owner's plain key must not pass for one.
    succeeds(&cluster, "mv .tercet/roots/sealing seeds");
    fails(&cluster, &script("tercet secret reshare --root-key keys/ann2.key --root-key keys/ben.key"), "sealing seed");
    succeeds(&cluster, "mv seeds .tercet/roots/sealing");

    cluster.kill("gcp-1");
    succeeds(&cluster, "rm -r .tercet/nodes/gcp-1/{raft,state}");
    let renew = "tercetd renew --cloud gcp --force --root-key keys/cleo.key --root-key keys/ben.key";
    changes_nothing(&cluster, &script(&format!("PIN=0 {renew}")), "CKR_PIN_INCORRECT");
    succeeds(&cluster, &script(renew));
    cluster.run("gcp-1");
    seals(&cluster, "gcp", "renewed");
    is_healthy(&cluster);

    succeeds(
        &cluster,
        "(umask 077; echo 'a long passphrase of words' > pass)
         tercetd pack cluster.recovery --passphrase-file pass
         tercet backup create gcp.backup --cloud gcp --passphrase-file pass",
    );
    cluster.stop();
    let restore = "rm -r .tercet
        tercetd renew --cloud gcp --from-backup gcp.backup --recovery-file cluster.recovery --passphrase-file pass \
            --root-key keys/cleo.key --root-key keys/ben.key
        tercetd renew --cloud aws --root-key keys/ann2.key --root-key keys/cleo.key
        tercetd renew --cloud azure --root-key keys/ben.key --root-key keys/cleo.key";
    succeeds(&cluster, &script(restore));
    CLOUDS.iter().for_each(|cloud| cluster.run_cloud(cloud));
    seals(&cluster, "gcp", "restored");
    a_container_gets_the_secret(&cluster);
}

fn a_container_gets_the_secret(cluster: &Cluster) {
    if Need::Busybox.lacks("/usr/bin/busybox") {
        return;
    }
    let Some([engine]) = Engine::some::<1>() else { return };
    let folder = cluster.data_dir().parent().unwrap().to_owned();
    let path = |name: &str| folder.join(name).to_str().unwrap().to_owned();
    succeeds(cluster, "tar -C /usr/bin -cf image.tar busybox; tercet device enrol one --in aws --out one");
    engine.docker(&["import", &path("image.tar"), "web:1"]).unwrap();

    let socket = engine.socket();
    let run = ["device", "run", "one", "--engine", socket.to_str().unwrap(), "--state", &path("device")];
    let device = Cli::with_context(folder.join("one/context.toml")).start(&run);
    let service = "[[service]]\nname = 'default/web'\ntier = 'bronze'\nimage = 'web:1'\nnetwork = 'none'\nsecrets = { DB = 'db' }\n\
                   command = ['/busybox', 'sh', '-c', '[ $DB = hunter2 ] && echo opened; /busybox sleep 999']";
    std::fs::write(path("web.toml"), service).unwrap();
    succeeds(cluster, "tercet apply -f web.toml");
    eventually("the container has the secret", LIMIT, || {
        let logs = cluster.cli().run(&["service", "logs", "web"]);
        check(logs.text().contains("opened"), || format!("{}{}\n{}", logs.text(), logs.stderr, device.output()))
    });
}
