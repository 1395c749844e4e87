//! Queries all nodes through the API before a command in the cluster folder acts, and brings the folder up to date.
//! Only root updates, epochs and member lists are stored, and those carry root signatures.

use super::access::{Access, NoResponse, answer, send};
use super::create::write_json;
use super::pending;
use super::renew::{former_openings, write_trust};
use anyhow::Result;
use futures::future::{BoxFuture, join_all};
use reqwest::{Client, StatusCode};
use std::path::Path;
use tercet_api::alerts::Alerts;
use tercet_api::authorities::ClientAuthorities;
use tercet_api::members::{LISTS_FILE, MemberLists};
use tercet_api::status::Status;
use tercet_api::unverified::{Unverified, is_quorum};
use tercet_api::verdict::catching_up;
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::Opening;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::MemberList;
use tercet_core::roots::{RootUpdate, Roots};
use tercetd_host::config::{ClusterFile, NodeSection, read_json};
use tercetd_host::keys::{ADMIN_TOKEN, load_token, write_private};
use tercetd_host::members::listed_nodes;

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
        is_catching_up: bool,
    },
}

impl Report {
    pub(super) fn is_running(&self) -> bool {
        matches!(self, Self::Running { .. })
    }

    fn openings(&self) -> &[Opening] {
        if let Self::Running { openings, .. } = self { openings } else { &[] }
    }

    fn lists(&self) -> &[MemberList] {
        if let Self::Running { lists, .. } = self { &lists.lists } else { &[] }
    }

    fn client_authorities(&self) -> &[ClientAuthorities] {
        if let Self::Running { lists, .. } = self { lists.client_authorities.as_slice() } else { &[] }
    }

    fn root_updates(&self) -> &[RootUpdate] {
        if let Self::Running { lists, .. } = self { &lists.root_updates } else { &[] }
    }
}

pub(super) const OUTDATED: &str = "the nodes have another authority than this folder's ca/client.pem, or refuse its admin.token, so \
                                   it is probably an old copy. Use the current cluster folder";

#[derive(Default)]
pub(super) struct Reports(Vec<(NodeId, Unverified<Report>)>);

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

    /// What the nodes of a cloud say. Use it for a decision about those nodes, or together with a second cloud.
    pub fn of<'a>(&'a self, cloud: &'a CloudId) -> impl Iterator<Item = (&'a NodeId, &'a Report)> {
        self.0.iter().filter(move |(_, report)| report.cloud() == cloud).map(|(node, report)| {
            (
                node,
                report.as_ref().believe(
                    "alone it causes only a warning, or a refusal that concerns that cloud or yields to --force",
                ),
            )
        })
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
        let convicts = |status: &Status| status.clouds.iter().any(|it| it.cloud == *cloud && it.convicted);
        self.of(by).any(|(_, report)| matches!(report, Report::Running { status, .. } if convicts(status)))
    }

    /// Whether a node of `by` knows the epoch of `cloud` that has this number.
    pub fn knows_epoch(&self, by: &CloudId, cloud: &CloudId, number: u32) -> bool {
        self.of(by).flat_map(|(_, report)| report.openings()).any(|it| it.cloud == *cloud && it.number == number)
    }

    /// Whether two clouds refuse this folder.
    pub fn is_folder_outdated(&self) -> bool {
        self.two_clouds(|it| matches!(it, Report::OtherAuthority | Report::OtherToken))
    }

    /// Whether certificates from this folder would cut a node off from the others.
    pub fn has_old_authorities(&self) -> bool {
        self.two_clouds(|it| matches!(it, Report::OtherAuthority))
    }

    /// Whether two clouds give such a report and have no node that accepts this folder. A lying cloud cannot outvote them.
    fn two_clouds(&self, is: fn(&Report) -> bool) -> bool {
        let gives = |cloud, is: fn(&Report) -> bool| self.of(cloud).any(|(_, report)| is(report));
        let clouds = self.0.iter().map(|(_, report)| report.cloud());
        is_quorum(None, clouds.filter(|cloud| gives(cloud, is) && !gives(cloud, Report::is_running)))
    }

    /// Queries all nodes without changing the folder.
    pub async fn ask(file: &ClusterFile) -> Result<Self> {
        // A folder without the token can still renew a cloud.
        let (access, token) = (Access::open(file)?, load_token(&file.root().join(ADMIN_TOKEN)).ok());
        let nodes = file.clouds.iter().flat_map(|cloud| cloud.nodes.iter().map(move |node| (&cloud.name, node)));
        let asked = nodes.map(async |(cloud, node)| {
            let bearer = token.as_ref().map(|token| access.bearer(token, cloud));
            (node.id.get_ref().clone(), report(&access.client, cloud, node, bearer).await)
        });
        Ok(Self(join_all(asked).await))
    }

    /// The member lists that the nodes hold and that a root key has signed, each with the cloud that reports it.
    pub fn lists(&self, roots: &Roots) -> Vec<(&CloudId, &MemberList)> {
        self.signed(Report::lists, |list| list.check_under(roots).is_ok())
    }

    /// The signer sets that the nodes know and that a root key has signed.
    pub fn signer_sets(&self, roots: &Roots) -> Vec<Opening> {
        let sets = self.signed(Report::openings, |it| !it.is_epoch() && it.check_under(roots).is_ok());
        sets.into_iter().map(|(_, set)| set.clone()).collect()
    }

    fn signed<T>(&self, part: fn(&Report) -> &[T], is_signed: impl Fn(&T) -> bool) -> Vec<(&CloudId, &T)> {
        let mut all = Vec::new();
        for (_, report) in &self.0 {
            let signed = report.as_ref().verify_with(|it| Ok::<_, ()>(part(it).iter().filter(|it| is_signed(it))));
            all.extend(signed.into_iter().flatten().map(|it| (report.cloud(), it)));
        }
        all
    }

    fn store(&self, file: &ClusterFile, doubted: Option<&CloudId>) -> Result<()> {
        let (root, path) = (file.root(), file.root().join(&file.federation.openings));
        let (mut roots, mut lists) = (file.roots()?, file.member_lists()?);
        let known_updates = roots.updates().len();
        for (_, report) in &self.0 {
            let _ = report.as_ref().verify_with(|it| roots.follow(it.root_updates().to_vec()).then_some(()).ok_or(()));
        }
        // A client may have stored a root update in trust.json alone.
        roots.follow(former_openings(root).unwrap_or_default().iter().filter_map(Opening::root_update));
        let reported = self.lists(&roots);
        let is_believed = |list: &&MemberList| {
            doubted != Some(&list.cloud) || is_quorum(None, others_with(&reported, &list.cloud, list))
        };
        let offered = reported.iter().map(|(_, list)| *list).filter(is_believed).cloned().collect();
        let configured = listed_nodes(&file.as_written()?.entries());
        let mut has_new_lists = lists.adopt_checked(&mut roots, Vec::new(), offered, &configured);
        for (_, signed) in self.signed(Report::client_authorities, |it| it.is_signed(&roots)) {
            has_new_lists |= lists.adopt_authorities(Some(signed.clone()), |_| true);
        }
        let mut known = read_json::<Vec<Opening>>(&path, "the epochs")?;
        let before = known.clone();
        if !roots.updates().is_empty() {
            known.retain(|it| it.check_under(&roots).is_ok());
        }
        let reported = self.signed(Report::openings, |it| it.is_epoch() && it.check_under(&roots).is_ok());
        for &(_, started) in &reported {
            // A cloud's word on its own epoch is not enough: with a leaked root key, it could use up the numbers.
            let mut others = others_with(&reported, &started.cloud, started);
            let is_confirmed =
                if doubted == Some(&started.cloud) { is_quorum(None, others) } else { others.next().is_some() };
            if !is_confirmed && !known.contains(started) {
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

/// The clouds other than `cloud` that have reported an item.
fn others_with<'a, T: PartialEq>(
    reported: &'a [(&'a CloudId, &'a T)],
    cloud: &'a CloudId,
    item: &'a T,
) -> impl Iterator<Item = &'a CloudId> {
    reported.iter().filter(move |(by, it)| *by != cloud && *it == item).map(|(by, _)| *by)
}

async fn report(client: &Client, cloud: &CloudId, node: &NodeSection, token: Option<String>) -> Unverified<Report> {
    let (base, has_token) = (format!("https://{}/v1", node.client_addr.get_ref()), token.is_some());
    let token = &token.unwrap_or_default();
    let get = |route| client.get(format!("{base}/{route}")).bearer_auth(token);
    let (status, trust, lists, alerts) = tokio::join!(
        send(cloud, get("status")),
        answer::<TrustBundle>(cloud, get("trust")),
        answer::<MemberLists>(cloud, get("members/lists")),
        answer::<Alerts>(cloud, get("alerts"))
    );
    let is = |error: &NoResponse, cause: &str| format!("{error:?}").contains(cause);
    status.zip(trust).zip(lists).zip(alerts).map(|(((status, trust), lists), alerts)| match status {
        Ok(answer) if has_token && answer.status == StatusCode::UNAUTHORIZED => Report::OtherToken,
        Ok(answer) => match answer.json::<Status>() {
            // Another node answered: a replacement may reuse the address of the node that it replaced.
            Ok(status) if status.node != *node.id.get_ref() => Report::Silent,
            Ok(status) => Report::Running {
                status: status.into(),
                openings: trust.map(|it| it.openings).unwrap_or_default(),
                lists: lists.unwrap_or_default(),
                is_catching_up: alerts.is_some_and(|it| catching_up(&it.alerts).is_some()),
            },
            Err(_) => Report::Answering,
        },
        Err(error) if is(&error, "UnknownIssuer") || is(&error, "BadSignature") => Report::OtherAuthority,
        Err(error) if is(&error, "InvalidCertificate") => Report::Answering,
        Err(_) => Report::Silent,
    })
}

#[cfg(test)]
#[test]
fn only_two_clouds_can_call_the_folder_outdated() {
    let reports = |all: [Report; 3]| {
        let named = |(name, it): (&str, _)| {
            (NodeId::new(format!("{name}-1")).unwrap(), Unverified::new(&name.parse().unwrap(), it))
        };
        Reports(["aws", "azure", "gcp"].into_iter().zip(all).map(named).collect())
    };
    assert!(reports([Report::Answering, Report::OtherAuthority, Report::OtherAuthority]).has_old_authorities());
    assert!(!reports([Report::Answering, Report::Answering, Report::OtherAuthority]).has_old_authorities());
    assert!(!reports([Report::Silent, Report::Silent, Report::OtherAuthority]).is_folder_outdated());
}
