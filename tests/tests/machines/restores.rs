//! Restores from recovery files that are older or newer than the backup, and a second restore from one file.

use super::{run, shell};
use std::time::Duration;
use tercet_tests::process::Process;
use tercet_tests::{CLOUDS, Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(120);
const TENANT_KEY: &str = "tercet rotate tenant-key --tenant default";

struct Site {
    /// `None` until the first loss, while `tercetd up` runs the nodes.
    restored: Option<Vec<Process>>,
    cluster: Cluster,
}

impl Site {
    fn start() -> Self {
        let site = Self { restored: None, cluster: Cluster::small() };
        site.ok("umask 077; echo correct horse battery > pass; mkdir app");
        site
    }

    fn sh(&self, script: &str) -> Result<String, String> {
        let script = format!("unset TERCET_CONTEXT; export TERCET_STATE_DIR=$PWD/state\n{script}");
        let done = shell(self.cluster.data_dir().parent().unwrap(), &script);

        // The output begins with the script, whose words must not satisfy an assertion.
        let output = |text: String| text.replacen(&script, "", 1);
        done.map(output).map_err(output)
    }

    #[track_caller]
    fn ok(&self, script: &str) -> String {
        self.sh(script).unwrap_or_else(|output| panic!("{script}{output}"))
    }

    #[track_caller]
    fn refuses(&self, script: &str, why: &str) {
        let output = self.sh(script).expect_err(script);
        assert!(output.contains(why), "{script}{output}");
    }

    fn lose_everything(&mut self) {
        match self.restored.replace(Vec::new()) {
            None => _ = self.cluster.stop(),
            Some(nodes) => nodes.into_iter().for_each(|mut node| _ = node.stop()),
        }
        self.ok("rm -rf .tercet state");
    }

    /// Restores all clouds by the manual, starts them, and returns the commands' output.
    fn restore(&mut self, backup: &str, recovery: &str) -> Result<String, String> {
        let output =
            self.sh(&format!("{}\ntercetd renew --cloud azure\ntercetd renew --cloud gcp", renew(backup, recovery)))?;
        self.restored = Some(CLOUDS.map(|cloud| run(&self.cluster.data_dir(), &format!("{cloud}-1"))).into());

        for cloud in CLOUDS {
            eventually("the cloud has recovered", LIMIT, || {
                self.sh(&format!("tercet --cloud {cloud} get tenant default"))
            });
        }
        Ok(output)
    }
}

fn pack(file: &str) -> String {
    format!("tercetd pack {file} --passphrase-file pass")
}

fn backup(file: &str) -> String {
    format!("tercet backup create {file} --cloud aws --passphrase-file pass")
}

fn verify(backup: &str, recovery: &str) -> String {
    format!("tercet backup verify {backup} --recovery-file {recovery} --passphrase-file pass")
}

fn renew(backup: &str, recovery: &str) -> String {
    format!("tercetd renew --cloud aws --from-backup {backup} --recovery-file {recovery} --passphrase-file pass")
}

#[test]
fn a_restore_repeats_later_revocations_and_erasures_before_it_serves() {
    let mut site = Site::start();
    site.ok(&[
        "for name in leaver moved lost; do mkdir $name; tercet account create $name --right default=operator --context-out $name/app.toml; done
         for id in here there kept; do tercet event submit --id $id --payload '\"private\"' --wait sealed; done
         echo hunter2 | tercet secret set default/db --file -
         mkdir laptop; cp -r .tercet/context.toml .tercet/trust.json .tercet/ca .tercet/admin.token .tercet/account.key laptop",
        &pack("file"),
        &backup("backup"),
        "tercet delete account leaver; tercet event erase here --timeout 60s; tercet secret delete default/db",
        // The folder learns of these only when it is packed. The backup lacks the tenant of the new right.
        "export TERCET_CONTEXT=laptop/context.toml; tercet event erase there --timeout 60s; tercet tenant create later
         echo 'account = [{ name = \"moved\", rights = { later = \"viewer\" } }]' | tercet apply -f -",
        &pack("file"),
    ]
    .join("\n"));

    // A folder that knows nothing of a revocation does not drop it from the file, even while the clouds are down.
    site.ok(&format!(
        "cp .tercet/revocations.jsonl earlier.jsonl; tercet token revoke access-file --account lost
         grep -q '\"lost\"' .tercet/revocations.jsonl; {}; cp earlier.jsonl .tercet/revocations.jsonl",
        pack("file")
    ));
    CLOUDS.into_iter().for_each(|cloud| site.cluster.kill_cloud(cloud));
    site.ok(&pack("file"));

    site.lose_everything();
    let plan = site.restore("backup", "file").unwrap();
    assert!(plan.contains("- account leaver") && plan.contains("erased events: 2"), "{plan}");

    for cloud in CLOUDS {
        site.ok(&format!("tercet --cloud {cloud} event get kept"));
        site.refuses(&format!("tercet --cloud {cloud} event get here"), "erased");
        site.refuses(&format!("tercet --cloud {cloud} event get there"), "erased");
    }
    site.refuses("tercet --context leaver/app.toml event submit --id again --payload 1", "refuses the token");
    site.refuses("tercet --context lost/app.toml event submit --id again --payload 1", "refuses the token");
    site.refuses("tercet --context moved/app.toml event submit --id again --payload 1 -o json", "forbidden");
    site.ok("! tercet secret list | grep db");
}

/// Takes a backup after `command`, and restores it with the files from before and after. `backup verify` must accept exactly those
/// with which a program's current access file and the restored folder can submit. Returns its output for the file from before.
fn verdict_on_older_file(command: &str) -> Result<String, String> {
    let mut site = Site::start();
    let access_file = "tercet account create app --right default=operator --context-out app/app.toml";
    site.ok(&[
        "cp .tercet/admin.token first.token",
        access_file,
        &pack("before"),
        command,
        access_file,
        &pack("after"),
    ]
    .join("\n"));
    eventually("the cloud can be backed up", LIMIT, || site.sh(&backup("backup")));

    let [before, after] = ["before", "after"].map(|recovery| {
        let verdict = site.sh(&verify("backup", recovery));
        site.lose_everything();
        let force = if verdict.is_ok() { "" } else { "--force" };
        if verdict.is_err() {
            let unpacked = "tercetd renew --cloud aws --from-backup backup --passphrase-file pass";
            site.refuses(&renew("backup", recovery), "is older than the backup");
            site.refuses(&format!("tercetd unpack {recovery} --passphrase-file pass; {unpacked}"), "is older than the backup");
            site.lose_everything();
        }

        let restored = site.restore("backup", &format!("{recovery} {force}"));
        let submitted = restored.and_then(|_| {
            let submit = "event submit --payload 1 --wait final --timeout 40s";
            site.sh(&format!("cp -r app {recovery}-app; tercet --context {recovery}-app/app.toml {submit} --id a; tercet {submit} --id b"))
        });
        assert_eq!(verdict.is_ok(), submitted.is_ok(), "{recovery}: {verdict:?} {submitted:?}");

        // The first token returns only if it was never replaced.
        let is_first = site.sh("cmp first.token .tercet/admin.token").is_ok();
        assert_eq!(is_first, !command.contains("rotate token"), "{recovery}");
        verdict
    });

    assert!(after.as_ref().is_ok_and(|it| it.trim_end().ends_with("suffices to restore it.")), "{after:?}");
    before
}

#[test]
fn a_file_from_before_new_authorities_is_refused() {
    let refusal = verdict_on_older_file("tercetd rotate tls --all --yes").unwrap_err();
    assert!(refusal.contains("lacks the current ca/peer.key, the current ca/client.key"), "{refusal}");
}

#[test]
fn a_file_from_before_the_removal_of_a_tenant_key_is_refused() {
    let refusal = verdict_on_older_file(&format!("{TENANT_KEY}; {TENANT_KEY} --finish")).unwrap_err();
    assert!(refusal.contains("lacks the current tenants/default.key"), "{refusal}");
}

#[test]
fn a_file_from_before_a_new_root_key_is_refused() {
    let refusal = verdict_on_older_file("tercetd rotate root --cloud gcp --yes; tercet secret reshare").unwrap_err();
    assert!(refusal.contains("lacks the current roots/gcp.key"), "{refusal}");
}

#[test]
fn a_file_from_before_unfinished_rotations_and_new_node_keys_suffices() {
    verdict_on_older_file(&format!("tercet rotate node-keys; {TENANT_KEY}; tercetd rotate tls begin")).unwrap();
}

#[test]
fn a_file_from_before_a_new_token_sealing_keys_and_tenant_suffices_and_names_them() {
    let token = "tercetd rotate token begin; tercetd rotate token switch; tercet token revoke first --account admin";
    let others = "tercet secret reshare --rotate; tercet tenant create shop";
    let verdict = verdict_on_older_file(&format!("{token}; tercetd rotate token finish; {others}")).unwrap();
    for note in ["admin.token", "newer sealing keys", "these tenants: shop"] {
        assert!(verdict.contains(note), "{verdict}");
    }
}

#[test]
fn no_command_goes_on_with_older_keys_than_the_file_or_the_backup_has() {
    let mut site = Site::start();
    site.ok(&[&pack("file"), "cp file old; cp -a .tercet laptop", &backup("early")].join("\n"));

    // The nodes still accept the copy of the folder, so only the file can tell that it is older.
    site.ok(&[TENANT_KEY, &format!("{TENANT_KEY} --finish"), &pack("file")].join("\n"));
    site.refuses(&(pack("file") + " --config laptop/cluster.toml"), "never had its tenants/default");
    site.ok(&["tercetd rotate tls --all --yes", &pack("file"), &backup("late"), &verify("early", "file")].join("\n"));

    site.lose_everything();
    site.refuses(&renew("late", "old"), "ca/client.key, tenants/default.key");
    site.ok("test ! -e .tercet/cluster.toml; tercetd unpack old --passphrase-file pass");
    site.refuses("tercetd renew --cloud aws --from-backup late --passphrase-file pass", "is older than the backup");
    site.refuses(&renew("late", "file"), "move the folder away");
    site.ok(&format!("rm -r .tercet; {}", renew("late", "file")));
}

#[test]
fn fencing_tokens_rise_with_each_restore_from_one_file() {
    let mut site = Site::start();
    site.ok(&["tercet role create pg --lease 1s", &pack("file"), "cp file copy", &backup("backup")].join("\n"));

    let mut tokens = Vec::new();
    for (recovery, is_first) in [("file", true), ("file", false), ("copy --trust trust.json", false)] {
        site.ok("cp .tercet/trust.json trust.json");
        site.lose_everything();
        let output = site.restore("backup", recovery).unwrap();
        assert_eq!(output.contains("fencing tokens can repeat"), is_first, "{output}");
        assert!(output.contains("the time of the backup. Later revocations and erasures are repeated"), "{output}");

        site.ok("tercet role run pg --timeout 60s -- sh -c 'echo $TERCET_FENCING_TOKEN > token'");
        tokens.push(site.ok("cat token").lines().last().unwrap().parse::<u64>().unwrap());
    }
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
}
