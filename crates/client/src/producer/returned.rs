//! Sends a record so that a failure returns it.

use std::fmt;

use super::{OwnedRecord, Producer, RecordMetadata};
use crate::Error;

/// A record that the broker has not acknowledged, and the reason. After a timeout, the record may be stored nevertheless.
///
/// `Debug` and `Display` show only the error, so that logs do not contain the record.
#[derive(Clone)]
pub struct Undelivered(Box<(Error, OwnedRecord)>);

impl Producer {
    /// Like [`send_owned`](Self::send_owned), but an error of this call or of the delivery contains the record, to retry or divert it.
    /// The record stays in memory until the returned future completes or is dropped, and does not count towards `buffer.memory`.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> milena_client::Result<()> {
    /// # let producer = milena_client::Producer::new(milena_client::ProducerConfig::new(milena_testkit::loopback_broker()))?;
    /// use milena_client::OwnedRecord;
    ///
    /// let delivery = producer.send_or_return(OwnedRecord::new("orders").value("paid")).await?;
    /// if let Err(undelivered) = delivery.await {
    ///     let (error, record) = undelivered.into_parts();
    ///     eprintln!("{error}");
    ///     producer.send_owned(record).await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn send_or_return(
        &self,
        record: OwnedRecord,
    ) -> Result<impl Future<Output = Result<RecordMetadata, Undelivered>> + Send + use<>, Undelivered> {
        let sent = self.send(record.as_record()).await;
        match sent {
            Ok(delivery) => Ok(async move { delivery.await.map_err(|error| Undelivered(Box::new((error, record)))) }),
            Err(error) => Err(Undelivered(Box::new((error, record)))),
        }
    }
}

impl Undelivered {
    /// Why the record was not acknowledged.
    pub fn error(&self) -> &Error {
        &self.0.0
    }

    /// The error and the record.
    pub fn into_parts(self) -> (Error, OwnedRecord) {
        *self.0
    }
}

impl From<Undelivered> for Error {
    fn from(undelivered: Undelivered) -> Self {
        undelivered.into_parts().0
    }
}

impl fmt::Debug for Undelivered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Undelivered").field(self.error()).finish_non_exhaustive()
    }
}

impl fmt::Display for Undelivered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.error(), f)
    }
}

impl std::error::Error for Undelivered {}
