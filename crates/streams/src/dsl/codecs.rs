//! The sources, sinks and internal topics that use a `TopicCodec`.

use std::any::{TypeId, type_name};
use std::fmt;
use std::sync::Arc;

use milena_support::lock;

use super::plan::Stream;
use super::typed::Timestamps;
use super::{GlobalKTable, KStream, KTable, Materialized, StreamsBuilder, table_of};
use crate::codec::{Nullable, decode_with, encode, encode_with, transcoder};
use crate::operator::{Change, Context, Partitioner, Source, stateless};
use crate::task::Incoming;
use crate::topology::{InternalCodec, Normalize, Topic, TopicKind};
use crate::{Codec, CodecContext, Plain, Result, TopicCodec};

/// How an input topic is read: the codecs of its keys and values, and its event time.
#[must_use]
pub struct Consumed<K, V> {
    keys: Arc<dyn TopicCodec<K>>,
    values: Arc<dyn TopicCodec<V>>,
    key_format: KeyFormat,
    timestamps: Option<Timestamps<K, V>>,
}

#[derive(Clone, Copy)]
struct KeyFormat {
    has_codec: bool,
    partitioning_length: fn(&[u8]) -> usize,
}

impl<K: 'static, V: 'static> Consumed<K, V> {
    /// Decodes with `keys` and `values`. [`Plain`] stands for a type's own [`Codec`].
    pub fn new<C: TopicCodec<K>>(keys: C, values: impl TopicCodec<V>) -> Self {
        let key_format = KeyFormat { has_codec: TypeId::of::<C>() != TypeId::of::<Plain>(), partitioning_length: C::partitioning_length };
        Self { keys: Arc::new(keys), values: Arc::new(values), key_format, timestamps: None }
    }

    /// Takes the event time from the key and value, like [`StreamsBuilder::stream_with_timestamps`]. A deletion in a table keeps its
    /// record's timestamp.
    pub fn timestamps(self, timestamp: impl Fn(&K, &V) -> i64 + Send + Sync + 'static) -> Self {
        Self { timestamps: Some(Arc::new(timestamp)), ..self }
    }

    fn decode(&self, topic: &str, record: &Incoming<'_>) -> Result<(K, V)> {
        let key = decode_with(&*self.keys, CodecContext::key(topic), &record.headers, record.key)?;
        Ok((key, decode_with(&*self.values, CodecContext::value(topic), &record.headers, record.value)?))
    }

    /// The same codecs for a table, which takes nulls without decoding them.
    fn nullable(&self) -> Consumed<Option<K>, Option<V>> {
        Consumed { key_format: self.key_format, ..Consumed::new(Nullable(self.keys.clone()), Nullable(self.values.clone())) }
    }
}

impl<K, V> Clone for Consumed<K, V> {
    fn clone(&self) -> Self {
        Self { keys: self.keys.clone(), values: self.values.clone(), timestamps: self.timestamps.clone(), ..*self }
    }
}

impl<K, V> fmt::Debug for Consumed<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumed").finish_non_exhaustive()
    }
}

impl StreamsBuilder {
    /// Like [`stream_all`](Self::stream_all), with the codecs and the event time of `consumed`. The types need not be [`Codec`]s.
    pub fn stream_from<K: Clone + 'static, V: Clone + 'static>(
        &self,
        topics: impl IntoIterator<Item = impl AsRef<str>>,
        consumed: Consumed<K, V>,
    ) -> KStream<K, V> {
        let key_format = consumed.key_format;
        let read: Reader<K, V> = Arc::new(move |topic, record| {
            let (key, value) = consumed.decode(topic, record)?;
            let time = consumed.timestamps.as_ref().map_or(record.timestamp, |timestamp| timestamp(&key, &value));
            Ok((key, value, time))
        });
        self.sources(topics, &|topic| self.codec_source(topic, read.clone(), key_format))
    }

    /// Like [`table`](Self::table), with the codecs and the event time of `consumed`. The codecs are not called for nulls.
    pub fn table_from<K: Codec, V: Codec>(&self, topic: &str, consumed: Consumed<K, V>, store: impl Into<Materialized>) -> KTable<K, V> {
        let nullable = consumed.nullable();
        let key_format = consumed.key_format;
        let normalize = normalizer(&consumed);
        let read: Reader<Option<K>, Option<V>> = Arc::new(move |topic, record| {
            let (key, value) = nullable.decode(topic, record)?;
            let time = match (&consumed.timestamps, &key, &value) {
                (Some(timestamp), Some(key), Some(value)) => timestamp(key, value),
                _ => record.timestamp,
            };
            Ok((key, value, time))
        });
        table_of(&self.codec_source(topic, read, key_format), store.into(), normalize)
    }

    /// Like [`global_table`](Self::global_table), with the codecs of `consumed`. They are not called for nulls.
    pub fn global_table_from<K: Codec, V: Codec>(
        &self,
        topic: &str,
        consumed: Consumed<K, V>,
        store: impl Into<Materialized>,
    ) -> GlobalKTable<K, V> {
        self.0.report(consumed.timestamps.as_ref().map(|_| format!("the global table of topic {topic} has no event time")));
        self.global(topic, store.into(), normalizer(&consumed))
    }

    /// Uses `codec` for the values of type `V` in all changelogs and repartition topics. It is not called for nulls. Local stores
    /// and queries keep the type's own [`Codec`].
    ///
    /// It does not apply to topics in a format of this library: those of suppression, the unmatched records of left and outer stream
    /// joins, foreign-key subscriptions and the repartitioning of a regrouped table. If the topics already have records, `codec` must
    /// be able to decode those.
    pub fn internal_value_codec<V: Codec>(&self, codec: impl TopicCodec<V>) {
        self.internal_codec(false, codec);
    }

    /// Uses `codec` for the keys of type `K` in all repartition topics, so that they are partitioned like an input topic with that
    /// codec. That includes foreign-key subscriptions and regrouped tables. The keys of changelogs keep the type's own [`Codec`].
    ///
    /// Adding or changing it moves keys to other partitions, while their state stays behind. Reset an existing application first.
    pub fn internal_key_codec<K: Codec>(&self, codec: impl TopicCodec<K>) {
        self.internal_codec(true, codec);
    }

    fn internal_codec<T: Codec>(&self, is_key: bool, codec: impl TopicCodec<T>) {
        let type_ids = [TypeId::of::<T>(), TypeId::of::<Option<T>>()];
        lock(&self.0.0).internal_codecs.push(InternalCodec {
            is_key,
            type_ids,
            type_name: type_name::<T>(),
            transcoder: transcoder(codec),
        });
    }

    fn codec_source<K: Clone + 'static, V: Clone + 'static>(&self, topic: &str, read: Reader<K, V>, key_format: KeyFormat) -> Stream {
        let stream = self.0.source(
            topic,
            key_format.partitioning_length,
            Arc::new(move || Box::new(CodecSource { read: read.clone(), decoded: None })),
        );
        let mut graph = lock(&self.0.0);
        let topic = graph.topic(topic, TopicKind::External);
        graph.topics[topic].has_key_codec = key_format.has_codec;
        stream
    }
}

impl<K: Clone + 'static, V: Clone + 'static> KStream<K, V> {
    /// Like [`to`](Self::to), with the codecs `keys` and `values`. [`Plain`] stands for a type's own [`Codec`].
    pub fn to_with<C: TopicCodec<K>>(&self, topic: &str, keys: C, values: impl TopicCodec<V>) {
        let name = topic.to_owned();
        let encoder = stateless(move |context, message| {
            let ((key, value), mut headers) = (message.typed::<K, V>(), context.headers.clone());
            let key = encode_with::<K>(&keys, CodecContext::key(&name), &mut headers, &key)?;
            let value = encode_with::<V>(&values, CodecContext::value(&name), &mut headers, &value)?;
            Context { headers: &headers, ..context }.forward(&Change::new(key, value))
        });
        self.0.encoded_by(encoder).sink(topic, Partitioner::Key(C::partitioning_length, TypeId::of::<K>()));
    }
}

impl<K: Codec, V: Codec> KTable<K, V> {
    /// Like [`to`](Self::to), with the codecs `keys` and `values`. A deletion is written as null without calling `values`.
    pub fn to_with(&self, topic: &str, keys: impl TopicCodec<K>, values: impl TopicCodec<V>) {
        self.to_stream().to_with(topic, keys, Nullable::<V>(Arc::new(values)));
    }
}

/// Decodes a record of a topic to its key, value and event time.
type Reader<K, V> = Arc<dyn Fn(&str, &Incoming<'_>) -> Result<(K, V, i64)> + Send + Sync>;

struct CodecSource<K, V> {
    read: Reader<K, V>,
    decoded: Option<(K, V)>,
}

impl<K: Clone + 'static, V: Clone + 'static> Source for CodecSource<K, V> {
    fn decode(&mut self, topic: Topic<'_>, record: &Incoming<'_>) -> Result<i64> {
        let (key, value, time) = (self.read)(topic.name, record)?;
        self.decoded = Some((key, value));
        Ok(time)
    }

    fn emit(&mut self, context: Context<'_>) -> Result<()> {
        let (key, value) = self.decoded.take().expect("a record is decoded before it is processed");
        context.forward_typed(key, value)
    }
}

fn normalizer<K: Codec, V: Codec>(consumed: &Consumed<K, V>) -> Normalize {
    let nullable = consumed.nullable();
    Arc::new(move |topic, record| {
        let (key, value) = nullable.decode(topic, record)?;
        Ok(Change::new(encode(&key)?, encode(&value)?))
    })
}
