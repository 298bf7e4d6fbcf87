//! Local copy of all objects of one kind, updated by a [`Watch`].
//!
//! The result of a new list replaces the copy only when it is complete, so an interrupted list
//! never looks like deletions.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use portcullis_base::names::object::ObjectName;
use portcullis_kube::{Api, ApiError, List, Page, Watch, WatchEvent};
use tokio::sync::watch;

use super::kinds::{ObjectDecoder, WatchedKind};

type Items<T> = BTreeMap<ObjectName, T>;

/// The objects that one watch has reported.
pub struct WatchMirror<T> {
    /// `None` until the first list is complete.
    items: Mutex<Option<Items<T>>>,
    refusal: ArcSwapOption<ApiError>,
    changes: watch::Sender<u64>,
}

impl<T: Clone + PartialEq> WatchMirror<T> {
    /// `changes` is incremented with every change. Several mirrors can share it.
    pub fn new(changes: watch::Sender<u64>) -> Self {
        Self {
            items: Mutex::default(),
            refusal: ArcSwapOption::empty(),
            changes,
        }
    }

    /// Returns all objects, or `None` until the first list is complete.
    pub fn all(&self) -> Option<Vec<T>> {
        self.items
            .lock()
            .as_ref()
            .map(|items| items.values().cloned().collect())
    }

    pub fn get(&self, name: &ObjectName) -> Option<T> {
        self.items.lock().as_ref()?.get(name).cloned()
    }

    /// Returns the error that keeps the watch from opening: a missing permission or resource type.
    pub fn refusal(&self) -> Option<Arc<ApiError>> {
        self.refusal.load_full()
    }

    pub fn is_listed(&self) -> bool {
        self.items.lock().is_some()
    }

    /// Makes one of the CA's writes visible before the watch reports it, provided that the mirror
    /// still has the state that the write replaced. The watch can be faster than the response, and
    /// would not report a later change again.
    pub fn put_written(
        &self,
        name: ObjectName,
        value: T,
        is_replaced: impl FnOnce(Option<&T>) -> bool,
    ) {
        if let Some(items) = self.items.lock().as_mut()
            && is_replaced(items.get(&name))
        {
            items.insert(name, value);
        }
        self.changes.send_modify(|count| *count += 1);
    }

    /// Stores an object, which counts as a change only if the value differs.
    fn put(&self, name: ObjectName, value: T) {
        if let Some(items) = self.items.lock().as_mut() {
            let before = items.insert(name.clone(), value);
            if before.is_some() && before.as_ref() == items.get(&name) {
                return;
            }
        }
        self.changes.send_modify(|count| *count += 1);
    }

    /// Removes an object, which counts as a change only if it existed.
    fn forget(&self, name: &ObjectName) {
        if self
            .items
            .lock()
            .as_ref()
            .is_some_and(|items| items.contains_key(name))
        {
            self.remove(name);
        }
    }

    pub fn remove(&self, name: &ObjectName) {
        if let Some(items) = self.items.lock().as_mut() {
            items.remove(name);
        }
        self.changes.send_modify(|count| *count += 1);
    }

    fn replace(&self, new: Items<T>) {
        let mut items = self.items.lock();
        let is_same = items.as_ref() == Some(&new);
        *items = Some(new);
        drop(items);
        if !is_same {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// Applies one event. The pages of a list collect in `listed` until the list is complete.
    fn apply(&self, event: WatchEvent<'_>, decode: ObjectDecoder<T>, listed: &mut Items<T>) {
        match event {
            WatchEvent::Page(page) => {
                read(&page, decode, listed);
                if page.completes.is_some() {
                    self.replace(std::mem::take(listed));
                }
            }
            WatchEvent::Applied(object) => match decode(&object) {
                Some(value) => self.put(object.name.clone(), value),
                // The object has changed so that it no longer concerns the CA.
                None => self.forget(&object.name),
            },
            WatchEvent::Deleted(object) => self.remove(&object.name),
            // Only an administrator can fix these errors, so they are kept for reporting.
            WatchEvent::Failed(
                error @ (ApiError::Absent | ApiError::Refused { code: 403, .. }),
            ) => {
                self.refusal.store(Some(Arc::new(error)));
            }
            WatchEvent::Opened => self.refusal.store(None),
            WatchEvent::Idle | WatchEvent::Confirmed(_) | WatchEvent::Failed(_) => {}
        }
    }
}

/// Lists all objects once.
pub async fn list<T>(api: &Api, kind: WatchedKind<T>) -> Result<Vec<T>, ApiError> {
    let mut list = List::new(api.clone(), kind.collection);
    let mut items = Items::new();
    loop {
        let page = list.next_page().await?;
        read(&page, kind.decode, &mut items);
        if page.completes.is_some() {
            return Ok(items.into_values().collect());
        }
    }
}

fn read<T>(page: &Page<'_>, decode: ObjectDecoder<T>, items: &mut Items<T>) {
    if page.is_first {
        items.clear();
    }
    let objects = page.objects.iter();
    items.extend(objects.filter_map(|object| Some((object.name.clone(), decode(object)?))));
}

/// Keeps `mirror` up to date until dropped. Only the first of consecutive failures is a warning.
pub async fn follow<T: Clone + PartialEq>(api: Api, kind: WatchedKind<T>, mirror: &WatchMirror<T>) {
    let what = kind.collection.path(&[]);
    let mut watch = Watch::new(List::new(api, kind.collection));
    let mut listed = Items::new();
    let mut failing = false;

    loop {
        let event = watch.next().await;
        match &event {
            WatchEvent::Opened => failing = false,
            WatchEvent::Failed(ApiError::Expired) => {
                tracing::debug!(what, "watch expired, listing again")
            }
            WatchEvent::Failed(error) if failing => {
                tracing::debug!(what, %error, "watch failed, retrying");
            }
            WatchEvent::Failed(error) => {
                failing = true;
                tracing::warn!(what, %error, "watch failed, changes are not detected until a retry succeeds");
            }
            _ => {}
        }
        mirror.apply(event, kind.decode, &mut listed);
    }
}

#[cfg(test)]
mod tests {
    use portcullis_kube::ApiObject;
    use serde_json::json;

    use super::*;

    fn mirror() -> WatchMirror<String> {
        WatchMirror::new(watch::Sender::new(0))
    }

    fn count(mirror: &WatchMirror<String>) -> u64 {
        *mirror.changes.borrow()
    }

    fn items(names: &[(&str, &str)]) -> Items<String> {
        names
            .iter()
            .map(|(name, value)| (ObjectName::new("shop", *name), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn a_new_list_replaces_the_objects() {
        let mirror = mirror();
        assert_eq!(mirror.all(), None, "unknown before the first list");
        mirror.replace(items(&[("a", "1"), ("b", "2")]));
        let listed = count(&mirror);
        mirror.replace(items(&[("a", "1"), ("b", "2")]));
        assert_eq!(count(&mirror), listed, "an equal list is not a change");
        mirror.replace(items(&[("b", "2")]));
        assert_eq!(mirror.all().unwrap(), ["2"]);
        assert!(count(&mirror) > listed);
        mirror.replace(items(&[("b", "3")]));
        assert!(count(&mirror) > listed + 1, "different content is a change");
    }

    #[test]
    fn the_response_to_a_write_does_not_hide_a_later_change() {
        for (watched, expected) in [("read", "written"), ("later", "later")] {
            let mirror = mirror();
            mirror.replace(items(&[("a", watched)]));
            let name = ObjectName::new("shop", "a");
            mirror.put_written(name, "written".to_owned(), |known| {
                known.is_some_and(|it| it == "read")
            });
            assert_eq!(mirror.all().unwrap(), [expected]);
        }
    }

    fn object(name: &str, keep: Option<&str>) -> ApiObject<'static> {
        let text =
            json!({ "metadata": { "namespace": "shop", "name": name }, "keep": keep }).to_string();
        ApiObject::parse(text.leak().as_bytes()).unwrap()
    }

    fn decode(object: &ApiObject<'_>) -> Option<String> {
        object.document.get_str("keep").map(str::to_owned)
    }

    #[test]
    fn an_incomplete_list_is_ignored() {
        let (mirror, mut listed) = (mirror(), Items::new());
        let mut take = |name, completes: Option<&str>| {
            let (objects, completes) =
                (vec![object(name, Some(name))], completes.map(str::to_owned));
            let page = Page {
                is_first: true,
                is_rewound: false,
                api_version: "v1",
                objects,
                completes,
            };
            mirror.apply(WatchEvent::Page(page), decode, &mut listed);
        };
        take("a", None);
        assert_eq!(mirror.all(), None, "there are more pages");
        take("b", Some("5"));
        assert_eq!(mirror.all().unwrap(), ["b"]);
        take("c", None);
        assert_eq!(
            mirror.all().unwrap(),
            ["b"],
            "until the next list is complete"
        );
    }

    #[test]
    fn only_changes_of_decoded_values_count() {
        let mirror = mirror();
        mirror.replace(Items::new());
        let take = |event: fn(ApiObject<'static>) -> WatchEvent<'static>, keep: Option<&str>| {
            mirror.apply(event(object("a", keep)), decode, &mut Items::new());
        };
        take(WatchEvent::Applied, Some("x"));
        assert_eq!(mirror.all().unwrap(), ["x"]);
        take(WatchEvent::Applied, Some("y"));
        assert_eq!(mirror.all().unwrap(), ["y"]);
        let before = count(&mirror);
        take(WatchEvent::Applied, Some("y"));
        assert_eq!(count(&mirror), before, "the decoded value is equal");
        take(WatchEvent::Applied, None);
        assert!(mirror.all().unwrap().is_empty(), "no longer relevant");
        let before = count(&mirror);
        take(WatchEvent::Applied, None);
        assert_eq!(count(&mirror), before, "it was ignored before");
        take(WatchEvent::Applied, Some("z"));
        take(WatchEvent::Deleted, Some("z"));
        assert!(mirror.all().unwrap().is_empty());
    }
}
