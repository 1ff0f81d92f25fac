//! Stream processing for Milena and Apache Kafka.
