//! Paginated lists of a collection.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::document::Element;
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};
use zeroize::Zeroizing;

use super::object::ApiObject;
use super::{Api, ApiError, Collection};

/// Objects per page, which bounds the memory for the response text.
const PAGE_SIZE: usize = 200;

/// Lists a collection. After an error or an interrupted list it starts again with the first page.
pub struct List {
    pub(super) api: Api,
    pub(super) collection: Collection,
    /// See [`Self::one_of_many`].
    pub(super) is_one_of_many: bool,
    /// Time limit for the first list.
    first_list_timeout: Option<Duration>,
    /// The current list; `None` between two lists.
    progress: Option<Progress>,
    /// The last page.
    text: Zeroizing<Vec<u8>>,
    /// The highest `resourceVersion` so far, if it is a number.
    latest: Option<u64>,
    /// A namespace that had an object of the collection.
    namespace: Option<Arc<str>>,
}

struct Progress {
    limit: usize,
    /// The `continue` token; empty for the first page.
    continue_token: String,
    deadline: Option<Instant>,
}

/// One response of a [`List`]. Its objects borrow from the response text.
pub struct Page<'a> {
    /// The first page of a list. Discards the pages of an earlier list that was not completed.
    pub is_first: bool,
    /// The `resourceVersion` is lower than before, as after etcd was restored from a backup: the
    /// same version may now stand for other content.
    pub is_rewound: bool,
    /// API version of the objects, such as `networking.k8s.io/v1`.
    pub api_version: &'static str,
    pub objects: Vec<ApiObject<'a>>,
    /// The `resourceVersion` of the list, on its last page.
    pub completes: Option<String>,
}

impl List {
    pub fn new(api: Api, collection: Collection) -> Self {
        Self {
            api,
            collection,
            is_one_of_many: false,
            first_list_timeout: None,
            progress: None,
            text: Zeroizing::default(),
            latest: None,
            namespace: None,
        }
    }

    /// Sets a time limit for the first complete list.
    pub fn with_first_list_timeout(self, first_list_timeout: Duration) -> Self {
        Self {
            first_list_timeout: Some(first_list_timeout),
            ..self
        }
    }

    /// Makes its watch cheap: it is renewed less often, and by one request. It then does not notice
    /// that etcd was restored, so the caller must restart it when another watch does.
    pub fn one_of_many(self) -> Self {
        Self {
            is_one_of_many: true,
            ..self
        }
    }

    /// Checks that the collection may be listed and watched.
    ///
    /// # Errors
    /// One of the two requests failed.
    pub async fn check_access(&self) -> Result<(), ApiError> {
        let text = self
            .api
            .get(&self.collection.path(&[("limit", "1")]))
            .await?;
        let page: PageText = serde_json::from_slice(&text).map_err(|_| ApiError::Unreadable)?;

        let path = self.collection.path(&[
            ("watch", "1"),
            ("timeoutSeconds", "1"),
            ("resourceVersion", page.metadata.version(&page.kind)?),
        ]);
        self.api.watch(&path).await.map(drop)
    }

    /// Wipes and frees the last page, which can have Secrets that nobody needs.
    pub(super) fn drop_page(&mut self) {
        self.text = Zeroizing::default();
    }

    /// Reads the next page; after the last one, the first page of a new list.
    ///
    /// # Errors
    /// The server did not return a page. The next call starts a new list.
    pub async fn next_page(&mut self) -> Result<Page<'_>, ApiError> {
        // The progress is put back only on success, so an error or a cancellation starts over.
        let mut progress = self.progress.take().unwrap_or_else(|| self.start_list());
        self.text = self.fetch(&mut progress).await?;
        let page: PageText =
            serde_json::from_slice(&self.text).map_err(|_| ApiError::Unreadable)?;
        let version = page.metadata.version(&page.kind)?.to_owned();

        let objects: Vec<_> = page
            .items
            .unwrap_or_default()
            .into_iter()
            .filter_map(ApiObject::new)
            .collect();
        // `check_version` is cheaper in a namespace that has a matching object.
        if let Some(object) = objects.first() {
            self.namespace = Some(object.name.namespace.clone());
        }

        // After a restore, later versions are compared with the restored data.
        let is_rewound = is_older(&version, self.latest);
        if is_rewound {
            self.latest = None;
        }

        let is_first = progress.continue_token.is_empty();
        progress.continue_token = page.metadata.continue_token;
        let completes = if progress.continue_token.is_empty() {
            self.latest = self.latest.max(version.parse().ok());
            Some(version)
        } else {
            self.progress = Some(progress);
            None
        };

        let api_version = self.collection.api_version;
        Ok(Page {
            is_first,
            is_rewound,
            api_version,
            objects,
            completes,
        })
    }

    fn start_list(&mut self) -> Progress {
        let timeout = self.first_list_timeout.take();
        Progress {
            limit: PAGE_SIZE,
            continue_token: String::new(),
            deadline: timeout.map(|timeout| Instant::now() + timeout),
        }
    }

    /// Continues with the first page of a new list.
    pub fn restart(&mut self) {
        self.progress = None;
    }

    /// Records a `resourceVersion`, in order to detect older data that was restored from a backup.
    pub fn record_version(&mut self, version: &str) {
        self.latest = self.latest.max(version.parse().ok());
    }

    /// Checks that the server's data is not older than before.
    ///
    /// # Errors
    /// [`ApiError::Rewound`], which a watch does not report by itself.
    pub(super) async fn check_version(&self) -> Result<(), ApiError> {
        // With a selector, the server reads all objects that do not match, such as Helm's large
        // Secrets. A request for one namespace with a matching object is cheaper and returns the
        // same version.
        let path = self
            .collection
            .path_within(self.namespace.as_deref(), &[("limit", "1")]);
        let text = self.api.get(&path).await?;
        let page: PageText = serde_json::from_slice(&text).map_err(|_| ApiError::Unreadable)?;
        if is_older(page.metadata.version(&page.kind)?, self.latest) {
            Err(ApiError::Rewound)
        } else {
            Ok(())
        }
    }

    /// Requests one page, with a smaller size or in another API version if necessary.
    async fn fetch(&mut self, progress: &mut Progress) -> Result<Zeroizing<Vec<u8>>, ApiError> {
        loop {
            let limit = progress.limit.to_string();
            let path = self
                .collection
                .path(&[("limit", &limit), ("continue", &progress.continue_token)]);

            match with_deadline(progress.deadline, self.api.get(&path)).await {
                Err(ApiError::TooLarge) if progress.limit > 1 => progress.limit /= 2,
                // The server may have the resource type in another of the supported versions.
                Err(not_found @ ApiError::Refused { code: 404, .. }) => {
                    let versions = self.collection.versions;
                    let plural = self.collection.plural;
                    let found =
                        with_deadline(progress.deadline, self.api.first_version(versions, plural))
                            .await?;
                    let found = found.ok_or(ApiError::Absent)?;
                    if found == self.collection.api_version {
                        return Err(not_found);
                    }

                    // The list starts again in that version.
                    self.collection.api_version = found;
                    progress.continue_token.clear();
                }
                answer => return answer,
            }
        }
    }
}

fn is_older(version: &str, latest: Option<u64>) -> bool {
    match (version.parse::<u64>(), latest) {
        (Ok(number), Some(latest)) => number < latest,
        _ => false,
    }
}

async fn with_deadline<T>(
    deadline: Option<Instant>,
    request: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    match deadline {
        Some(deadline) => timeout_at(deadline, request)
            .await
            .map_err(|_| ApiError::Timeout)?,
        None => request.await,
    }
}

#[derive(Deserialize)]
struct PageText<'a> {
    #[serde(borrow, default)]
    kind: Cow<'a, str>,
    #[serde(default)]
    metadata: Metadata,
    /// Some servers send null instead of an empty list.
    #[serde(borrow, default)]
    items: Option<Vec<Element<'a>>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    #[serde(default)]
    resource_version: String,
    /// The `continue` token; empty on the last page.
    #[serde(default, rename = "continue")]
    continue_token: String,
}

impl Metadata {
    /// The `resourceVersion`, if the response is a list. An overloaded server or a proxy may return
    /// 200 with a `Status`; read as an empty list it would delete all objects.
    fn version(&self, kind: &str) -> Result<&str, ApiError> {
        if kind.ends_with("List") && !self.resource_version.is_empty() {
            Ok(&self.resource_version)
        } else {
            Err(ApiError::Unreadable)
        }
    }
}
