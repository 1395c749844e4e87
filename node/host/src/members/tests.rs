use super::plan::{Situation, plan};
use super::*;
use tercet_api::members::{MemberChange, MemberHealth, MemberStep};
use tercet_core::genesis::{Genesis, Voter};
use tercet_core::signature::SigningKey;
use tercet_core::wire::sha256;

const NAMES: [&str; 3] = ["aws", "azure", "gcp"];

fn cloud(name: &str) -> CloudId {
    CloudId::new(name).unwrap()
}

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

/// A name behind `-` is removed.
fn listed(name: &str) -> ListedNode {
    let id = name.trim_start_matches('-');
    let mut listed = ListedNode::new(node(id), format!("{id}.example:7100"), format!("{id}.example:7200"));
    listed.removed = id != name;
    listed
}

fn list(of: &str, serial: u32, nodes: &[&str]) -> MemberList {
    MemberList::unsigned(cloud(of), 0, serial, nodes.iter().map(|name| listed(name)).collect())
}

fn situation(nodes: &[&str], learners: &[&str], down: &[&str]) -> Situation {
    let list = list("aws", 1, nodes);
    let health = |it: &ListedNode| {
        if down.contains(&it.node.as_str()) { MemberHealth::Unreachable } else { MemberHealth::Healthy }
    };
    Situation {
        next_serial: 2,
        voters: list.members().map(|it| it.node.clone()).filter(|it| !learners.contains(&it.as_str())).collect(),
        health: list.members().map(|it| (it.node.clone(), health(it))).collect(),
        is_reconciling: false,
        clouds: NAMES.map(cloud).into(),
        elsewhere: entry_of(&listed("gcp-1")).into_iter().collect(),
        list,
    }
}

fn change(add: Option<&str>, remove: &[&str]) -> MemberChange {
    MemberChange::new(add.map(listed), remove.iter().map(|name| node(name)).collect())
}

const THREE: [&str; 3] = ["aws-1", "aws-2", "aws-3"];
const FOUR: [&str; 4] = ["aws-1", "aws-2", "aws-3", "aws-4"];

#[test]
fn a_dead_node_is_replaced_only_once_its_successor_has_caught_up() {
    let step = |now: &Situation| {
        let plan = plan(now, &change(Some("aws-4"), &["aws-1"])).unwrap();
        (plan.step, plan.list)
    };
    assert_eq!(step(&situation(&THREE, &[], &["aws-1"])), (MemberStep::SignList, Some(list("aws", 2, &FOUR))));
    assert_eq!(step(&situation(&FOUR, &["aws-4"], &["aws-1", "aws-4"])), (MemberStep::Wait, None));
    let after = ["-aws-1", "aws-2", "aws-3", "aws-4"];
    let caught_up = situation(&FOUR, &["aws-4"], &["aws-1"]);
    assert_eq!(step(&caught_up), (MemberStep::SignListAndSigners, Some(list("aws", 2, &after))));
    assert_eq!(step(&Situation { is_reconciling: true, ..caught_up }), (MemberStep::Wait, None));
    assert_eq!(step(&situation(&after, &[], &[])), (MemberStep::Done, None));
}

#[test]
fn a_learner_gets_a_corrected_address_or_is_removed_without_new_keys() {
    let now = situation(&FOUR, &["aws-4"], &["aws-1", "aws-4"]);
    let removed = plan(&now, &change(None, &["aws-4"])).unwrap();
    assert_eq!((removed.step, removed.list.unwrap().is_removed(&node("aws-4"))), (MemberStep::SignList, true));
    let moved = ListedNode::new(node("aws-4"), "Other.Example.:1", "other.example:2");
    let list = plan(&now, &MemberChange::new(Some(moved), vec![node("aws-1")])).unwrap().list.unwrap();
    assert_eq!((list.nodes.len(), list.nodes[3].peer_addr.as_str()), (4, "other.example:1"));
}

#[test]
fn a_harmful_or_mistyped_change_is_refused_with_its_cause() {
    let at =
        |peer: &str, client: &str| MemberChange::new(Some(ListedNode::new(node("aws-4"), peer, client)), Vec::new());
    let nine: Vec<String> = (1..=9).map(|n| format!("aws-{n}")).collect();
    let nine: Vec<&str> = nine.iter().map(String::as_str).collect();
    let well = || situation(&THREE, &[], &[]);
    for (now, change, says) in [
        (situation(&THREE, &[], &["aws-3"]), change(None, &["aws-1"]), "would lose its quorum"),
        (situation(&THREE, &[], &["aws-3"]), change(Some("aws-4"), &[]), "remove or replace aws-3 first"),
        (well(), change(None, &THREE), "no nodes left"),
        (situation(&nine, &[], &[]), change(Some("aws-10"), &[]), "at most 9"),
        (situation(&["-aws-1", "aws-2"], &[], &[]), change(Some("aws-1"), &[]), "never used again"),
        (situation(&FOUR, &["aws-4"], &[]), change(Some("aws-5"), &[]), "aws-4 is still a learner"),
        (well(), change(Some("aws-1"), &["aws-1"]), "cannot replace itself"),
        (well(), change(Some("gcp-4"), &[]), "begins with \"aws-\""),
        (well(), change(None, &["aws-7"]), "its members are aws-1, aws-2, aws-3"),
        (well(), change(None, &[]), "name a node"),
        (well(), at("gcp-1.example:7100", "new:2"), "an address of gcp-1"),
        (well(), at("new:1", "aws-2.example:7200"), "an address of aws-2"),
        (well(), at("new:1", "new:1"), "different ports"),
        (well(), at("0.0.0.0:1", "new:2"), "not an address that others can connect to"),
        (well(), at("https://new:1", "new:2"), "is a URL"),
    ] {
        let why = plan(&now, &change).unwrap_err();
        assert!(why.contains(says), "{says:?} is not in {why:?}");
    }
    assert!(plan(&situation(&nine, &[], &[]), &change(Some("aws-10"), &["aws-1"])).is_ok());
    let same_machine = ListedNode::new(node("aws-4"), "aws-1.example:7100", "aws-1.example:7200");
    assert!(
        plan(&situation(&THREE, &[], &["aws-1"]), &MemberChange::new(Some(same_machine), vec![node("aws-1")])).is_ok()
    );
}

fn root(cloud: &str) -> SigningKey {
    SigningKey::from_seed(&sha256(cloud.as_bytes()).0)
}

fn directory() -> Arc<Directory> {
    let voters = NAMES.map(|name| Voter { cloud: cloud(name), weight: 1, root_key: root(name).public() }).into();
    let entry = |name: &str| {
        let nodes = entry_of(&ListedNode::new(node(&format!("{name}-1")), "configured:1", "configured:2"));
        CloudEntry { cloud: cloud(name), region: String::new(), nodes: nodes.into_iter().collect() }
    };
    let genesis = Genesis { voters, quorum: 2, nonce: [0; 32] };
    Arc::new(Directory { genesis, openings: Vec::new(), clouds: NAMES.map(entry).into() })
}

fn signed(list: MemberList, by: &str) -> Vec<MemberList> {
    vec![list.signed_by(&directory().genesis.fed_id(), &root(by))]
}

#[test]
fn only_a_newer_list_with_its_clouds_signature_changes_the_members() {
    let members = Members::in_memory(directory(), node("aws-1"));
    members.merge(signed(list("gcp", 2, &["-gcp-1", "gcp-2"]), "gcp")).unwrap();
    members.merge(signed(list("gcp", 1, &["gcp-1", "gcp-2"]), "gcp")).unwrap();
    members.merge(signed(list("gcp", 3, &["gcp-1"]), "azure")).unwrap();
    assert_eq!(members.nodes_of(&cloud("gcp")), [node("gcp-2")]);
    assert!(members.is_removed(&node("gcp-1")) && members.admit(&node("gcp-1")).is_none());
    let address = |name| members.entry(&node(name)).unwrap().peer_addr.to_string();
    assert_eq!(["gcp-1", "gcp-2"].map(address), ["configured:1", "gcp-2.example:7100"]);
}

#[test]
fn a_byzantine_cloud_can_neither_claim_nor_remove_another_clouds_nodes() {
    let members = Members::in_memory(directory(), node("aws-1"));
    let mut at_another = list("gcp", 1, &["gcp-1", "gcp-2"]);
    at_another.nodes[1].client_addr = "configured:2".into();
    for list in [list("gcp", 1, &["gcp-1", "azure-1"]), list("gcp", 1, &["gcp-1", "aws-2"]), at_another] {
        members.merge(signed(list, "gcp")).unwrap();
        assert_eq!(members.versions(), None);
    }
    // An earlier release has stored such a list.
    let saved = MemberLists::new(signed(list("gcp", 1, &["gcp-1", "-aws-1", "azure-1", "aws-2"]), "gcp"));
    let members = Members::new(directory(), node("aws-1"), saved, Box::new(|_| Ok(())));
    assert_eq!(members.nodes_of(&cloud("gcp")), [node("gcp-1")]);
    assert!(!members.is_removed(&node("aws-1")) && members.entry(&node("aws-2")).is_none());
}

#[test]
fn a_list_is_not_used_until_it_is_stored() {
    let full: Save = Box::new(|_| Err(io::ErrorKind::StorageFull.into()));
    let members = Members::new(directory(), node("aws-1"), MemberLists::default(), full);
    assert!(members.merge(signed(list("gcp", 1, &["gcp-1", "gcp-2"]), "gcp")).is_err());
    assert_eq!(members.versions(), None);
}
