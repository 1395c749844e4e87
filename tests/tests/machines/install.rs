//! docs/start/install.md, on three network namespaces whose firewalls open only the ports that the page names.

use tercet_tests::lab::Lab;
use tercet_tests::markdown;

const PAGE: &str = include_str!("../../../docs/start/install.md");
const UNIT: &str = include_str!("../../../packaging/systemd/tercetd@.service");

/// Each machine has a network namespace, and a directory that `ssh` mounts as its /etc.
const MACHINES: &str = r#"
ip link add lan type bridge; ip addr add 10.0.0.1/8 dev lan; ip link set lan up
for n in 1 2 3; do
    host=10.$n.0.1
    ip netns add $host; ip link add to$n type veth peer name eth0 netns $host; ip link set to$n master lan up
    ip -n $host addr add $host/8 dev eth0; ip -n $host link set eth0 up; ip -n $host link set lo up
    ip netns exec $host nft 'table inet firewall { chain input { type filter hook input priority 0; policy drop;
        ct state established accept; iif lo accept;
        ip saddr { 10.1.0.1, 10.2.0.1, 10.3.0.1 } tcp dport 7100 accept; ip saddr 10.0.0.1 tcp dport 7200 accept; }; }'
    mkdir -m 755 $host; echo 'tercet:x:64900:64900::/:/bin/false' > $host/passwd; echo 'tercet:x:64900:' > $host/group
done
"#;
const SSH: &str = r#"ssh() { HOST=$1 ip netns exec "$1" bash -c "mount --bind $1 /etc && ${*:2}"; }"#;

/// A `systemctl enable --now` that does what the packaged unit says.
fn systemctl() -> String {
    let line = |key: &str| UNIT.lines().find_map(|line| line.strip_prefix(key)).unwrap().replace("%i", "\"$node\"");
    let (before, start) = (line("ExecStartPre=+"), line("ExecStart=/usr/bin/tercetd"));
    // The program may be in a directory that the node's user cannot enter.
    format!(
        r#"systemctl() {{ export node=${{3#*@}}; {before} || return; exec 7< "$(command -v tercetd)"
           (umask 077; cd /; exec setpriv --reuid 64900 --regid 64900 --clear-groups /proc/self/fd/7 {start}) > $HOST.log 2>&1 & }}
           export -f systemctl"#
    )
}

fn blocks(text: &str) -> String {
    markdown::blocks(text, "sh").concat()
}

#[test]
fn ten_commands_install_three_machines_and_both_rotations_fail_no_request() {
    let Some(lab) = Lab::enter_needing(&["curl", "ip", "nft", "openssl", "setpriv"]) else { return };
    let (install, afterwards) = PAGE.split_once("## Try it").unwrap();
    let commands = blocks(install);
    let (before, rest) = commands.split_once("<<'END'").unwrap();
    assert!(before.lines().count() + rest.split_once("\nEND\n").unwrap().1.lines().count() <= 10, "{commands}");

    lab.sh(MACHINES);
    // tests/package.rs covers the first step.
    let steps = blocks(install.split_once("## 2.").unwrap().1) + &blocks(afterwards);
    let said = lab.sh(&format!("{SSH}\n{}\ntrap 'tail *.log' ERR\n{steps}", systemctl()));
    assert!(said.contains("SEALED"), "{said}");

    // The proxy is a client that runs throughout, and `tercet` one that starts anew.
    let context = "export TERCET_CONTEXT=$PWD/federation/context.toml";
    let _proxy = lab.start(&format!("{context}; exec tercet proxy --socket proxy.sock"));
    lab.until("test -S proxy.sock");
    let mut load = lab.start(&format!(
        r#"{context}
        for ((n = 0; ; n++)); do
            curl -sS --fail-with-body --unix-socket proxy.sock "http://proxy/v1/tenants/default/events?wait=sealed" -d "{{\"id\": \"p-$n\"}}"
            tercet event submit --id c-$n --payload 1 --wait sealed
            echo $n >> rounds
        done"#
    ));
    let secrets = "sha256sum 10.*/tercet/{ca/*.pem,admin.pub,nodes/*/{peer,client}.key} | cut -c1-64";
    let old = lab.sh(&format!("cp -a federation old; {secrets}"));
    for command in ["tercetd rotate tls --all --yes", "tercetd rotate token --all --yes", "true"] {
        lab.sh("rm -f rounds");
        tercet_tests::eventually("the load goes on", tercet_tests::lab::LIMIT, || {
            assert!(load.has_ended().is_none(), "a request failed:\n{}", load.output());
            lab.try_sh("test $(wc -l < rounds) -ge 3")
        });
        lab.sh(&format!("{command} --config federation/cluster.toml"));
    }
    let new = lab.sh(secrets);
    assert!(new.lines().count() == 15 && new.lines().all(|hash| !old.contains(hash)), "{old}\n{new}");
    let in_folder = lab.sh("sha256sum federation/nodes/*/{peer,client}.key | cut -c1-64");
    assert!(in_folder.lines().all(|hash| !new.contains(hash)), "the nodes did not make their own keys");
    lab.try_sh("tercet --context old/context.toml tenant list --timeout 2s").unwrap_err();
    lab.try_sh("cp federation/ca/client.pem old/ca; tercet --context old/context.toml tenant list --timeout 2s")
        .unwrap_err();
}
