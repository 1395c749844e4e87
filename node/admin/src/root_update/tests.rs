//! The files of a root update, without running nodes.

use super::*;
use crate::create::{Template, create, sign_opening};
use tercet_api::roots::RootStatus;
use tercet_api::unverified::Unverified;
use tercet_core::epochs::{Opening, SignerSet};
use tercet_core::ids::NodeId;
use tercetd_host::config::{Config, node_dir};
use tercetd_host::env::Os;
use tercetd_host::keys::{SealingFile, load_signing_key};

struct Folder {
    dir: tempfile::TempDir,
    config: PathBuf,
    gcp: CloudId,
}

impl Folder {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        create(dir.path(), &Template::standard(1).unwrap(), &Os).unwrap();
        Self { config: dir.path().join("cluster.toml"), dir, gcp: "gcp".parse().unwrap() }
    }

    fn file(&self) -> ClusterFile {
        ClusterFile::read_current(&self.config).unwrap()
    }

    fn key_file(&self, cloud: &str) -> PathBuf {
        root_keys::path(self.dir.path(), &cloud.parse().unwrap())
    }

    fn request(&self, replace: bool) -> Request<'_> {
        let (config, cloud) = (&self.config, &self.gcp);
        Request {
            public_key: None,
            config,
            cloud,
            replace,
            adopt: None,
            nodes: &[],
            root_keys: &[],
            signed: None,
            plan: false,
            yes: true,
            force: false,
        }
    }

    /// An epoch of gcp that its root key has signed, and that the folder does not know.
    fn epoch(&self, number: u32) -> Opening {
        let keys = vec![(NodeId::new("gcp-1").unwrap(), make_signing_key(&Os).public())];
        let root_key = load_signing_key(&self.key_file("gcp")).unwrap();
        sign_opening(self.file().roots().unwrap().fed_id(), &self.gcp, number, keys, 1, &root_key)
    }
}

#[test]
fn a_replacement_keeps_what_either_other_cloud_accepted_and_a_key_alone_the_epochs_that_two_clouds_report() {
    let folder = Folder::new();
    let (file, roots) = (folder.file(), folder.file().roots().unwrap());
    let [by_both, by_one, by_itself] = [1, 2, 3].map(|number| folder.epoch(number));
    let forged = Opening { number: 4, ..by_one.clone() };
    // If an update kept this set, its keys would sign for the successor, whose epoch is 3.
    let key = load_signing_key(&folder.key_file("gcp")).unwrap();
    let set = SignerSet::unsigned(folder.gcp.clone(), 3, 1, by_itself.keys.clone()).signed_by(roots.fed_id(), &key);
    let reported = [
        ("aws", vec![by_both.clone(), by_one, forged]),
        ("azure", vec![by_both]),
        ("gcp", vec![by_itself, set.into()]),
    ];
    let answers = reported.map(|(cloud, keys)| {
        let mut answer = RootStatus::default();
        answer.accepted_keys = keys;
        Unverified::new(&cloud.parse().unwrap(), answer)
    });
    let find = |replace| Kept::find(&file, &roots, &folder.request(replace), &answers, &Reports::default()).unwrap();
    let (replacing, key_alone) = (find(true), find(false));
    assert_eq!((kept::names(&replacing.keys), replacing.next_epoch()), ("epoch 0, epoch 1, epoch 2".into(), 3));
    assert_eq!(
        [kept::names(&key_alone.keys), kept::names(&key_alone.doubted)],
        ["epoch 0, epoch 1", "epoch 2, epoch 3, signer set 1 of epoch 3"]
    );
    let update = roots.draft(&folder.gcp, make_signing_key(&Os).public(), key_alone.messages(), None);
    assert_eq!([key_alone.lacking_in(&update), replacing.lacking_in(&update)], ["", "epoch 2"]);
}

#[test]
fn keys_for_a_far_epoch_in_the_trust_bundle_do_not_prevent_a_replacement() {
    let folder = Folder::new();
    let (file, roots) = (folder.file(), folder.file().roots().unwrap());
    let (far, key) = (folder.epoch(59), load_signing_key(&folder.key_file("gcp")).unwrap());
    let set = SignerSet::unsigned(folder.gcp.clone(), 59, 1, far.keys.clone()).signed_by(roots.fed_id(), &key);
    write_trust(&file, &roots, &[kept::epochs(&file).unwrap(), vec![far]].concat(), vec![set.into()]).unwrap();
    let kept = Kept::find(&file, &roots, &folder.request(true), &[], &Reports::default()).unwrap();
    assert_eq!((kept::names(&kept.keys), kept.next_epoch()), ("epoch 0".into(), 1));
}

#[test]
fn one_cloud_cannot_veto_a_new_root_key() {
    let folder = Folder::new();
    let (file, request) = (folder.file(), folder.request(false));
    let objections = |unready: &[&str]| {
        let answers = ["aws", "azure", "gcp"].map(|cloud| {
            let mut answer = RootStatus::default();
            answer.is_recovering = unready.contains(&cloud);
            Unverified::new(&cloud.parse().unwrap(), answer)
        });
        Survey::of(&file, &request, answers.into()).objections()
    };
    let Objections { risks, warnings } = objections(&["aws"]).unwrap();
    assert!(risks.is_empty() && warnings[0].ends_with("(answered by aws)"), "{risks:?} {warnings:?}");
    assert_eq!(objections(&["aws", "azure"]).unwrap().risks.len(), 2);

    // With one answer no quorum could commit the update, so --force does not help.
    let mut survey = Survey::of(&file, &request, vec![Unverified::new(&folder.gcp, RootStatus::default())]);
    survey.clouds.extend(["aws", "azure"].map(|cloud| (cloud.parse().unwrap(), Vec::new())));
    assert!(survey.objections().is_err());
}

#[test]
fn a_replacement_waits_only_for_the_logs_and_bodies_of_the_clouds_that_stay() {
    let folder = Folder::new();
    let (file, request) = (folder.file(), folder.request(true));
    let [aws, azure] = ["aws", "azure"].map(|name| name.parse::<CloudId>().unwrap());
    let waits = |history: &CloudId, bodies: &CloudId| {
        let answers = [&aws, &azure].map(|cloud| {
            let mut answer = RootStatus::default();
            answer.connected = vec![aws.clone(), azure.clone()];
            answer.lacks_history_of = vec![history.clone()];
            answer.lacks_bodies_of = vec![bodies.clone()];
            Unverified::new(cloud, answer)
        });
        !Survey::of(&file, &request, answers.into()).objections().unwrap().risks.is_empty()
    };

    assert!(!waits(&folder.gcp, &folder.gcp));
    assert!(waits(&azure, &folder.gcp) && waits(&folder.gcp, &azure));
}

#[test]
fn a_signer_set_that_appears_after_the_draft_does_not_keep_the_successor_from_starting() {
    let folder = Folder::new();
    let (file, roots) = (folder.file(), folder.file().roots().unwrap());
    let find = |keys: Vec<Opening>| {
        let mut answer = RootStatus::default();
        answer.accepted_keys = keys;
        let answers = [Unverified::new(&"aws".parse().unwrap(), answer)];
        Kept::find(&file, &roots, &folder.request(true), &answers, &Reports::default()).unwrap()
    };
    let update = roots.draft(&folder.gcp, make_signing_key(&Os).public(), find(Vec::new()).messages(), Some(1));

    let key = load_signing_key(&folder.key_file("gcp")).unwrap();
    let set = SignerSet::unsigned(folder.gcp.clone(), 0, 1, folder.epoch(0).keys).signed_by(roots.fed_id(), &key);
    assert!(!find(vec![set.into()]).lacks_epoch_in(&update));
    assert!(find(vec![folder.epoch(1)]).lacks_epoch_in(&update));
}

#[tokio::test]
async fn an_adoption_is_advised_only_after_a_proven_conviction_and_needs_only_the_adopted_cloud() {
    let folder = Folder::new();
    let (file, request) = (folder.file(), folder.request(true));
    let [aws, azure] = ["aws", "azure"].map(|name| name.parse::<CloudId>().unwrap());
    let mut accusing = RootStatus::default();
    accusing.convicted = vec![azure.clone(), folder.gcp.clone()];
    let mut survey = Survey::of(&file, &request, vec![Unverified::new(&aws, accusing)]);
    survey.clouds.insert(azure.clone(), Vec::new());
    survey.prove_convictions().await;
    assert_eq!(survey.only_intact(), None, "aws has shown no evidence");
    survey.convicted.insert(folder.gcp.clone());
    assert_eq!(survey.only_intact(), None, "azure may only be down");
    survey.convicted.insert(azure.clone());
    assert_eq!(survey.only_intact(), Some(&aws));
    for (adopted, is_allowed) in [(None, false), (Some(azure), false), (Some(aws), true)] {
        survey.adopted = adopted;
        assert_eq!(survey.objections().is_ok(), is_allowed, "{:?}", survey.adopted);
    }
}

#[test]
fn a_replacement_is_advised_only_on_verified_evidence() {
    let folder = Folder::new();
    let (file, request) = (folder.file(), folder.request(false));
    let [aws, azure] = ["aws", "azure"].map(|name| name.parse::<CloudId>().unwrap());
    for is_proven in [false, true] {
        let answers = [&aws, &azure, &folder.gcp].map(|cloud| {
            let mut answer = RootStatus::default();
            answer.convicted.extend((*cloud == aws).then(|| azure.clone()));
            Unverified::new(cloud, answer)
        });
        let mut survey = Survey::of(&file, &request, answers.into());
        survey.convicted.extend(is_proven.then(|| azure.clone()));
        let warning = survey.objections().unwrap().warnings.concat();
        assert_eq!((warning.contains("--replace"), warning.contains("no valid evidence")), (is_proven, !is_proven));
    }
}

#[test]
fn an_adoption_needs_force_while_the_third_cloud_works() {
    let folder = Folder::new();
    let (file, request) = (folder.file(), folder.request(true));
    let [aws, azure] = ["aws", "azure"].map(|name| name.parse::<CloudId>().unwrap());
    for (is_recovering, is_convicted, objects) in [(false, false, true), (true, false, false), (false, true, false)] {
        let answers = [(&aws, false), (&azure, is_recovering)].map(|(cloud, is_recovering)| {
            let mut answer = RootStatus::default();
            answer.is_recovering = is_recovering;
            Unverified::new(cloud, answer)
        });
        let mut survey = Survey::of(&file, &request, answers.into());
        survey.adopted = Some(aws.clone());
        survey.convicted.extend(is_convicted.then(|| azure.clone()));
        let risks = survey.objections().unwrap().risks;
        assert_eq!(risks.iter().any(|it| it.starts_with("--adopt is not needed")), objects, "{risks:?}");
    }
}

#[tokio::test]
async fn an_adoption_needs_all_three_root_keys() {
    let folder = Folder::new();
    std::fs::remove_file(folder.key_file("gcp")).unwrap();
    let (file, aws) = (folder.file(), "aws".parse::<CloudId>().unwrap());
    let request = Request { adopt: Some(&aws), ..folder.request(true) };
    let survey = Survey::of(&file, &request, vec![Unverified::new(&aws, RootStatus::default())]);
    let run = Run { request: &request, roots: file.roots().unwrap(), file, reports: Reports::default(), survey };
    let refused = run.run(&Os).await.unwrap_err().to_string();
    assert!(refused.contains("all three root keys") && refused.contains("that of gcp"), "{refused}");
}

#[test]
fn a_successor_listens_on_all_addresses_if_its_predecessor_did() {
    let folder = Folder::new();
    let (mut file, roots) = (folder.file(), folder.file().roots().unwrap());
    file.clouds.iter_mut().flat_map(|it| &mut it.nodes).for_each(|it| it.listen = Some([0, 0, 0, 0].into()));
    let kept = Kept::find(&file, &roots, &folder.request(true), &[], &Reports::default()).unwrap();
    let section = section_of(&folder.config, &file, &folder.gcp).unwrap();
    let choose = |node: &str| successor::choose_nodes(&file, section, &[node.parse().unwrap()], &kept).unwrap();
    assert_eq!(choose("gcp-2=a:1,a:2")[0].to_string(), "gcp-2=a:1,a:2,0.0.0.0");
    assert_eq!(choose("gcp-2=a:1,a:2,10.0.0.1")[0].to_string(), "gcp-2=a:1,a:2,10.0.0.1");
}

#[test]
fn a_stored_list_gets_no_certificate_for_another_clouds_name_or_host() {
    use tercet_core::members::{ListedNode, MemberList};
    let folder = Folder::new();
    let (file, key) = (folder.file(), load_signing_key(&folder.key_file("gcp")).unwrap());
    let nodes = [("aws-2", "own"), ("gcp-2", "other"), ("gcp-3", "own")];
    let listed = |(name, host): (&str, &str)| ListedNode::new(name.parse().unwrap(), "peer:1", format!("{host}:2"));
    let fed = *file.roots().unwrap().fed_id();
    let of_gcp = MemberList::unsigned(folder.gcp.clone(), 0, 1, nodes.map(listed).into()).signed_by(&fed, &key);
    let of_azure = MemberList::unsigned("azure".parse().unwrap(), 0, 1, vec![listed(("azure-2", "other"))]);
    let of_azure = of_azure.signed_by(&fed, &load_signing_key(&folder.key_file("azure")).unwrap());
    let lists = tercet_api::members::MemberLists::new(vec![of_azure, of_gcp]);
    write_private(&file.root().join(LISTS_FILE), &lists.to_file()).unwrap();
    let file = folder.file();
    let is_certified = |name: &str| {
        let (cloud, node) = file.find(&name.parse().unwrap()).ok()?;
        crate::certificates::expect_own_host(&file, &cloud.name, node.id.get_ref(), node.client_addr.get_ref()).ok()
    };
    assert_eq!(nodes.map(|(name, _)| is_certified(name).is_some()), [false, false, true]);
}

#[test]
fn a_replacement_is_signed_in_steps_and_installing_it_twice_keeps_all_keys() {
    let folder = Folder::new();
    let (root, file, mut roots) = (folder.dir.path(), folder.file(), folder.file().roots().unwrap());
    let kept = Kept::find(&file, &roots, &folder.request(true), &[], &Reports::default()).unwrap();
    let (section, key) = (section_of(&folder.config, &file, &folder.gcp).unwrap(), make_signing_key(&Os));
    let choose = |nodes: &[NewNode]| successor::choose_nodes(&file, section, nodes, &kept);
    for (node, why) in
        [("gcp-1=a:1,a:2", "new names"), ("aws-2=a:1,a:2", "begin with gcp-"), ("gcp-2=a:1,a:1", "twice")]
    {
        assert!(choose(&[node.parse().unwrap()]).unwrap_err().to_string().contains(why), "{node}");
    }
    let nodes = choose(&[]).unwrap();
    let lists = vec![successor::member_list(&file, section, &nodes, 1).unwrap().signed_by(roots.fed_id(), &key)];
    let path = root.join(FILE_TO_SIGN);
    let update = roots.draft(&folder.gcp, key.public(), kept.messages(), Some(1));
    ToSign::hand_out(&path, &roots, &update, Command::new("tercetd")).unwrap();
    let sign = |cloud| sign_file(&path, &[folder.key_file(cloud)], false);
    assert!(sign("gcp").unwrap_err().to_string().contains("does not count"));
    assert!(sign("aws").unwrap().contains("more signatures (azure)"));
    assert!(sign("azure").unwrap().contains("enough signatures"));

    let draft = Draft { update: ToSign::read(&path, roots.genesis()).unwrap(), nodes, lists, adopted: None };
    let mut lists = file.member_lists().unwrap();
    lists.adopt(&mut roots, vec![draft.update.clone()], draft.lists.clone());
    write_private(&root.join(LISTS_FILE), &lists.to_file()).unwrap();
    root_keys::store_drafted(root, &folder.gcp, &key).unwrap();
    let [old, new] = ["gcp-1", "gcp-2"].map(|name| NodeId::new(name).unwrap());
    let install = || {
        root_keys::put_in_force(root, &draft.update).unwrap();
        successor::install(&folder.config, &draft, 1, &key, &[]).unwrap();
        Config::load(&folder.config, &new).unwrap().1.signing.public()
    };
    assert_eq!(install(), install());
    let behind_nat = [format!("{new}=a:1,a:2,0.0.0.0").parse().unwrap()];
    let correct = |is_plan| successor::correct_listening(root, &behind_nat, is_plan).unwrap();
    assert_eq!(
        [true, false, false].map(correct),
        [" gcp-2 would listen on 0.0.0.0.", " gcp-2 now listens on 0.0.0.0.", ""]
    );
    assert_eq!(root_keys::load(root, &roots, &folder.gcp).unwrap().public(), key.public());
    let retired = root_keys::identify(&root.join("roots/retired/gcp.0.key"), &roots).map(drop).unwrap_err();
    assert!(retired.to_string().contains("a retired root key of gcp"), "{retired}");
    assert!(SealingFile::read(&node_dir(root, &new)).unwrap().private_keys.is_empty());
    assert!(crate::check_not_removed(&folder.config, &old).is_err());
    assert!(crate::check_not_removed(&folder.config, &new).is_ok());
}
