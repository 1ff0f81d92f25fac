//! Stores one closed object, without the records that an earlier task has stored already (O2, O4).

use std::sync::Arc;

use bytes::Bytes;
use milena_connect_api::support::stable_hash;
use milena_connect_api::{Error, Result, TopicPartition, Uuid};

use super::format::{Content, Format, Lines};
use super::layout::Layout;
use super::store::{Creation, Store, Upload};

pub(super) struct ClosedObject {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: Option<Uuid>,
    /// Whether its name must have the hash of the topic's ID.
    pub(super) avoids_plain_names: bool,
    pub(super) directory: String,
    pub(super) content: Arc<Content>,
    /// What the previous object of this directory turned out to have beyond the records that this task had for it.
    pub(super) surplus: Bytes,
}

pub(super) struct Uploader<'a> {
    pub(super) layout: &'a Layout,
    pub(super) format: &'a Format,
    pub(super) store: &'a Store,
    /// About how much of an existing object is read beyond the size of the new one.
    pub(super) max_surplus_bytes: usize,
}

/// The names that an object tries, in this order.
enum Naming {
    Plain,
    ByTopic(Uuid),
    /// Only a repeat with the same rotation finds such an object again.
    ByContent,
}

impl Uploader<'_> {
    /// Returns the stored records that follow those of `object`.
    pub(super) async fn upload(&self, object: &ClosedObject) -> Result<Bytes> {
        let (mut first, mut lines, surplus) = (0, None, &object.surplus);
        let mut found = if surplus.is_empty() { None } else { self.lines(object, &mut lines).await?.found_in(first, surplus) };
        loop {
            if let Some((count, surplus)) = found.take() {
                first += count;
                if first == object.content.offsets.len() {
                    return Ok(surplus);
                }
            }
            let content = self.blocking(object, move |format, content| format.encode(content, first)).await??;
            let read_limit = object.content.bytes().max(content.len()) + self.max_surplus_bytes;
            let plain = (!object.avoids_plain_names).then_some(Naming::Plain);
            let mut names = plain.into_iter().chain(object.topic_id.map(Naming::ByTopic)).chain([Naming::ByContent]).peekable();
            while found.is_none() {
                let hash = match names.next().expect("checked below") {
                    Naming::Plain => None,
                    Naming::ByTopic(id) => Some(stable_hash([&id.0[..]])),
                    Naming::ByContent => Some(stable_hash([&content[..]])),
                };
                let name =
                    self.layout.object(&object.directory, &object.partition, object.content.offsets[first], hash) + &self.format.extension;
                let upload = Upload { name: &name, content: content.clone(), topic_id: object.topic_id, read_limit };
                let Creation::Exists(existing) = self.store.create(&upload).await? else {
                    tracing::debug!(name, records = object.content.offsets.len() - first, "object_written");
                    return Ok(Bytes::new());
                };
                let stored = self.blocking(object, move |format, content| format.decode(existing, content, read_limit)).await?;
                found = self.lines(object, &mut lines).await?.found_in(first, &stored);
                if found.is_none() {
                    names.peek().ok_or_else(|| Error::failed(format_args!("the object {name} exists with other content; move it away")))?;
                    tracing::warn!(name, "object_name_taken");
                }
            }
        }
    }

    async fn lines<'l>(&self, object: &ClosedObject, cache: &'l mut Option<Lines>) -> Result<&'l Lines> {
        let lines = match cache.take() {
            Some(lines) => lines,
            None => self.blocking(object, Format::lines).await??,
        };
        Ok(cache.insert(lines))
    }

    /// Compression must not hold up the consumer's heartbeats, which share the task's thread.
    async fn blocking<T: Send + 'static>(
        &self,
        object: &ClosedObject,
        work: impl FnOnce(&Format, &Content) -> T + Send + 'static,
    ) -> Result<T> {
        let (format, content) = (self.format.clone(), object.content.clone());
        tokio::task::spawn_blocking(move || work(&format, &content)).await.map_err(Error::failed)
    }
}
