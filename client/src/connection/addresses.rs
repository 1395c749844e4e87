//! The nodes that a client asks. It begins with the context's, and follows the clouds' member lists: each answer names the lists that its node
//! holds, and the client fetches newer ones. They are kept in `members.json` in the state folder, so the next program starts from them.
//!
//! With a trust bundle, a list needs the signature of its cloud's root key in force, and root updates are followed and stored with the lists.
//! Without one, only a cloud's own nodes are believed, and nothing is stored. Once such a client hears of a root update, it fetches the
//! genesis, which its token identifies, and verifies everything from then on.
//!
//! The signed TLS authorities arrive, and are stored, in the same way as root updates.

use crate::base::files::{Readers, replace};
use crate::connection::client::{Client, Cloud, Node};
use crate::connection::context::{CloudAddress, Context, NodeAddress};
use crate::connection::error::{Error, Problem};
use crate::connection::http::Call;
use crate::lock;
use reqwest::Url;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;
use tercet_api::authorities::{ClientAuthorities, fingerprints};
use tercet_api::members::{LISTS_FILE, MemberLists, usual_spelling};
use tercet_api::members::{parse_client_authorities, parse_root_updates, parse_versions};
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::Opening;
use tercet_core::genesis::{CLOUDS, Genesis};
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::{ListedNode, MemberList, owner_of_name};
use tercet_core::register::tokens::{BoundValue, SecretToken};
use tercet_core::roots::Roots;

/// How long a node may take to send its lists. The call that prompted the request waits meanwhile.
pub(crate) const FETCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of membership changes that one client follows. Each keeps about a kilobyte until the client is
/// dropped.
const MAX_CHANGES: usize = 10_000;

#[derive(Debug)]
pub(crate) struct Addresses {
    context: Option<Context>,
    genesis: OnceLock<Option<Genesis>>,
    known: Mutex<Known>,
    first: Generation,
}

#[derive(Debug, Default)]
struct Known {
    /// `None` while the client has no genesis to verify with.
    roots: Option<Roots>,
    lists: MemberLists,
    /// The clouds that were replaced, with the number of replacements if `lists` has the latest successor's list.
    replaced: BTreeMap<CloudId, Option<u32>>,
    /// The verified authorities beside the context, with which the next program would start.
    stored_authorities: Option<ClientAuthorities>,
}

/// Whom a request would reach, among the clouds that have had one name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Recipient {
    /// The cloud has never been replaced.
    First,
    /// A node of the latest successor, provided that its certificate names it.
    Successor { node: NodeId, replacements: u32 },
    /// A node that may be a predecessor's.
    Replaced,
}

/// The clouds' nodes between two membership changes. Callers borrow them from the client, so earlier generations are
/// never freed.
#[derive(Debug)]
struct Generation {
    clouds: Vec<Cloud>,
    next: OnceLock<Box<Generation>>,
}

impl Addresses {
    pub fn new(context: &Context) -> Result<Self, Error> {
        let clouds = context.clouds.iter().map(Cloud::new).collect::<Result<_, Error>>()?;
        let mut addresses = Self::fixed(clouds);
        addresses.context = Some(context.clone());
        addresses.read_file();
        Ok(addresses)
    }

    /// Addresses that never change.
    pub fn fixed(clouds: Vec<Cloud>) -> Self {
        let first = Generation { clouds, next: OnceLock::new() };
        Self { context: None, genesis: OnceLock::new(), known: Mutex::default(), first }
    }

    /// The clouds' weights, if the context has a trust bundle.
    pub fn genesis(&self) -> Option<&Genesis> {
        self.genesis.get_or_init(|| Some(self.context.as_ref()?.trust_file().ok()?.genesis)).as_ref()
    }

    /// The context's trust bundle, as it is now.
    pub fn trust_bundle(&self) -> Option<TrustBundle> {
        self.context.as_ref()?.trust_bundle().ok()
    }

    /// The root keys in force, as far as this client has heard and can verify.
    pub fn roots(&self) -> Option<Roots> {
        lock(&self.known).roots.clone()
    }

    /// The verified lists, and the nodes against which a new list of `cloud` is checked: those of cluster.toml, and the other clouds'
    /// nodes in the context and in their lists.
    pub fn members_for_signing(&self, cloud: &CloudId) -> (MemberLists, Vec<(CloudId, ListedNode)>) {
        let lists = Some(lock(&self.known)).filter(|known| known.roots.is_some()).map(|known| known.lists.clone());
        let (lists, context) = (lists.unwrap_or_default(), self.context.iter());
        let owns = |list: &MemberList, it: &ListedNode| {
            owner_of_name(&it.node, self.clouds().iter().map(|cloud| &cloud.name)) == Some(&list.cloud)
        };
        let listed = lists.lists.iter().flat_map(|list| {
            list.members().filter(move |it| owns(list, it)).map(|it| (list.cloud.clone(), it.clone()))
        });
        let others = context.clone().flat_map(nodes_in).chain(listed).filter(|(of, _)| of != cloud);
        let nodes = context.flat_map(nodes_in_cluster_toml).chain(others).collect();
        (lists, nodes)
    }

    /// What this client has adopted so far.
    pub fn lists(&self) -> MemberLists {
        lock(&self.known).lists.clone()
    }

    pub fn clouds(&self) -> &[Cloud] {
        &self.latest().clouds
    }

    /// The cloud of a current or former node.
    pub fn cloud_of(&self, node: &str) -> Option<&CloudId> {
        let mut clouds = self.generations().flat_map(|generation| &generation.clouds);
        clouds.find(|cloud| cloud.nodes.iter().any(|it| it.id.as_str() == node)).map(|cloud| &cloud.name)
    }

    /// The cloud whose bound token is sent to this address. An address gets a cloud's token only if the context, that
    /// cloud's own member list or the caller puts a node of that cloud there (PROTOCOL.md, "Member lists"). Otherwise a
    /// cloud could obtain another cloud's token by listing that cloud's names or addresses.
    pub fn cloud_at(&self, node: &str, url: &Url) -> Option<&CloudId> {
        let with = |is_it: &dyn Fn(&Node) -> bool| {
            let mut clouds = self.generations().flat_map(|generation| &generation.clouds);
            clouds.find(|cloud| cloud.nodes.iter().any(is_it)).map(|cloud| &cloud.name)
        };
        let listed = with(&|it| it.id.as_str() == node && it.url == *url).or_else(|| with(&|it| it.url == *url));
        // A node that is about to join is in no list yet.
        listed.or_else(|| owner_of_name(&NodeId::new(node).ok()?, self.clouds().iter().map(|cloud| &cloud.name)))
    }

    /// Whom a request for this node of `cloud` would reach. Only verified root updates and a list by the successor's root key
    /// decide that, so no cloud can obtain a successor's bearer value, whatever it answers or withholds.
    pub fn recipient(&self, cloud: &CloudId, node: &str, url: &Url) -> Recipient {
        let known = lock(&self.known);
        let Some(replacements) = known.replaced.get(cloud) else { return Recipient::First };
        let at_url = || self.clouds().iter().flat_map(|it| &it.nodes).find(|it| it.url == *url).map(|it| it.id.clone());
        let successor = || {
            let (node, list) = (NodeId::new(node).ok().or_else(at_url)?, known.lists.of(cloud)?);
            let is_joining = || list.get(&node).is_none() && self.cloud_of(node.as_str()).is_none();
            let replacements = replacements.filter(|_| list.is_member(&node) || is_joining())?;
            Some(Recipient::Successor { node, replacements })
        };
        successor().unwrap_or(Recipient::Replaced)
    }

    /// Adopts the root updates in the trust bundle, and what any program has stored beside the context. Returns whether
    /// a list or a root update was newer.
    pub fn read_file(&self) -> bool {
        let Some(context) = &self.context else { return false };
        let has_new_roots = context.trust_file().is_ok_and(|trust| self.trust(&trust));
        let packed = context.access_file().ok().and_then(|file| file?.member_lists());
        let packed_authorities = packed.as_ref().and_then(|lists| lists.client_authorities.clone());
        let has_new_lists = packed.is_some_and(|lists| self.adopt(lists, None));
        let mut stored = context.stored_lists();
        let authorities = stored.client_authorities.take().filter(|_| context.trust.is_some());
        let is_newer = self.adopt(stored, None) || has_new_roots || has_new_lists;
        let Known { roots, lists, stored_authorities, .. } = &mut *lock(&self.known);
        lists.adopt_authorities(packed_authorities, |it| roots.as_ref().is_some_and(|roots| it.was_signed(roots)));
        if *stored_authorities != authorities {
            *stored_authorities = authorities.filter(|it| roots.as_ref().is_some_and(|roots| it.was_signed(roots)));
            lists.adopt_authorities(stored_authorities.clone(), |_| true);
        }
        is_newer
    }

    /// Verifies under this bundle's genesis from now on, unless there is one already, and adopts its root updates.
    fn trust(&self, trust: &TrustBundle) -> bool {
        lock(&self.known).roots.get_or_insert_with(|| Roots::new(&trust.genesis));
        let mut offered = MemberLists::default();
        offered.root_updates = trust.openings.iter().filter_map(Opening::root_update).collect();
        self.adopt(offered, None)
    }

    /// Adopts what a node of `sender` sent, and stores it if the state folder is writable.
    pub(super) fn take(&self, mut offered: MemberLists, sender: &CloudId) {
        self.read_file();
        let authorities = offered.client_authorities.take();
        let has_new_lists = self.adopt(offered, Some(sender));
        let has_new_authorities = {
            let Known { roots, lists, .. } = &mut *lock(&self.known);
            lists.adopt_authorities(authorities, |it| roots.as_ref().is_some_and(|roots| it.is_signed(roots)))
        };
        if (has_new_lists || has_new_authorities)
            && let Some(context) = self.context.as_ref().filter(|context| context.trust.is_some())
            && let Err(error) = context.state_folder().map_err(std::io::Error::other).and_then(|folder| {
                replace(&folder.join(LISTS_FILE), &lock(&self.known).lists.to_file(), Readers::Anybody)
            })
        {
            if context.is_access_file() {
                tracing::warn!("a restart will forget the new members, roots and authorities: {error}");
            } else {
                tracing::debug!("cannot store the member lists beside {}: {error}", context.path.display());
            }
        }
        // Only what can be read back counts as stored.
        if has_new_authorities {
            self.read_file();
        }
    }

    fn adopt(&self, offered: MemberLists, sender: Option<&CloudId>) -> bool {
        let Known { roots, lists, replaced, .. } = &mut *lock(&self.known);
        let Some(context) = self.context.as_ref().filter(|_| self.generations().count() <= MAX_CHANGES) else {
            return false;
        };
        let mut offered_lists = offered.lists.into_iter().take(CLOUDS);
        // A stored list is kept even if it takes another cloud's name or address.
        let configured = sender.map(|_| nodes_in(context)).unwrap_or_default();
        let is_changed = match roots.as_mut() {
            Some(roots) => lists.adopt_checked(roots, offered.root_updates, offered_lists.collect(), &configured),
            None => offered_lists
                .find(|list| sender == Some(&list.cloud) && list.check_form().is_ok())
                .filter(|list| lists.check_claims(list, &configured).is_ok())
                .is_some_and(|list| lists.insert(list)),
        };
        if !is_changed {
            return false;
        }
        *replaced = roots.as_ref().map(|roots| replaced_clouds(roots, lists)).unwrap_or_default();
        let next = |(address, before): (&CloudAddress, &Cloud)| {
            let Some(list) = lists.of(&address.name) else { return before.with_nodes(address) };
            let mut address = listed(context, address, list);
            if replaced.get(&address.name).is_some_and(Option::is_some) {
                address.nodes.retain(|node| list.is_member(&node.id));
            }
            before.with_nodes(&address)
        };
        let clouds = context.clouds.iter().zip(self.clouds()).map(next).collect();
        // This cannot fail, because the lock on `known` keeps other writers out.
        self.latest().next.set(Box::new(Generation { clouds, next: OnceLock::new() })).is_ok()
    }

    fn lacks(&self, versions: &str) -> bool {
        let Known { roots, lists, .. } = &*lock(&self.known);
        let held = |cloud: &str| lists.lists.iter().find(|list| list.cloud.as_str() == cloud).map(MemberList::version);
        parse_versions(versions).any(|(cloud, version)| held(cloud) < Some(version))
            || roots.as_ref().is_some_and(|roots| roots.updates().len() < parse_root_updates(versions))
            || (roots.is_some() && lists.authorities_serial() < parse_client_authorities(versions))
    }

    fn generations(&self) -> impl Iterator<Item = &Generation> {
        std::iter::successors(Some(&self.first), |generation| generation.next.get().map(Box::as_ref))
    }

    fn latest(&self) -> &Generation {
        self.generations().last().unwrap_or(&self.first)
    }
}

/// Drops the generations in a loop, so that a long chain cannot overflow the stack.
impl Drop for Addresses {
    fn drop(&mut self) {
        let mut next = self.first.next.take();
        while let Some(mut generation) = next {
            next = generation.next.take();
        }
    }
}

/// The context's nodes, of which it has only the client addresses.
fn nodes_in(context: &Context) -> Vec<(CloudId, ListedNode)> {
    let listed = |node: &NodeAddress| {
        let url = Url::parse(&node.url).ok();
        let address = url.and_then(|url| Some(format!("{}:{}", url.host_str()?, url.port_or_known_default()?)));
        ListedNode::new(node.id.clone(), "", address.unwrap_or_default())
    };
    context.clouds.iter().flat_map(|cloud| cloud.nodes.iter().map(move |it| (cloud.name.clone(), listed(it)))).collect()
}

/// The nodes in the cluster.toml beside the context, if that is in the cluster folder.
fn nodes_in_cluster_toml(context: &Context) -> Vec<(CloudId, ListedNode)> {
    #[derive(Deserialize)]
    struct File {
        clouds: Vec<Section>,
    }
    #[derive(Deserialize)]
    struct Section {
        name: CloudId,
        nodes: Vec<Entry>,
    }
    #[derive(Deserialize)]
    struct Entry {
        id: NodeId,
        peer_addr: String,
        client_addr: String,
    }
    let text = std::fs::read_to_string(context.folder().join("cluster.toml")).unwrap_or_default();
    let listed = |it: Entry| ListedNode::new(it.id, usual_spelling(&it.peer_addr), usual_spelling(&it.client_addr));
    let clouds = toml::from_str::<File>(&text).into_iter().flat_map(|file| file.clouds);
    clouds.flat_map(|Section { name, nodes }| nodes.into_iter().map(move |it| (name.clone(), listed(it)))).collect()
}

/// The value of [`Known::replaced`]. A kept list is no successor's, whichever epoch a predecessor's root key gave it.
fn replaced_clouds(roots: &Roots, lists: &MemberLists) -> BTreeMap<CloudId, Option<u32>> {
    let entry = |cloud: &CloudId| {
        let updates = Vec::from_iter(roots.updates().iter().filter(|update| update.cloud == *cloud));
        let since = &updates[updates.iter().rposition(|update| update.successor.is_some())?..];
        let list = lists.of(cloud).filter(|list| list.epoch >= roots.first_epoch(cloud)).filter(|list| {
            since.iter().any(|update| update.key.verify(&list.bytes(roots.fed_id()), &list.root_signature).is_ok())
        });
        Some((cloud.clone(), list.map(|list| roots.replacements(cloud, list.epoch))))
    };
    roots.genesis().clouds().filter_map(entry).collect()
}

/// Applies a member list to a cloud of the context. The result has the context's nodes that were not removed, at the
/// context's addresses, followed by the nodes that have joined.
fn listed(context: &Context, cloud: &CloudAddress, list: &MemberList) -> CloudAddress {
    let is_new = |it: &&ListedNode| {
        context.clouds.iter().flat_map(|cloud| &cloud.nodes).all(|known| known.id != it.node)
            && owner_of_name(&it.node, context.clouds.iter().map(|cloud| &cloud.name)) == Some(&cloud.name)
    };
    let address = |it: &ListedNode| NodeAddress { id: it.node.clone(), url: format!("https://{}", it.client_addr) };
    let kept = cloud.nodes.iter().filter(|known| !list.is_removed(&known.id)).cloned();
    CloudAddress { name: cloud.name.clone(), nodes: kept.chain(list.members().filter(is_new).map(address)).collect() }
}

impl Client {
    /// The number of root updates that this client has verified. It only grows.
    pub fn root_updates(&self) -> usize {
        lock(&self.addresses.known).lists.root_updates.len()
    }

    /// Adds the root updates that this client has heard of to `trust`, which drops the keys that they do not keep. Returns
    /// whether it changed. It asks no node, so a verifier can call it before each use of its bundle.
    pub fn add_root_updates(&self, trust: &mut TrustBundle) -> bool {
        let held = trust.openings.iter().filter(|opening| opening.is_root_update()).count();
        let newer = lock(&self.addresses.known).roots.as_ref().filter(|roots| roots.updates().len() > held).cloned();
        newer.is_some_and(|roots| trust.merge(roots.openings()))
    }

    /// The bearer value of `token` for the nodes that this client knows a cloud by. It is `None` if the cloud was replaced,
    /// and the successor's nodes are not known yet.
    pub fn bound_value(&self, token: &SecretToken, cloud: &CloudId) -> Option<BoundValue> {
        Some(token.bind(cloud, self.replacements(cloud)?))
    }

    /// How often a cloud was replaced. It is `None` until the latest successor's nodes are known.
    pub(crate) fn replacements(&self, cloud: &CloudId) -> Option<u32> {
        lock(&self.addresses.known).replaced.get(cloud).copied().unwrap_or(Some(0))
    }

    /// During a TLS rotation, the fingerprint of the newest authority that this client would trust after a restart.
    pub(crate) fn kept_authority(&self) -> Option<String> {
        // Reading a pipe again could block.
        let file = self.addresses.context.as_ref().filter(|context| context.ca.is_file())?.ca_file().ok()?;
        let pem = lock(&self.addresses.known).stored_authorities.iter().fold(file, |pem, it| it.apply(pem));
        fingerprints(&pem).into_iter().skip(1).next_back()
    }

    /// Fetches a node's member lists, root updates and authorities if its last answer announced newer ones.
    pub(crate) async fn follow_members(&self, cloud: &Cloud, node: &Node) {
        let Some(versions) = self.transport().member_versions(&node.url) else { return };
        let (addresses, transport) = (&self.addresses, self.transport().to_any_node());
        let fetch =
            async |call: Call| transport.ask_node(&cloud.name, node.id.as_str(), &node.url, &call, FETCH_TIMEOUT).await;
        let needs_roots = parse_root_updates(&versions) > 0 || parse_client_authorities(&versions) > 0;
        let lacks_genesis = needs_roots && lock(&addresses.known).roots.is_none();
        if lacks_genesis && let Some(fed) = transport.fed_of_token() {
            let served = fetch(Call::get(&["v1", "trust"])).await.map(|it| it.ok()?.json::<TrustBundle>().ok());
            let Ok(trust) = served.verify_with(|it| it.filter(|trust| trust.genesis.fed_id() == fed).ok_or(())) else {
                return;
            };
            addresses.trust(&trust);
        }
        if addresses.lacks(&versions) {
            let fetched = fetch(Call::get(&["v1", "members", "lists"])).await.map(|it| it.ok()?.json().ok());
            if let Some(lists) = fetched.believe("`take` adopts only lists with a root signature, or the cloud's own") {
                addresses.take(lists, &cloud.name);
            }
        }
        lock(&addresses.known).lists.client_authorities.iter().for_each(|it| transport.follow_authorities(it));
    }

    /// Whether a refusal of the bearer value may be outdated, because the nodes have changed since they were `before`.
    pub(crate) fn may_have_new_value(&self, refusal: &Problem, before: &[Cloud]) -> bool {
        refusal.code == "unauthenticated" && refusal.text("replaced").is_some() && !std::ptr::eq(before, self.clouds())
    }
}

#[cfg(test)]
mod authority_tests;
#[cfg(test)]
mod root_update_tests;

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::path::Path;
    use tercet_core::genesis::{Genesis, Voter};
    use tercet_core::signature::SigningKey;

    pub fn cloud(name: &str) -> CloudId {
        CloudId::new(name).unwrap()
    }

    pub fn root(cloud: &str) -> SigningKey {
        SigningKey::from_seed(&tercet_core::wire::sha256(cloud.as_bytes()).0)
    }

    pub fn genesis() -> Genesis {
        let voter = |name| Voter { cloud: cloud(name), weight: 1, root_key: root(name).public() };
        Genesis { voters: ["aws", "azure", "gcp"].map(voter).into(), quorum: 2, nonce: [0; 32] }
    }

    pub fn context(folder: &Path, has_trust: bool) -> Context {
        let trust = folder.join("trust.json");
        std::fs::write(&trust, serde_json::to_vec(&TrustBundle::new(genesis(), Vec::new())).unwrap()).unwrap();
        let one = |name| {
            let node =
                NodeAddress { id: NodeId::new(format!("{name}-1")).unwrap(), url: format!("https://{name}.example:1") };
            CloudAddress { name: cloud(name), nodes: vec![node] }
        };
        let (ca, token_file, tenant, tenant_key) = Default::default();
        let (trust, clouds) = (has_trust.then_some(trust), ["aws", "azure", "gcp"].map(one).into());
        Context { path: folder.join("context.toml"), ca, token_file, trust, tenant, tenant_key, clouds }
    }

    /// A list of aws. A name behind `-` is removed.
    fn list(serial: u32, nodes: &[&str], signer: &str) -> MemberLists {
        let node = |name: &&str| {
            let mut node = ListedNode::new(NodeId::new(name.trim_start_matches('-')).unwrap(), "new:1", "new:2");
            node.removed = name.starts_with('-');
            node
        };
        let list = MemberList::unsigned(cloud("aws"), 0, serial, nodes.iter().map(node).collect());
        MemberLists::new(vec![list.signed_by(&genesis().fed_id(), &root(signer))])
    }

    fn aws(addresses: &Addresses) -> Vec<String> {
        addresses.clouds()[0].nodes.iter().map(|node| format!("{} {}", node.id, node.url.authority())).collect()
    }

    #[test]
    fn a_signed_list_replaces_the_nodes_for_this_program_and_the_next() {
        let folder = tempfile::tempdir().unwrap();
        let context = context(folder.path(), true);
        let (addresses, idle) = (Addresses::new(&context).unwrap(), Addresses::new(&context).unwrap());
        addresses.take(list(1, &["aws-1", "aws-2"], "aws"), &cloud("gcp"));
        assert_eq!(aws(&addresses), ["aws-1 aws.example:1", "aws-2 new:2"]);
        addresses.take(list(2, &["-aws-1", "aws-2"], "aws"), &cloud("gcp"));
        addresses.take(list(1, &["aws-1", "aws-2"], "aws"), &cloud("aws"));
        assert!(idle.read_file() && !idle.read_file());
        for addresses in [&addresses, &idle, &Addresses::new(&context).unwrap()] {
            assert_eq!(aws(addresses), ["aws-2 new:2"]);
            assert_eq!(addresses.cloud_of("aws-1"), Some(&cloud("aws")), "an answer may still be on its way");
            assert!(!addresses.lacks("aws=0.2") && addresses.lacks("aws=0.2, gcp=0.1") && addresses.lacks("aws=1.0"));
        }
    }

    #[test]
    fn a_cloud_gets_no_bearer_value_of_another_by_listing_its_names_or_addresses() {
        let folder = tempfile::tempdir().unwrap();
        let addresses = Addresses::new(&context(folder.path(), true)).unwrap();
        let nodes = [("aws-2", "gcp.example:1"), ("aws-3", "liar:1"), ("gcp-1", "liar:1"), ("gcp-2", "liar:1")];
        let nodes = nodes.map(|(name, address)| ListedNode::new(NodeId::new(name).unwrap(), "peer:1", address));
        let list = MemberList::unsigned(cloud("aws"), 0, 1, nodes.into());
        let signed = |list: MemberList| MemberLists::new(vec![list.signed_by(&genesis().fed_id(), &root("aws"))]);
        for at in [0, 2, 3] {
            let one = MemberList::unsigned(cloud("aws"), 0, 1, vec![list.nodes[at].clone()]);
            addresses.take(signed(one), &cloud("aws"));
            assert!(addresses.lacks("aws=0.1"), "{at} was not refused");
        }
        // An earlier release has stored it.
        std::fs::write(folder.path().join(LISTS_FILE), signed(list).to_file()).unwrap();
        addresses.read_file();
        assert_eq!(aws(&addresses), ["aws-1 aws.example:1", "aws-2 gcp.example:1", "aws-3 liar:1"]);
        let at = |node, host| addresses.cloud_at(node, &format!("https://{host}:1").parse().unwrap()).cloned();
        for node in ["aws-3", "gcp-1", "gcp-2", ""] {
            assert_eq!(at(node, "liar"), Some(cloud("aws")), "{node}");
        }
        assert_eq!([at("gcp-1", "gcp.example"), at("", "gcp.example")], [Some(cloud("gcp")), Some(cloud("gcp"))]);
        assert_eq!([at("gcp-2", "joining"), at("", "stranger")], [Some(cloud("gcp")), None]);
    }

    #[test]
    fn one_cloud_cannot_redirect_the_requests_for_another() {
        for has_trust in [true, false] {
            let folder = tempfile::tempdir().unwrap();
            let addresses = Addresses::new(&context(folder.path(), has_trust)).unwrap();
            addresses.take(list(1, &["-aws-1", "aws-2"], "gcp"), &cloud("gcp"));
            assert_eq!(aws(&addresses), ["aws-1 aws.example:1"]);
            addresses.take(list(1, &["-aws-1", "aws-2", "gcp-1", "gcp-2"], "aws"), &cloud("aws"));
            assert_eq!(aws(&addresses), ["aws-1 aws.example:1"]);
            addresses.take(list(1, &["-aws-1", "aws-2", "-gcp-1"], "aws"), &cloud("aws"));
            assert_eq!(addresses.clouds()[2].nodes.len(), 1);
            assert_eq!(aws(&addresses), ["aws-2 new:2"]);
            assert_eq!(folder.path().join(LISTS_FILE).exists(), has_trust);
        }
    }
}
