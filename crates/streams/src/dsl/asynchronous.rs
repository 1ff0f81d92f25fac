//! The operators of `KStream` that call async code.

use std::any::Any;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use super::KStream;
use crate::operator::stateless;
use crate::task::{Outcome, Start};
use crate::{BoxError, Error};

/// The limits of an async operator, such as [`KStream::map_values_async`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AsyncLimits {
    pub(crate) concurrency: usize,
    pub(crate) timeout: Duration,
}

impl AsyncLimits {
    /// In each task, at most `concurrency` calls run at a time. A call that runs for longer than `timeout` is dropped, and its record
    /// goes to the [processing error handler](crate::StreamsConfig::on_processing_error). Neither may be 0.
    pub fn new(concurrency: usize, timeout: Duration) -> Self {
        Self { concurrency, timeout }
    }
}

/// Async operators. Their calls run concurrently, and their results follow in the order of the input.
///
/// The futures run on a tokio runtime of the instance. A commit waits for all calls that have been made, so both processing guarantees
/// cover the results. The calls themselves are side effects: they repeat after a failure.
impl<K: Clone + 'static, V: Clone + 'static> KStream<K, V> {
    /// Replaces each value by the output of a future.
    ///
    /// ```
    /// use std::time::Duration;
    /// use milena_streams::{AsyncLimits, Record, StreamsBuilder, TestDriver};
    ///
    /// let builder = StreamsBuilder::new();
    /// let limits = AsyncLimits::new(100, Duration::from_secs(30));
    /// let delayed = builder.stream::<(), u64>("delays").map_values_async(limits, |_, millis| async move {
    ///     tokio::time::sleep(Duration::from_millis(millis)).await;
    ///     millis
    /// });
    /// delayed.to("done");
    ///
    /// let mut driver = TestDriver::new(&builder.build()?)?;
    /// driver.pipe_all("delays", [20_u64, 1].map(|millis| Record::new((), millis, 0)))?;
    /// assert_eq!(driver.read::<(), u64>("done")?[0].value, 20);
    /// # Ok::<(), milena_streams::Error>(())
    /// ```
    pub fn map_values_async<R, F>(&self, limits: AsyncLimits, map: impl Fn(K, V) -> F + Send + Sync + 'static) -> KStream<K, R>
    where
        R: Clone + Send + 'static,
        F: Future<Output = R> + Send + 'static,
    {
        self.call("KSTREAM-MAPVALUES-ASYNC", limits, map, |value| Ok::<_, Infallible>([value]))
    }

    /// Like [`map_values_async`](Self::map_values_async). An error goes to the
    /// [processing error handler](crate::StreamsConfig::on_processing_error), in its record's turn.
    pub fn try_map_values_async<R, E, F>(&self, limits: AsyncLimits, map: impl Fn(K, V) -> F + Send + Sync + 'static) -> KStream<K, R>
    where
        R: Clone + Send + 'static,
        E: Into<BoxError> + 'static,
        F: Future<Output = Result<R, E>> + Send + 'static,
    {
        self.call("KSTREAM-MAPVALUES-ASYNC", limits, map, |result| result.map(|value| [value]))
    }

    /// Replaces each record by any number with its key. A future that gives an `Option` filters and maps.
    pub fn flat_map_values_async<R, I, F>(&self, limits: AsyncLimits, map: impl Fn(K, V) -> F + Send + Sync + 'static) -> KStream<K, R>
    where
        R: Clone + 'static,
        I: IntoIterator<Item = R> + Send + 'static,
        F: Future<Output = I> + Send + 'static,
    {
        self.call("KSTREAM-FLATMAPVALUES-ASYNC", limits, map, Ok::<I, Infallible>)
    }

    /// Like [`flat_map_values_async`](Self::flat_map_values_async), with errors as in [`try_map_values_async`](Self::try_map_values_async).
    pub fn try_flat_map_values_async<R, I, E, F>(
        &self,
        limits: AsyncLimits,
        map: impl Fn(K, V) -> F + Send + Sync + 'static,
    ) -> KStream<K, R>
    where
        R: Clone + 'static,
        I: IntoIterator<Item = R> + Send + 'static,
        E: Into<BoxError> + 'static,
        F: Future<Output = Result<I, E>> + Send + 'static,
    {
        self.call("KSTREAM-FLATMAPVALUES-ASYNC", limits, map, |result| result)
    }

    /// Runs a future for each record, and ends the stream. A record's offset is committed only after its call has ended.
    pub fn for_each_async<F>(&self, limits: AsyncLimits, action: impl Fn(K, V) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        drop(self.call("KSTREAM-FOREACH-ASYNC", limits, action, |()| Ok::<_, Infallible>(None::<()>)));
    }

    /// Like [`for_each_async`](Self::for_each_async), with errors as in [`try_map_values_async`](Self::try_map_values_async).
    pub fn try_for_each_async<E, F>(&self, limits: AsyncLimits, action: impl Fn(K, V) -> F + Send + Sync + 'static)
    where
        E: Into<BoxError> + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        drop(self.call("KSTREAM-FOREACH-ASYNC", limits, action, |result| result.map(|()| None::<()>)));
    }

    /// `finish` turns the output of a future into the values to forward.
    fn call<R, I, E, F>(
        &self,
        prefix: &str,
        limits: AsyncLimits,
        map: impl Fn(K, V) -> F + Send + Sync + 'static,
        finish: fn(F::Output) -> Result<I, E>,
    ) -> KStream<K, R>
    where
        R: Clone + 'static,
        I: IntoIterator<Item = R> + Send + 'static,
        E: Into<BoxError> + 'static,
        F: Future + Send + 'static,
    {
        let is_invalid = limits.concurrency == 0 || limits.timeout.is_zero();
        self.0.builder.report(is_invalid.then(|| "the concurrency and the timeout of an async operator must not be 0".into()));
        let map = Arc::new(map);
        let caller = stateless(move |context, message| {
            let (key, value) = message.typed::<K, V>();
            let (map, argument) = (map.clone(), key.clone());
            let start: Start = Box::new(move || {
                let future = map(argument, value);
                Box::pin(async move {
                    let values = finish(future.await).map_err(|error| Error::application(error.into()))?;
                    Ok(Box::new(values) as Box<dyn Any + Send>)
                })
            });
            context.task.pipeline.as_ref().expect("a task with an async operator has a pipeline").call(context, limits, key, start);
            Ok(())
        });
        let receiver = stateless(|context, message| {
            let (key, outcome) = message.typed::<K, Outcome>();
            outcome.take::<I>()?.into_iter().try_for_each(|value| context.forward_typed(key.clone(), value))
        });
        KStream::new(self.0.then_async(prefix, caller, receiver))
    }
}
