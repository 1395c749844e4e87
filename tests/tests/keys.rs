//! Keys that their owners hold, access files that expire, and the access log, with real processes.

mod access_log;
mod guide;

use crate::replacement::{LIMIT, fails, succeeds};
use tercet_tests::{Cluster, eventually};

/// Keeps the accepted commands out of the developer's home.
const CONFIG: &str = "export XDG_CONFIG_HOME=$PWD/config TERCET_STATE_DIR=$PWD/state\n";

/// A key whose command does what the file `mode` says, and an administrator who has it.
const SIGNER: &str = r#"
    tercet key create keys/unused.key
    openssl genpkey -algorithm ed25519 -out keys/a.pem
    openssl pkey -in keys/a.pem -pubout -out keys/a.pub
    cat > keys/sign <<END
#!/bin/sh
touch $PWD/ran
case \$(cat $PWD/mode) in
hang) sleep 600 & echo \$! > $PWD/child; wait ;;
fail) echo 'the token is locked' >&2; exit 1 ;;
wrong) head -c 64 /dev/zero ;;
*) openssl pkeyutl -sign -rawin -inkey $PWD/keys/a.pem -in /dev/stdin ;;
esac
END
    chmod +x keys/sign; echo work > mode
    tercet key create keys/a.key --public-key keys/a.pub -- $PWD/keys/sign
    tercet account create ann --administrator --public-key keys/a.pub
    tercet tenant create shop --public-key keys/a.pub
"#;

#[test]
fn a_signer_that_is_not_accepted_fails_hangs_or_lies_gives_an_error_and_sends_nothing() {
    if tercet_needs::Need::Openssl.lacks("openssl") {
        return;
    }
    let cluster = Cluster::small();
    let succeeds = |script: &str| succeeds(&cluster, &format!("{CONFIG}{script}"));
    let fails = |script: &str, why: &str| fails(&cluster, &format!("{CONFIG}{script}"), why);
    succeeds(SIGNER);
    succeeds(
        "test ! -e .tercet/accounts/ann.key; echo '{\"specversion\":\"1.0\",\"id\":\"b\",\"source\":\"s\",\"type\":\"t\"}' > events.jsonl",
    );

    let change = "tercet account create bob --account-key keys/a.key";
    let submit = "tercet event submit --tenant shop --id a --payload 1";
    let commands = [
        change,
        &format!("{submit} --tenant-key keys/a.key"),
        "tercet event import events.jsonl --tenant shop --tenant-key keys/a.key",
        "echo x | tercet secret set shop/db --file - --account-key keys/a.key",
        "tercet backup create a.backup --plain --account-key keys/a.key",
    ];
    for (mode, why) in [("fail", "the token is locked"), ("wrong", "does not verify")] {
        commands.iter().for_each(|command| fails(&format!("echo {mode} > mode; {command}"), why));
    }
    fails(&format!("echo hang > mode; TERCET_KEY_TIMEOUT=1 setsid -w {change}"), "did not end within 1 s");
    let child = succeeds("cat child").trim().parse().unwrap();
    eventually("the signer's child has ended", LIMIT, || {
        tercet_tests::wait::check(!tercet_tests::process::is_alive(child), || "it runs".into())
    });
    fails(submit, "holds only the public half");
    fails("tercet event confirm a --tenant shop --account-key keys/unused.key", "is not a key of your account");
    fails("tercet rotate tenant-key --tenant shop", "an owner holds the key");

    // Another user gets the files, as from a repository or a recovery file.
    succeeds("echo work > mode; rm -r ran config; cp keys/a.key .tercet/tenants/shop.key");
    succeeds("tercet account create till --right shop=operator --context-out keys/till.toml");
    succeeds("(umask 077; echo 'a long passphrase of words' > pass); tercetd pack a.recovery --passphrase-file pass");
    succeeds("tercetd unpack a.recovery --passphrase-file pass --config clone/.tercet/cluster.toml");
    for command in [change, &format!("cd clone; {submit}"), &format!("TERCET_CONTEXT=keys/till.toml {submit}")] {
        fails(command, "a command that you have not accepted");
    }
    fails("tercet key accept keys/a.key < /dev/null", "--yes");
    fails(&format!("TERCET_KEY_COMMANDS=\"$PWD/keys/sign --other\" {change}"), "not accepted");
    succeeds("test ! -e ran; test ! -e .tercet/accounts/bob.key; test ! -e a.backup");
    assert!(!succeeds("tercet account list").contains("bob"));
    fails("tercet event get a --tenant shop", "unknown_event");

    succeeds(&format!("TERCET_KEY_COMMANDS=$PWD/keys/sign {change}"));
    succeeds("tercet key accept keys/till.toml --yes");
    succeeds(&format!("TERCET_CONTEXT=keys/till.toml {submit} --wait sealed"));
    commands[1..].iter().for_each(|command| drop(succeeds(command)));

    // Neither a key that was never added nor a wrong one that was blocks the next try.
    let rotate = |key: &str| format!("tercet rotate tenant-key --tenant shop --public-key $(tercet key show {key})");
    succeeds("tercet key create keys/never.key; tercet key create keys/wrong.key");
    fails(&format!("echo fail > mode; {} --account-key keys/a.key", rotate("keys/never.key")), "the token is locked");
    succeeds(&format!("echo work > mode; {}", rotate("keys/wrong.key")));
    let undo = "mv $PWD/.tercet/tenants/shop.key.previous $PWD/.tercet/tenants/shop.key";
    fails(&rotate("keys/unused.key"), "go back to the old one with `mv ");
    succeeds(&format!("{undo}; {}", rotate("keys/unused.key")));
    succeeds("tercet event submit --tenant shop --id c --payload 1 --tenant-key keys/unused.key --wait sealed");

    succeeds("tercet device enrol one --in aws --out one; git init -q .; git add -A");
    let staged = succeeds("git ls-files");
    let is_secret = ["keys/", "one/", ".tercet/"].iter().any(|folder| staged.contains(folder));
    assert!(staged.contains("a.backup") && !is_secret, "{staged}");
}

#[test]
fn an_access_file_expires_after_a_warning_and_a_recreated_account_gets_a_new_key() {
    let cluster = Cluster::small();
    let succeeds = |script: &str| succeeds(&cluster, &format!("{CONFIG}{script}"));
    let fails = |script: &str, why: &str| fails(&cluster, &format!("{CONFIG}{script}"), why);
    let create = "tercet account create dana --right '*=viewer' --context-out dana.toml";

    succeeds(&format!("{create} --expires 3d"));
    for context in [".tercet/context.toml", "dana.toml"] {
        fails(&format!("tercet --context {context} doctor"), "the access file of account dana expires at");
    }

    // The holder can add a token only for the time that is left.
    let as_dana = |command: &str| format!("tercet --context dana.toml {command}");
    for command in [
        "account create dana --context-out dana.toml --expires 900d",
        "token create for-ever --account dana",
        "token create later --account dana --expires 4d",
        "token revoke access-file --account dana",
    ] {
        fails(&as_dana(command), "has an access file that expires");
    }
    succeeds(&as_dana("token create report --account dana --expires 1d"));

    succeeds(&format!("{create} --expires 1ms"));
    fails("tercet --context dana.toml whoami", "refuses the token");
    fails(create, "extend it with --expires");
    fails("tercet doctor", "the access file of account dana expired at");

    succeeds(&format!("{create} --expires 90d; {create}; tercet --context dana.toml whoami"));
    assert!(!succeeds("tercet doctor || true").contains("dana"));

    let key = || succeeds("tercet key show .tercet/accounts/carl.key");
    succeeds("tercet account create carl; echo 'account = [{ name = \"carl\" }]' > carl.toml");
    for again in ["tercet account create carl", "tercet apply -f carl.toml"] {
        let old = key();
        let said = succeeds(&format!("tercet delete account carl; {again}"));
        assert!(said.contains("so it gets a new key") && key() != old, "{said}");
        assert!(!succeeds("tercet get account carl").contains(old.trim()));
    }
    let said = succeeds(&format!("tercet delete account carl; tercet account create carl --public-key {}", key()));
    assert!(said.contains("gets its old key"), "{said}");
}
