//! Reads a list that comes in pages. One cloud can send pages without end, so its list is bounded in size and time.

use crate::connection::agreed::Agreed;
use crate::connection::client::Client;
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply, ReplyError};
use futures::future::select_ok;
use futures::stream::{Stream, try_unfold};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tercet_api::unverified::Unverified;
use tokio::time::{Instant, sleep};

/// The largest list that is read from one cloud into memory, in MiB.
const MAX_LIST_MIB: u64 = 256;
/// The most pages of such a list.
const MAX_PAGES: usize = 10_000;
/// How long a cloud may take for a list if the client has no timeout.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);
/// A list gets another second for each time that this many bytes have arrived.
const BYTES_PER_SECOND: u64 = 256 << 10;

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
        let read = move |cloud: Self| async move {
            let (mut pager, mut pages) = (cloud.pager(), Vec::new());
            while let Some(page) = pager.next(fetch, next).await {
                pages.push(page?.believe("the list is unverified again"));
                if pages.len() > MAX_PAGES || pager.received.load(Relaxed) > MAX_LIST_MIB << 20 {
                    return Err(pager.endless(format!("has more than {MAX_PAGES} pages or {MAX_LIST_MIB} MiB")));
                }
            }
            Ok(Unverified::new(pager.cloud.first(), pages))
        };
        // A list that keeps growing may be true, so it is not ended at the timeout. Instead, the other clouds get their chance.
        let others = async {
            sleep(self.list_timeout()).await;
            let clouds = self.client().order(self.route()).ok().filter(|clouds| clouds.len() > 1)?;
            let reads = Vec::from_iter(clouds.into_iter().map(|cloud| Box::pin(read(self.only(&cloud.name)))));
            select_ok(reads).await.ok().map(|(pages, _)| pages)
        };
        tokio::select! {
            biased;
            pages = Box::pin(self.or_another(read)) => pages,
            Some(pages) = Box::pin(others) => Ok(pages),
        }
    }

    fn list_timeout(&self) -> Duration {
        self.client().patience().total.unwrap_or(LIST_TIMEOUT)
    }

    /// Starts to read a list that may be larger than memory.
    pub fn pager<C>(&self) -> Pager<C> {
        let (mut cloud, received) = (self.clone(), Arc::default());
        cloud.received = Some(Arc::clone(&received));
        Pager { cloud, after: Some(None), is_stuck: false, received, waited: Duration::ZERO }
    }

    /// Reads all items of a list whose pages follow each other by the parameter `after`. `parts` splits a page into its items and cursor.
    pub async fn list_all<Page, All>(&self, call: &Call, parts: fn(Page) -> (All, Option<String>)) -> Reply<All>
    where
        Page: DeserializeOwned,
        All: IntoIterator + FromIterator<All::Item>,
    {
        let fetch = move |cloud: Self, after: Option<String>| async move {
            Ok(cloud.json_list(&call.clone().query_if("after", after)).await?.map(parts))
        };
        let pages = self.pages(fetch, |page: &(All, Option<String>)| page.1.clone()).await?;
        Ok(pages.map(|pages| pages.into_iter().flat_map(|page| page.0).collect()))
    }
}

/// Reads a list one page at a time, from the cloud that gives the first page.
#[derive(Debug)]
pub struct Pager<C> {
    cloud: OneCloud,
    /// The cursor of the next page, unless the list has ended.
    after: Option<Option<C>>,
    is_stuck: bool,
    /// The bytes of all pages so far, and the time that they took.
    received: Arc<AtomicU64>,
    waited: Duration,
}

impl<C: Clone + PartialEq> Pager<C> {
    /// The next page; `None` after the last one, and after an error. The arguments are those of [`OneCloud::pages`].
    pub async fn next<P, F>(
        &mut self,
        fetch: impl Fn(OneCloud, Option<C>) -> F,
        next: impl Fn(&P) -> Option<C>,
    ) -> Option<Reply<P>>
    where
        F: Future<Output = Reply<P>>,
    {
        let (after, begun) = (self.after.take()?, Instant::now());
        let earned = Duration::from_secs(self.received.load(Relaxed) / BYTES_PER_SECOND);
        let limit = self.cloud.list_timeout() + earned;
        if self.is_stuck {
            return Some(Err(self.endless("has a page that leads to itself".into())));
        } else if self.waited > limit {
            return Some(Err(self.endless(format!("did not end within the timeout of {} s", limit.as_secs()))));
        }
        let page = fetch(self.cloud.clone(), after.clone()).await;
        if let Ok(page) = &page {
            let cursor = next(page.as_ref().believe("the cursor only goes back to the same cloud"));
            (self.cloud, self.is_stuck) = (self.cloud.only(page.cloud()), cursor == after);
            (self.after, self.waited) = (cursor.map(Some), self.waited + begun.elapsed());
        }
        Some(page)
    }

    fn endless(&self, why: String) -> ReplyError {
        Unverified::new(self.cloud.first(), Error::protocol(self.cloud.first(), format!("its list {why}"))).into()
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

    #[tokio::test(start_paused = true)]
    async fn a_list_that_grows_without_end_delays_the_others_only_by_the_timeout() {
        let fetch = |cloud: OneCloud, after: Option<u32>| async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            cloud.received.as_ref().unwrap().fetch_add(2 * super::BYTES_PER_SECOND, super::Relaxed);
            Ok(Unverified::new(cloud.first(), (cloud.first().as_str() == "gcp").then(|| after.unwrap_or(0) + 1)))
        };
        let begun = tokio::time::Instant::now();
        let pages = client().one_cloud(&Route::Any).pages(fetch, |next| *next).await.unwrap();
        assert_ne!(pages.cloud().as_str(), "gcp");
        assert_eq!(begun.elapsed(), client().patience().total.unwrap() + Duration::from_secs(1));
    }
}
