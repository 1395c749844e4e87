//! Reads a list that comes in pages. One cloud can send pages without end, so its list is bounded in size and time.

use crate::connection::agreed::Agreed;
use crate::connection::client::Client;
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use futures::stream::{Stream, try_unfold};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tercet_api::unverified::Unverified;
use tokio::time::Instant;

/// The largest list that is read from one cloud, in MiB.
const MAX_LIST_MIB: u64 = 256;
/// The most pages of one list.
const MAX_PAGES: usize = 10_000;
/// How long a list may take if the client has no timeout. Each MiB that has arrived adds a second.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

impl OneCloud {
    /// Reads all pages of a list from one cloud, or from another if that fails. `fetch` reads the page after a cursor, and `next` gives
    /// the cursor at a page's end, or `None` for the last page. The result has at least one page.
    pub async fn pages<P, C, F>(
        &self,
        fetch: impl Fn(Self, Option<C>) -> F,
        next: impl Fn(&P) -> Option<C>,
    ) -> Reply<Vec<P>>
    where
        C: Clone + PartialEq,
        F: Future<Output = Reply<P>>,
    {
        let (fetch, next) = (&fetch, &next);
        self.or_another(move |mut cloud: Self| async move {
            let (received, begun) = (Arc::new(AtomicU64::new(0)), Instant::now());
            cloud.received = Some(received.clone());
            let (mut pages, mut after) = (Vec::new(), None);
            loop {
                let page = fetch(cloud.clone(), after.clone()).await?;
                cloud = cloud.only(page.cloud());
                let page = page.believe("its cursor goes back to the same cloud, and the list is unverified again");
                let cursor = next(&page);
                pages.push(page);
                if cursor.is_none() {
                    return Ok(Unverified::new(cloud.first(), pages));
                }
                cloud.check_bounds(cursor == after, pages.len(), received.load(Relaxed) >> 20, begun)?;
                after = cursor;
            }
        })
        .await
    }

    /// Reads all items of a list whose pages follow each other by the parameter `after`. `parts` splits a page into its items and cursor.
    pub async fn list_all<Page, All>(&self, call: &Call, parts: fn(Page) -> (All, Option<String>)) -> Reply<All>
    where
        Page: DeserializeOwned,
        All: IntoIterator + FromIterator<All::Item>,
    {
        let fetch = move |cloud: Self, after: Option<String>| async move {
            Ok(cloud.json(&call.clone().query_if("after", after)).await?.map(parts))
        };
        let pages = self.pages(fetch, |page: &(All, Option<String>)| page.1.clone()).await?;
        Ok(pages.map(|pages| pages.into_iter().flat_map(|page| page.0).collect()))
    }

    fn check_bounds(&self, is_stuck: bool, pages: usize, mib: u64, begun: Instant) -> Result<(), Unverified<Error>> {
        let limit = self.client().patience().total.unwrap_or(LIST_TIMEOUT) + Duration::from_secs(mib);
        let why = match () {
            () if is_stuck => "a page of its list leads to itself".to_owned(),
            () if pages >= MAX_PAGES => format!("its list has more than {MAX_PAGES} pages"),
            () if mib >= MAX_LIST_MIB => format!("its list has more than {MAX_LIST_MIB} MiB"),
            () if begun.elapsed() > limit => {
                format!("its list did not end within the timeout of {} s", limit.as_secs())
            }
            () => return Ok(()),
        };
        Err(Unverified::new(self.first(), Error::protocol(self.first(), why)))
    }
}

impl Client {
    /// Like [`OneCloud::pages`], with each page from a quorum of clouds, starting after `first`. An honest cloud confirms each cursor, so
    /// the list ends. The pages come one at a time, and the error names them as `what`.
    pub fn agreed_pages<'a, P, C, F>(
        &'a self,
        what: &'a str,
        first: Option<C>,
        fetch: impl Fn(OneCloud, Option<C>) -> F + Copy + 'a,
        next: impl Fn(&P) -> Option<C> + Copy + 'a,
    ) -> impl Stream<Item = Result<Agreed<P>, Error>> + Unpin + 'a
    where
        P: PartialEq + Clone + 'a,
        C: Clone + 'a,
        F: Future<Output = Reply<P>> + 'a,
    {
        Box::pin(try_unfold(Some(first), move |after: Option<Option<C>>| async move {
            let Some(after) = after else { return Ok(None) };
            let page = self.quorum(what, move |cloud| fetch(cloud, after.clone())).await?;
            let after = next(&page).map(Some);
            Ok(Some((page, after)))
        }))
    }
}

#[cfg(test)]
mod tests {
    use crate::client::Route;
    use crate::connection::client::tests::client;
    use crate::{OneCloud, Unverified};
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_list_without_an_end_is_read_from_another_cloud() {
        for (pause, step) in [(0, 0), (0, 1), (200, 1)] {
            let fetch = |cloud: OneCloud, after: Option<u32>| async move {
                tokio::time::sleep(Duration::from_millis(pause)).await;
                let at = after.unwrap_or(0);
                let next = if cloud.first().as_str() == "gcp" { Some(at + step) } else { (at < 2).then_some(at + 1) };
                Ok(Unverified::new(cloud.first(), next))
            };
            let pages = client().one_cloud(&Route::Any).pages(fetch, |next| *next).await.unwrap();
            assert_eq!(pages.map(|pages| pages.len()).to_string(), "3 (answered by aws)");
            let alone = client().only(&"gcp".parse().unwrap()).pages(fetch, |next| *next).await.unwrap_err();
            assert!(alone.to_string().contains("its list"), "{alone}");
        }
    }
}
