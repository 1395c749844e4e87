//! The member list of a renewed cloud. Each epoch has a new Raft group, so its list numbers the nodes again. It keeps the removed names.

use super::create::write_json;
use anyhow::Result;
use tercet_api::members::LISTS_FILE;
use tercet_core::epochs::RenewalApproval;
use tercet_core::members::{ListedNode, MemberList};
use tercet_core::roots::Roots;
use tercet_core::signature::SigningKey;
use tercetd_host::config::{CloudSection, ClusterFile, JOIN_FILE, Joined, NodeSection};
use tercetd_host::keys::write_private;

/// Signs the member list of a new epoch, if the cloud has a list. It writes nothing, because the key may fail to sign.
pub(super) fn sign(
    file: &ClusterFile,
    cloud: &CloudSection,
    epoch: u32,
    roots: &Roots,
    root_key: &SigningKey,
) -> Result<Option<MemberList>> {
    let mut lists = file.member_lists()?;
    lists.adopt(&mut roots.clone(), Vec::new(), []);
    let Some(before) = lists.of(&cloud.name) else { return Ok(None) };

    let listed =
        |it: &NodeSection| ListedNode::new(it.id.get_ref().clone(), it.peer_addr.get_ref(), it.client_addr.get_ref());
    let nodes = cloud.nodes.iter().map(listed).chain(before.nodes.iter().filter(|it| it.removed).cloned());
    let list = MemberList::unsigned(cloud.name.clone(), epoch, 0, nodes.collect());
    Ok(Some(root_key.checked(|key| list.signed_by(roots.fed_id(), key))?))
}

/// Writes the member lists for the nodes of a new epoch, and its approval if that is signed. The nodes' directories
/// must exist.
pub(super) fn write(
    file: &ClusterFile,
    cloud: &CloudSection,
    members: Option<MemberList>,
    roots: &Roots,
    approval: &RenewalApproval,
) -> Result<()> {
    let mut lists = file.member_lists()?;
    if let Some(list) = members {
        lists.insert(list);
    }
    let is_approved = lists.adopt_renewal(roots, approval.clone());
    if lists.header().is_none() && !is_approved {
        return Ok(());
    }
    for node in &cloud.nodes {
        let dir = file.data_dir(node);
        write_private(&dir.join(LISTS_FILE), &lists.to_file())?;
        // An empty span means that the node joined later, and cluster.toml does not name it.
        if node.id.span().is_empty() {
            let (peer_addr, client_addr) = (node.peer_addr.get_ref().clone(), node.client_addr.get_ref().clone());
            write_json(
                &dir.join(JOIN_FILE),
                &Joined { cloud: cloud.name.clone(), peer_addr, client_addr, listen: node.listen },
            )?;
        }
    }
    Ok(())
}

/// Saves the root updates and lists in use beside cluster.toml, because the only copy may be in a directory that the renewal overwrites.
pub(super) fn keep_current(file: &ClusterFile, roots: &Roots) -> Result<()> {
    let mut lists = file.member_lists()?;
    lists.adopt(&mut roots.clone(), Vec::new(), []);
    if lists.header().is_some() {
        write_private(&file.root().join(LISTS_FILE), &lists.to_file())?;
    }
    Ok(())
}
