//! The nodes that a client asks. It begins with the context's, and follows the clouds' member lists: each answer names the lists that its node
//! holds, and the client fetches newer ones. They are kept in `members.json` beside the context, so the next program starts from them.
//!
//! With a trust bundle, a list needs its cloud's root signature. Without one, only a cloud's own nodes are believed, and nothing is stored.

use crate::client::{Client, Cloud, Node, Patience, Route};
use crate::context::{CloudAddress, Context, NodeAddress};
use crate::error::Error;
use crate::files::{Readers, replace};
use crate::http::Call;
use crate::lock;
use reqwest::Url;
use std::path::PathBuf;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;
use tercet_api::members::{LISTS_FILE, MemberLists, parse_versions};
use tercet_core::genesis::{CLOUDS, Genesis};
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::{ListedNode, MemberList, owner_of_name};

/// How long a node may take to send its lists. The call that prompted the request waits meanwhile.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of membership changes that one client follows. Each keeps about a kilobyte until the client is
/// dropped.
const MAX_CHANGES: usize = 10_000;

#[derive(Debug)]
pub(crate) struct Addresses {
    context: Option<Context>,
    genesis: OnceLock<Option<Genesis>>,
    lists: Mutex<MemberLists>,
    first: Generation,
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
        Self { context: None, genesis: OnceLock::new(), lists: Mutex::default(), first }
    }

    /// The clouds' weights and root keys, if the context has a trust bundle.
    pub fn genesis(&self) -> Option<&Genesis> {
        self.genesis.get_or_init(|| Some(self.context.as_ref()?.trust_bundle().ok()?.genesis)).as_ref()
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

    /// Adopts the lists that any program has stored beside the context. Returns whether one was newer.
    pub fn read_file(&self) -> bool {
        let stored = self.file().and_then(|path| crate::context::read_bounded(&path).ok());
        let stored = stored.and_then(|bytes| serde_json::from_slice::<MemberLists>(&bytes).ok());
        stored.is_some_and(|stored| self.adopt(stored.lists, None))
    }

    /// Adopts the lists that a node of `sender` sent, and stores them if the context's directory is writable.
    fn take(&self, offered: Vec<MemberList>, sender: &CloudId) {
        self.read_file();
        let is_verified = self.context.as_ref().is_some_and(|context| context.trust.is_some());
        if self.adopt(offered, Some(sender))
            && let Some(path) = self.file().filter(|_| is_verified)
            && let Err(error) = replace(&path, &lock(&self.lists).to_file(), Readers::Anybody)
        {
            tracing::debug!("cannot store the member lists in {}: {error}", path.display());
        }
    }

    fn adopt(&self, mut offered: Vec<MemberList>, sender: Option<&CloudId>) -> bool {
        let mut lists = lock(&self.lists);
        offered.truncate(CLOUDS);
        offered.retain(|list| lists.lacks(list));
        let Some(context) = self.context.as_ref().filter(|_| !offered.is_empty()) else { return false };
        let genesis = context.trust_bundle().ok().map(|trust| trust.genesis);
        offered.retain(|list| match &genesis {
            Some(genesis) => list.check(genesis).is_ok(),
            None => sender == Some(&list.cloud) && list.check_form().is_ok(),
        });
        if offered.is_empty() || self.generations().count() > MAX_CHANGES {
            return false;
        }
        for list in offered {
            lists.insert(list);
        }
        let next = |(address, before): (&CloudAddress, &Cloud)| {
            let address =
                lists.of(&address.name).map_or_else(|| address.clone(), |list| listed(context, address, list));
            before.with_nodes(&address)
        };
        let clouds = context.clouds.iter().zip(self.clouds()).map(next).collect();
        // This cannot fail, because the lock on `lists` keeps other writers out.
        self.latest().next.set(Box::new(Generation { clouds, next: OnceLock::new() })).is_ok()
    }

    fn lacks(&self, versions: &str) -> bool {
        let lists = lock(&self.lists);
        let held = |cloud: &str| lists.lists.iter().find(|list| list.cloud.as_str() == cloud).map(MemberList::version);
        parse_versions(versions).any(|(cloud, version)| held(cloud) < Some(version))
    }

    fn file(&self) -> Option<PathBuf> {
        self.context.as_ref().map(|context| context.folder().join(LISTS_FILE))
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
    /// Fetches a node's member lists if its last answer announced newer ones.
    pub(crate) async fn follow_members(&self, cloud: &Cloud, node: &Node) {
        let addresses = &self.addresses;
        if !self.transport().take_member_versions(&node.url).is_some_and(|versions| addresses.lacks(&versions)) {
            return;
        }
        let call = Call::get(&["v1", "members", "lists"]);
        let answer = self.transport().attempt(node.id.as_str(), &node.url, &call, FETCH_TIMEOUT).await;
        if let Some(fetched) = answer.ok().and_then(|answer| answer.json::<MemberLists>().ok()) {
            addresses.take(fetched.lists, &cloud.name);
        }
    }

    /// Asks any node whether the member lists have changed, for a caller that does not go through [`Client::send`].
    pub(crate) async fn ask_for_members(&self) {
        // The body is ignored: the answer's header announces the versions of the member lists.
        let _ = self.send_for(&Route::Any, &Call::get(&["livez"]), Patience::once(FETCH_TIMEOUT)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use tercet_core::certificate::TrustBundle;
    use tercet_core::genesis::{Genesis, Voter};
    use tercet_core::signature::SigningKey;

    fn cloud(name: &str) -> CloudId {
        CloudId::new(name).unwrap()
    }

    fn root(cloud: &str) -> SigningKey {
        SigningKey::from_seed(&tercet_core::wire::sha256(cloud.as_bytes()).0)
    }

    fn genesis() -> Genesis {
        let voter = |name| Voter { cloud: cloud(name), weight: 1, root_key: root(name).public() };
        Genesis { voters: ["aws", "azure", "gcp"].map(voter).into(), quorum: 2, nonce: [0; 32] }
    }

    fn context(folder: &Path, has_trust: bool) -> Context {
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
    fn list(serial: u32, nodes: &[&str], signer: &str) -> Vec<MemberList> {
        let node = |name: &&str| {
            let mut node = ListedNode::new(NodeId::new(name.trim_start_matches('-')).unwrap(), "new:1", "new:2");
            node.removed = name.starts_with('-');
            node
        };
        let list = MemberList::unsigned(cloud("aws"), 0, serial, nodes.iter().map(node).collect());
        vec![list.signed_by(&genesis().fed_id(), &root(signer))]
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
        addresses.take(vec![list.signed_by(&genesis().fed_id(), &root("aws"))], &cloud("aws"));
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
            assert_eq!(aws(&addresses), ["aws-2 new:2"]);
            assert_eq!(folder.path().join(LISTS_FILE).exists(), has_trust);
        }
    }
}
