//! The latest lines of a service's logs. They are fetched from the devices for each request, and never polled.

use crate::prelude::*;
use futures::future::join_all;
use std::time::Duration;
use tercet_api::logs::{DEFAULT_LINES, LogDevices, LogPage, LogQuery, LogStream};
use tercet_core::services::DeviceId;

/// A device answers within about a second. A dead one must not hold up the others for long.
const DEVICE_TIMEOUT: Duration = Duration::from_secs(4);

pub async fn section(view: &View, id: &str) -> Result<Html, Failure> {
    let call = super::service::call(id, &["logs", "devices"])?;
    let known = view.agreed(&format!("the devices of {id}"), call, LogDevices::clone).await?;
    let (chosen, all) = (view.param("device"), [&known.current[..], &known.former].concat());
    let one = all.iter().find(|device| Some(device.as_str()) == chosen);
    let (devices, mut reading) = (one.map_or(&known.current[..], std::slice::from_ref), Vec::new());
    for device in devices {
        reading.push(read(view, id, device));
    }
    let (mut lines, mut problems) = (Vec::new(), Vec::new());
    for (device, page) in devices.iter().zip(join_all(reading).await) {
        match page {
            Ok(page) => {
                let page = view.observe(page);
                problems.extend(page.error.map(|why| format!("{device}: {why}")));
                lines.extend(page.lines.into_iter().map(|line| (device, line)));
            }
            Err(error) if error.code() == Some("forbidden") => {
                return Ok(card("Logs", none("Reading logs needs the operator right on this tenant.")));
            }
            Err(error) => problems.push(format!("{device}: {error}")),
        }
    }
    lines.sort_by_key(|(_, line)| std::cmp::Reverse(line.time));
    let each =
        all.iter().map(|device| (device.as_str(), view.here().with("device", device.as_str()), one == Some(device)));
    let choice = tabs([("All replicas", view.here().without("device"), one.is_none())].into_iter().chain(each));
    let rows = html! {
        @for (device, line) in &lines {
            tr.log {
                td.nowrap.mono.muted { (format!("{:.23}", line.time.to_string()).replace('T', " ")) }
                td.nowrap { (name(device.as_str())) span.muted { " v" (line.version) } }
                td.mono.prose { @if line.stream == LogStream::Stderr { span.muted { "stderr " } } (text(line.text.replace('\t', "    "))) }
            }
        }
    };
    Ok(html! {
        @for problem in &problems { (notice(Tone::Warn, reported(problem))) }
        (card_with("Logs, newest first", html! { .row { (choice) a.button href=(view.here()) { "Reload" } } }, html! {
            @if lines.is_empty() { (none("No lines.")) } @else { (table("Log lines", &["Time (UTC)", "Replica", "Line"], rows)) }
        }))
    })
}

async fn read(view: &View, id: &str, device: &DeviceId) -> Result<Unverified<LogPage>, tercet::Error> {
    let query = LogQuery::new(device.clone(), DEFAULT_LINES, None);
    let silent =
        || tercet::Error::NoQuorum("the device did not answer; check that `tercet device run` runs there".into());
    let cloud = view.client().one_cloud(&view.route());
    Ok(tokio::time::timeout(DEVICE_TIMEOUT, cloud.logs(id, &query)).await.map_err(|_| silent())??)
}
