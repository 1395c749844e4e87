//! Finds an alert's section in the operations guide, docs/alerts.md. A test compares this list with that page and with the node's source.

/// The headings of the sections. Capitals stand for any text.
pub const GUIDE: &[&str] = &[
    "access.HEIGHT.changed",
    "audit.snapshot-late",
    "CLOUD.convicted",
    "CLOUD.down",
    "CLOUD.replaced",
    "DEVICE.disk-low",
    "DEVICE.no-engine",
    "DEVICE.silent",
    "dns.name-server",
    "ENDPOINT.fails",
    "events.quarantined",
    "invoices.held",
    "meter.NAME.malformed",
    "QUEUE.away",
    "QUEUE.backlog",
    "QUEUE.dead-letters",
    "QUEUE.expired",
    "ROLE.held-twice",
    "ROLE.job-failed",
    "ROLE.job-missed",
    "ROLE.vacant",
    "SERVICE.certificate",
    "SERVICE.diversity",
    "SERVICE.errors",
    "SERVICE.failing",
    "SERVICE.latency",
    "SERVICE.no-place",
    "SERVICE.no-port",
    "SERVICE.no-primary",
    "SERVICE.out-of-sync",
    "SERVICE.paused",
    "SERVICE.replicas",
    "SERVICE.request-errors",
    "SERVICE.request-latency",
    "SERVICE.rollout",
    "SERVICE.spread",
    "SERVICE.uptime",
    "SERVICE.volume",
    "SERVICE.volume-lost",
    "TENANT.quota-full",
    "usage.future",
    "usage.unpriced",
    "anchor.METHOD.failing",
    "anchor.METHOD.overdue",
    "anchor.METHOD.unverified",
    "anchors.toml.invalid",
    "audit.stalled",
    "backup.overdue",
    "CLOUD.blocking",
    "cloud.catching-up",
    "CLOUD.copies-refused",
    "CLOUD.cut-off",
    "CLOUD.log-rejected",
    "CLOUD.renewal-unapproved",
    "CLOUD.rival-epochs",
    "CLOUD.stalled",
    "cluster.toml.invalid",
    "controllers.blocked",
    "dns.port-PORT.unbound",
    "dns.toml.invalid",
    "dns.ZONE.records",
    "dns.ZONE-at-SERVER.unpublished",
    "erasure.blocked",
    "events.missing-bodies",
    "events.sealed-twice",
    "evidence.too-large",
    "geo.databases.unreadable",
    "membership.stalled",
    "metering.paused",
    "NAME.KIND.not-in-force",
    "NAME.KIND.unreadable",
    "node.access-log.dropping",
    "node.alert-limit",
    "node.certificates.invalid",
    "node.disk.low",
    "node.disk.slow",
    "node.disk.stalled",
    "node.PLANE-certificate.expires",
    "node.raft-log.behind",
    "node.raft-log.checkpoint-fails",
    "node.raft-log.cleanup-fails",
    "node.rotation.unfinished",
    "node.sealing-key.missing",
    "node.signing-key.missing",
    "node.signing-key.not-replaced",
    "node.snapshot.fetch-fails",
    "node.state.convert-paused",
    "node.state.differs",
    "node.state.diverged",
    "node.state.reclaim-fails",
    "node.state.scrub-fails",
    "notifications.RECEIVER.failing",
    "notifications.RECEIVER.overflow",
    "notifications.test",
    "notifications.toml.invalid",
    "openings.json.invalid",
    "PEER.unreachable",
    "register.clocks",
    "register.stopped",
    "register.stuck",
    "register.time-ahead",
    "replacement.missing-log",
    "roots.split",
    "signing.failing",
    "signing.refused",
    "task.NAME.restarted",
    "token.NAME.exposed",
];

/// The most specific heading that matches an alert's name, such as `SERVICE.uptime` for `shop/web.uptime`.
pub fn heading(name: &str) -> Option<&'static str> {
    let matched_bytes = |heading: &'static str| {
        let is_variable = |c: char| c.is_ascii_uppercase();
        let (start, end) = (heading.split(is_variable).next()?, heading.rsplit(is_variable).next()?);
        (name.starts_with(start) && name.ends_with(end)).then_some((start.len() + end.len(), heading))
    };
    GUIDE.iter().copied().filter_map(matched_bytes).max().map(|(_, heading)| heading)
}

/// The anchor of that heading, as GitHub and GitLab derive it: `serviceuptime`.
pub fn section(name: &str) -> Option<String> {
    Some(heading(name)?.to_ascii_lowercase().replace('.', ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_section_wins() {
        for (name, expected) in [
            ("anchor/web.failing", "SERVICE.failing"),
            ("anchor.bitcoin.failing", "anchor.METHOD.failing"),
            ("signing.failing", "signing.failing"),
            ("shop/web.request-errors", "SERVICE.request-errors"),
            ("geo.databases.unreadable", "geo.databases.unreadable"),
            ("dns.shop.example-at-ns1.unpublished", "dns.ZONE-at-SERVER.unpublished"),
        ] {
            assert_eq!(heading(name), Some(expected));
        }
        assert_eq!((section("azure.down").as_deref(), heading("azure.unknown")), (Some("clouddown"), None));
    }
}
