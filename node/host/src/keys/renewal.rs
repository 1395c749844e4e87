//! Reloads certificates and cluster tokens from the node's directory while it runs, and warns before they expire.

use super::{AdminTokens, CertificateEnd, Certificates, Credentials};
use crate::env::WallClock;
use crate::local_alerts::LocalAlerts;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::ids::Hash;
use tercet_core::time::WallMillis;
use time::OffsetDateTime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio::time::Instant;

/// How often the files are read again. SIGHUP does it at once.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// How many days before a certificate expires the warnings begin, and how often they are repeated.
pub const WARN_DAYS: i64 = 30;
const WARN_EVERY: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a rotation may stay unfinished before that raises an alert.
const MAX_OVERLAP: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Keeps reloading a node's certificates until the future is dropped. `root` is the folder of `cluster.toml`, and
/// `data` is the node's data folder.
pub async fn follow(root: PathBuf, data: PathBuf, certificates: Certificates, wall: Arc<dyn WallClock>) {
    let credentials = Credentials::new(root, data, certificates, AdminTokens::new(Hash([0; 32])));
    follow_with_alerts(Arc::new(credentials), wall, Arc::default(), Arc::default()).await;
}

/// Like `follow`, and raises a local alert while the files are unusable. `alerts` is set once the node has started.
/// `looked` is notified of each reload, so that other files can be reloaded without a timer of their own.
#[doc(hidden)]
pub async fn follow_with_alerts(
    credentials: Arc<Credentials>,
    wall: Arc<dyn WallClock>,
    alerts: Arc<OnceLock<LocalAlerts>>,
    looked: Arc<Notify>,
) {
    let certificates = &credentials.certificates;
    let mut hangup = signal(SignalKind::hangup()).expect("the runtime has its signals enabled");
    let (mut warned, mut refused) = (None::<Instant>, None::<String>);
    loop {
        if warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            for warning in certificates.ends().into_iter().filter_map(|end| warning(end, wall.now())) {
                warned = Some(Instant::now());
                crate::warn!("{warning}");
            }
        }
        let asked = tokio::select! {
            _ = hangup.recv() => true,
            () = tokio::time::sleep(LOOK_EVERY) => false,
        };
        looked.notify_one();
        let read = tokio::task::spawn_blocking({
            let credentials = credentials.clone();
            move || credentials.reload()
        });
        match read.await.expect("reading files does not panic") {
            Ok(is_news) => {
                refused = None;
                if is_news {
                    warned = None;
                    crate::info!("new certificates are in use: {}", described(&certificates.ends()));
                } else if asked {
                    crate::info!("the certificates are unchanged: {}", described(&certificates.ends()));
                }
            }
            // A certificate and its key are replaced one after the other, so the next reload may succeed.
            Err(error) if asked || refused.as_ref() != Some(&error.to_string()) => {
                crate::warn!("keeping the current certificates, because the files on disk cannot be used: {error}");
                refused = Some(error.to_string());
            }
            Err(_) => {}
        }
        if let Some(alerts) = alerts.get() {
            let message = refused.as_ref().map(|why| {
                format!("the certificate or token files cannot be loaded, so this node keeps its old certificates and would not restart: {why}")
            });
            alerts.set("node.certificates", "invalid", Severity::High, message);
            let message = credentials.overlap().then_some(
                "this node has accepted two TLS authorities or cluster tokens for a week; finish the rotation (see `tercetd rotate tls` and `tercetd rotate token`)",
            );
            alerts.after(MAX_OVERLAP).set("node.rotation", "unfinished", Severity::Low, message);
        }
    }
}

fn described(ends: &[CertificateEnd]) -> String {
    let ends = ends.iter().map(|end| format!("{} until {}", end.plane.as_str(), date(end.ends)));
    ends.collect::<Vec<_>>().join(", ")
}

/// Returns the warning for a certificate that expires soon or has expired.
#[doc(hidden)]
pub fn warning(end: CertificateEnd, now: WallMillis) -> Option<String> {
    const RENEW: &str =
        "run `tercetd certificates renew` where the cluster was created; nodes load new certificates without a restart";
    let (days, date, plane) = (end.days_left(now), date(end.ends), end.plane.as_str());
    match days {
        WARN_DAYS.. => None,
        0.. => Some(format!("this node's {plane} certificate expires in {days} days, on {date}: {RENEW}")),
        _ => Some(format!("this node's {plane} certificate expired on {date}, so others refuse it: {RENEW}")),
    }
}

/// Formats a time as a date in UTC.
fn date(time: WallMillis) -> String {
    let seconds = i64::try_from(time.0 / 1000).unwrap_or(i64::MAX);
    OffsetDateTime::from_unix_timestamp(seconds)
        .map_or_else(|_| "an unknown date".to_owned(), |time| time.date().to_string())
}

#[cfg(test)]
mod tests {
    use super::super::Plane;
    use super::*;

    #[test]
    fn certificates_are_mentioned_before_they_end() {
        let day = 24 * 60 * 60 * 1000;
        let end = CertificateEnd { plane: Plane::Client, ends: WallMillis(100 * day) };
        assert_eq!(warning(end, WallMillis(70 * day)), None);
        let soon = warning(end, WallMillis(88 * day)).unwrap();
        assert!(soon.contains("expires in 12 days, on 1970-04-11"), "{soon}");
        let late = warning(end, WallMillis(101 * day)).unwrap();
        assert!(late.contains("expired on 1970-04-11") && late.contains("certificates renew"), "{late}");
    }
}
