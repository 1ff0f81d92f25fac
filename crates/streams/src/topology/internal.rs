//! The generated names and the codecs of internal topics.
//!
//! A store names its own topics. Only the repartition topic before a stream-table join has a generated name, which is derived from
//! what the join connects, so that edits elsewhere do not change it.

use std::any::TypeId;
use std::collections::BTreeSet;
use std::sync::Arc;

use fjall::Slice;
use milena_support::ByInsert;
use twox_hash::XxHash3_128;

use super::{Graph, StoreId, TopicId, TopicKind, TopicSpec};
use crate::codec::Transcoder;
use crate::operator::Change;
use crate::task::Incoming;
use crate::{CodecContext, Headers, Result};

/// How much of a store's name a generated name shows.
const MAX_NAME_PREFIX: usize = 40;

/// The keys or the values of an internal topic.
#[derive(Clone, Default)]
pub(crate) struct Field {
    /// `None` if the bytes are in a format of this library.
    pub(crate) type_id: Option<TypeId>,
    transcoder: Option<Arc<dyn Transcoder>>,
}

/// A codec that the application has registered for one type.
#[derive(Clone)]
pub(crate) struct InternalCodec {
    pub(crate) is_key: bool,
    /// The type and its `Option`, which have the same encoding.
    pub(crate) type_ids: [TypeId; 2],
    pub(crate) type_name: &'static str,
    pub(crate) transcoder: Arc<dyn Transcoder>,
}

/// A topic of a running application.
#[derive(Clone, Copy)]
pub(crate) struct Topic<'a> {
    /// Its name in the cluster.
    pub(crate) name: &'a str,
    pub(crate) spec: &'a TopicSpec,
}

impl Topic<'_> {
    pub(crate) fn has_codec(self) -> bool {
        self.spec.keys.transcoder.is_some() || self.spec.values.transcoder.is_some()
    }

    /// Converts a record from the encoding that operators use to that of this topic.
    pub(crate) fn outbound(self, key: &mut Option<Slice>, value: &mut Option<Slice>, headers: &mut Headers) -> Result<()> {
        for (field, context, bytes) in
            [(&self.spec.keys, CodecContext::key(self.name), key), (&self.spec.values, CodecContext::value(self.name), value)]
        {
            if let (Some(transcoder), Some(bytes)) = (&field.transcoder, bytes) {
                *bytes = transcoder.outbound(context, headers, bytes)?;
            }
        }
        Ok(())
    }

    /// The reverse of [`outbound`](Self::outbound).
    pub(crate) fn inbound(self, record: &Incoming<'_>) -> Result<Change> {
        let convert = |field: &Field, context, bytes: Option<&[u8]>| match (&field.transcoder, bytes) {
            (Some(transcoder), Some(bytes)) => transcoder.inbound(context, &record.headers, bytes).map(Some),
            _ => Ok(bytes.map(Slice::new)),
        };
        let key = convert(&self.spec.keys, CodecContext::key(self.name), record.key)?;
        Ok(Change::new(key, convert(&self.spec.values, CodecContext::value(self.name), record.value)?))
    }
}

impl Graph {
    /// Renames `topic`, which carries records of `sources` to a join with `stores`, after those. The format must never change.
    pub(crate) fn name_after_join(&mut self, topic: TopicId, sources: &[TopicId], stores: &[StoreId]) {
        let stores = Vec::from_iter(BTreeSet::by_insert(stores.iter().map(|store| self.stores[*store].name.as_str())));
        let sources = Vec::from_iter(BTreeSet::by_insert(sources.iter().map(|source| self.topics[*source].name.as_str())));
        let hash = XxHash3_128::oneshot(format!("{}/{}", sources.join(","), stores.join(",")).as_bytes()) as u32;
        let prefix: String = stores[0].chars().take(MAX_NAME_PREFIX).collect();
        let spec = &mut self.topics[topic];
        spec.name = format!("{prefix}-join-{hash:08x}");
        spec.is_named_after_join = true;
    }

    /// Numbers the joins that connect the same topics and stores. Their count is part of each name, so that adding or removing one
    /// renames them all, which startup detects, instead of passing the records of one join to another.
    pub(super) fn complete_generated_names(&mut self) {
        let stems = Vec::from_iter(self.topics.iter().map(|topic| topic.is_named_after_join.then(|| topic.name.clone())));
        for (id, stem) in stems.iter().enumerate().filter_map(|(id, stem)| Some((id, stem.as_ref()?))) {
            let count = |stems: &[Option<String>]| stems.iter().flatten().filter(|other| *other == stem).count();
            self.topics[id].name = match count(&stems) {
                1 => format!("{stem}-repartition"),
                total => format!("{stem}-{}of{total}-repartition", count(&stems[..=id])),
            };
        }
    }

    pub(super) fn assign_internal_codecs(&mut self) {
        for InternalCodec { is_key, type_ids, type_name, transcoder } in &self.internal_codecs {
            let (what, mut is_used) = (if *is_key { "keys" } else { "values" }, false);
            for topic in &mut self.topics {
                let field = if *is_key { &mut topic.keys } else { &mut topic.values };
                if field.type_id.is_some_and(|id| type_ids.contains(&id)) {
                    let has_two = field.transcoder.replace(transcoder.clone()).is_some();
                    self.problems.extend(has_two.then(|| format!("the {what} of internal topic {} have two codecs", topic.name)));
                    topic.has_key_codec |= *is_key;
                    is_used = true;
                }
            }
            self.problems.extend((!is_used).then(|| format!("no internal topic has {what} of type {type_name}, so their codec is unused")));
        }
        for group in self.copartition_groups() {
            let topics = || group.iter().map(|topic| &self.topics[*topic]);
            let is_input = |topic: &&TopicSpec| topic.kind == TopicKind::External;
            let Some(input) = topics().filter(is_input).max_by_key(|topic| topic.has_key_codec) else { continue };
            // The responses of a foreign-key join have no key type: they are sent to the partition of their subscription.
            let mut partitioned_by_key = topics().filter(|topic| topic.keys.type_id.is_some());
            if let Some(internal) = partitioned_by_key.find(|topic| topic.has_key_codec != input.has_key_codec) {
                self.problems.push(format!(
                    "topics {} and {} are joined, but only one has a codec for its keys, so equal keys would be in different partitions; \
                     give the same codec to `Consumed::new` and `internal_key_codec`",
                    input.name, internal.name
                ));
            }
        }
    }
}
