//! Queries all nodes through the API before a command in the cluster folder acts, and brings the folder up to date.
//! Only root updates, epochs and member lists are stored, and those carry root signatures.

use super::access::{Access, answer};
use super::create::write_json;
use super::pending;
use super::renew::{former_openings, write_trust};
use crate::config::{ClusterFile, NodeSection, read_json};
use crate::keys::{ADMIN_TOKEN, load_token, write_private};
use anyhow::Result;
use futures::future::{BoxFuture, join_all};
use reqwest::{Client, StatusCode};
use std::collections::BTreeSet;
use std::path::Path;
use tercet_api::members::{LISTS_FILE, MemberLists};
use tercet_api::status::Status;
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::Opening;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::MemberList;

pub(super) enum Report {
    Silent,
    /// The node's certificate is from an authority that this folder lacks.
    OtherAuthority,
    /// The node does not accept this folder's token.
    OtherToken,
    /// The node runs but gives no status: it is starting, its certificate has expired, or the folder has no token.
    Answering,
    Running {
        status: Box<Status>,
        openings: Vec<Opening>,
        lists: MemberLists,
    },
}

impl Report {
    pub(super) fn is_running(&self) -> bool {
        matches!(self, Self::Running { .. })
    }

    fn openings(&self) -> &[Opening] {
        if let Self::Running { openings, .. } = self { openings } else { &[] }
    }

    fn lists(&self) -> Option<&MemberLists> {
        if let Self::Running { lists, .. } = self { Some(lists) } else { None }
    }
}

pub(super) const OUTDATED: &str = "the nodes have another authority than this folder's ca/client.pem, or refuse its admin.token, so \
                                   it is probably an old copy. Use the current cluster folder";

#[derive(Default)]
pub(super) struct Reports(Vec<(CloudId, NodeId, Report)>);

impl Reports {
    /// Queries all nodes, and stores the epochs and member lists that the folder lacks. Newly discovered nodes are
    /// queried too.
    pub fn refresh(config: &Path) -> BoxFuture<'_, Result<Self>> {
        Box::pin(Self::refresh_doubting(config, None))
    }

    /// Like `refresh`, when a cloud's root key may have leaked: what it signed is stored only if both other clouds report it.
    pub async fn refresh_doubting(config: &Path, doubted: Option<&CloudId>) -> Result<Self> {
        let file = ClusterFile::read_current(config)?;
        let reports = Self::ask(&file).await?;
        reports.store(&file, doubted)?;
        let current = ClusterFile::read_current(config)?;
        let is_asked = |node: &NodeSection| file.find(node.id.get_ref()).is_ok();
        if current.clouds.iter().flat_map(|cloud| &cloud.nodes).all(is_asked) {
            return Ok(reports);
        }
        let reports = Self::ask(&current).await?;
        reports.store(&current, doubted).map(|()| reports)
    }

    pub fn of<'a>(&'a self, cloud: &'a CloudId) -> impl Iterator<Item = (&'a NodeId, &'a Report)> {
        self.0.iter().filter(move |(of, ..)| of == cloud).map(|(_, node, report)| (node, report))
    }

    /// Whether a node of `by` has a connection from `cloud`; `None` if no leader of `by` answers.
    pub fn sees(&self, by: &CloudId, cloud: &CloudId) -> Option<bool> {
        let leaders = self.of(by).filter_map(|(_, report)| match report {
            Report::Running { status, .. } if status.role == "leader" => Some(status),
            _ => None,
        });
        leaders.map(|status| status.clouds.iter().any(|it| it.cloud == *cloud && it.connected)).max()
    }

    /// Whether a node of `by` reports that `cloud` is convicted.
    pub fn convicts(&self, by: &CloudId, cloud: &CloudId) -> bool {
        let convicts = |status: &Status| status.clouds.iter().any(|it| it.cloud == *cloud && it.flagged);
        self.of(by).any(|(_, report)| matches!(report, Report::Running { status, .. } if convicts(status)))
    }

    /// Whether a node of `by` knows the epoch of `cloud` that has this number.
    pub fn knows_epoch(&self, by: &CloudId, cloud: &CloudId, number: u32) -> bool {
        self.of(by).flat_map(|(_, report)| report.openings()).any(|it| it.cloud == *cloud && it.number == number)
    }

    /// Whether two clouds refuse this folder, or some node does and none accepts it.
    pub fn is_folder_outdated(&self) -> bool {
        let refuses = |it: &Report| matches!(it, Report::OtherAuthority | Report::OtherToken);
        self.two_clouds(refuses) || (self.any(refuses) && !self.any(Report::is_running))
    }

    /// Whether certificates from this folder would cut a node off from the others.
    pub fn has_old_authorities(&self) -> bool {
        self.two_clouds(|it| matches!(it, Report::OtherAuthority))
            || (self.is_folder_outdated() && !self.any(|it| matches!(it, Report::OtherToken | Report::Answering)))
    }

    /// Whether two clouds give such a report and have no node that accepts this folder. A lying cloud cannot outvote them.
    fn two_clouds(&self, is: fn(&Report) -> bool) -> bool {
        let accepts = |cloud| self.of(cloud).any(|(_, report)| report.is_running());
        let clouds = self.0.iter().filter(|(cloud, _, report)| is(report) && !accepts(cloud)).map(|(cloud, ..)| cloud);
        BTreeSet::from_iter(clouds).len() > 1
    }

    fn any(&self, is: fn(&Report) -> bool) -> bool {
        self.0.iter().any(|(.., report)| is(report))
    }

    /// Queries all nodes without changing the folder.
    pub async fn ask(file: &ClusterFile) -> Result<Self> {
        // A folder without the token can still renew a cloud.
        let (access, token) = (Access::open(file)?, load_token(&file.root().join(ADMIN_TOKEN)).ok());
        let nodes = file.clouds.iter().flat_map(|cloud| cloud.nodes.iter().map(move |node| (&cloud.name, node)));
        let asked = nodes.map(async |(cloud, node)| {
            (
                cloud.clone(),
                node.id.get_ref().clone(),
                report(&access.client, node, token.as_ref().map(|token| access.bearer(token, cloud))).await,
            )
        });
        Ok(Self(join_all(asked).await))
    }

    /// The member lists that the nodes of a cloud hold.
    pub fn lists_of<'a>(&'a self, cloud: &'a CloudId) -> impl Iterator<Item = &'a MemberList> {
        self.of(cloud).filter_map(|(_, report)| report.lists()).flat_map(|lists| &lists.lists)
    }

    /// Whether both clouds other than `cloud` have a node whose report satisfies `has`.
    fn both_others(&self, cloud: &CloudId, has: impl Fn(&Report) -> bool) -> bool {
        let others = self.0.iter().filter(|(by, _, report)| by != cloud && has(report));
        BTreeSet::from_iter(others.map(|(by, ..)| by)).len() > 1
    }

    fn store(&self, file: &ClusterFile, doubted: Option<&CloudId>) -> Result<()> {
        let (root, path) = (file.root(), file.root().join(&file.federation.openings));
        let (mut roots, mut lists, reports) = (file.roots()?, file.member_lists()?, || self.0.iter().map(|it| &it.2));
        // A client may have stored a root update in trust.json alone.
        let bundled = former_openings(root).unwrap_or_default();
        let updates = reports().filter_map(Report::lists).flat_map(|it| it.root_updates.clone());
        let updates = updates.chain(bundled.iter().filter_map(Opening::root_update)).collect();
        let is_believed = |list: &&MemberList| {
            let has = |it: &Report| it.lists().is_some_and(|held| held.lists.contains(list));
            doubted != Some(&list.cloud) || self.both_others(&list.cloud, has)
        };
        let offered = reports().filter_map(Report::lists).flat_map(|it| &it.lists).filter(is_believed).cloned();
        let (known_updates, has_new_lists) = (roots.updates().len(), lists.adopt(&mut roots, updates, offered));
        let mut known = read_json::<Vec<Opening>>(&path, "the epochs")?;
        let before = known.clone();
        if !roots.updates().is_empty() {
            known.retain(|it| it.check_under(&roots).is_ok());
        }
        for started in reports().flat_map(Report::openings).filter(|it| it.is_epoch() && it.check_under(&roots).is_ok())
        {
            let is_believed =
                known.contains(started) || self.both_others(&started.cloud, |it| it.openings().contains(started));
            if doubted == Some(&started.cloud) && !is_believed {
                continue;
            }
            // Another copy of the folder may have used the number of a renewal that is pending here. A root update may keep both.
            let is_rival = |it: &Opening| {
                (&it.cloud, it.number) == (&started.cloud, started.number) && it != started && !roots.is_retired(it)
            };
            if pending::started(root, started)? {
                known.retain(|it| !is_rival(it));
            }
            if !known.iter().any(|it| it == started || is_rival(it)) {
                known.push(started.clone());
            }
        }
        if has_new_lists {
            write_private(&root.join(LISTS_FILE), &lists.to_file())?;
        }
        if known != before || roots.updates().len() > known_updates {
            write_trust(file, &roots, &known, Vec::new())?;
            write_json(&path, &known)?;
        }
        Ok(())
    }
}

async fn report(client: &Client, node: &NodeSection, token: Option<String>) -> Report {
    let (base, has_token) = (format!("https://{}/v1", node.client_addr.get_ref()), token.is_some());
    let token = &token.unwrap_or_default();
    let is = |error: &reqwest::Error, cause: &str| format!("{error:?}").contains(cause);
    let status = match client.get(format!("{base}/status")).bearer_auth(token).send().await {
        Ok(answer) if has_token && answer.status() == StatusCode::UNAUTHORIZED => return Report::OtherToken,
        Ok(answer) => answer.json::<Status>().await,
        Err(error) if is(&error, "UnknownIssuer") || is(&error, "BadSignature") => return Report::OtherAuthority,
        Err(error) if is(&error, "InvalidCertificate") => return Report::Answering,
        Err(_) => return Report::Silent,
    };
    let Ok(status) = status else { return Report::Answering };
    // Another node answered: a replacement may reuse the address of the node that it replaced.
    if status.node != *node.id.get_ref() {
        return Report::Silent;
    }
    let get = |route| client.get(format!("{base}/{route}")).bearer_auth(token);
    let (trust, lists) = tokio::join!(answer::<TrustBundle>(get("trust")), answer(get("members/lists")));
    Report::Running {
        status: status.into(),
        openings: trust.map(|it| it.openings).unwrap_or_default(),
        lists: lists.unwrap_or_default(),
    }
}

#[cfg(test)]
#[test]
fn two_clouds_that_refuse_the_authority_outweigh_the_third() {
    let reports = |all: [Report; 3]| {
        let named = ["aws", "azure", "gcp"].into_iter().zip(all);
        Reports(
            named.map(|(name, it)| (name.parse().unwrap(), NodeId::new(format!("{name}-1")).unwrap(), it)).collect(),
        )
    };
    assert!(reports([Report::Answering, Report::OtherAuthority, Report::OtherAuthority]).has_old_authorities());
    assert!(!reports([Report::Answering, Report::Answering, Report::OtherAuthority]).has_old_authorities());
}
