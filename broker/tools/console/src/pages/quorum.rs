//! The notice at the top of every page while the metadata quorum is lost.

use std::future::pending;
use std::time::Duration;

use aquifer_kafka_client::ClientError;
use futures::FutureExt as _;
use maud::html;
use tokio::time::{Instant, sleep_until};

use super::{Outcome, PageError, message};
use crate::layout::Page;

/// Without a quorum dead brokers stay listed and a page may wait for them. After this long the notice is shown without the page.
const STALE_PAGE_LIMIT: Duration = Duration::from_millis(4500);

/// Renders `page` while `quorum_lost` checks the quorum, and puts the result of the check first.
pub(super) async fn with_notice(
    quorum_lost: impl Future<Output = Option<String>>,
    page: impl Future<Output = Result<Outcome, PageError>>,
) -> Result<Outcome, PageError> {
    let deadline = Instant::now() + STALE_PAGE_LIMIT;
    let quorum_lost = quorum_lost.shared();
    let give_up = async {
        match quorum_lost.clone().await {
            Some(_) => sleep_until(deadline).await,
            None => pending().await,
        }
    };
    let outcome = tokio::select! {
        outcome = page => outcome,
        () = give_up => {
            let text = "The brokers that this page depends on are not responding.";
            Ok(Outcome::Page(message("Page unavailable", text)))
        }
    };
    let lost = quorum_lost.await;
    let page = match outcome {
        Ok(Outcome::Page(page)) => page,
        // A failed login must still end the session.
        Err(PageError::Cluster(error)) if lost.is_some() && !matches!(error, ClientError::Login { .. }) => {
            PageError::Cluster(error).page()
        }
        other => return other,
    };
    // The element is always there, so that a refresh can fill it.
    let body = html! {
        div #quorum data-live {
            @if let Some(reason) = lost {
                div.sheet.notice.bad role="alert" {
                    p { strong { "No metadata quorum: this page is stale." } " It shows the last recorded state." }
                    p.data { (reason) }
                }
            }
        }
        (page.body)
    };
    Ok(Outcome::Page(Page { body, ..page }))
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    async fn shown(lost: Option<&str>, page: impl Future<Output = Result<Outcome, PageError>>) -> String {
        match with_notice(ready(lost.map(str::to_owned)), page).await {
            Ok(Outcome::Page(page)) => page.body.into_string(),
            _ => panic!("there is no page"),
        }
    }

    async fn slow_page(seconds: u64) -> Result<Outcome, PageError> {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        Ok(Outcome::Page(message("Nodes", "3 of 3")))
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_quorum_comes_first_and_within_five_seconds() {
        let page = shown(Some("no majority"), slow_page(1)).await;
        assert!(page.find("no majority").expect("the reason") < page.find("3 of 3").expect("the page"));
        assert!(page.contains("stale"), "{page}");

        let began = Instant::now();
        let page = shown(Some("no majority"), slow_page(60)).await;
        assert!(page.contains("no majority") && began.elapsed() < Duration::from_secs(5), "{page}");

        let failed = ready(Err(PageError::Cluster(ClientError::Missing("node 2".to_owned()))));
        let page = shown(Some("no majority"), failed).await;
        assert!(page.contains("no majority") && page.contains("node 2"), "{page}");
    }

    #[tokio::test(start_paused = true)]
    async fn with_a_quorum_a_slow_page_is_awaited() {
        let page = shown(None, slow_page(60)).await;
        assert!(page.contains("3 of 3") && !page.contains("stale"), "{page}");
    }
}
