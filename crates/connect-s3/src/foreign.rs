//! The options of Confluent's S3 sink that this connector does not implement.

use milena_connect_api::support::ForeignOption;

const DEFAULT_CHAINS: &[&str] = &[
    "DefaultAWSCredentialsProviderChain",
    "com.amazonaws.auth.DefaultAWSCredentialsProviderChain",
    "software.amazon.awssdk.auth.credentials.DefaultCredentialsProvider",
];
const CREDENTIALS: &str = "set aws.access.key.id and aws.secret.access.key, or give the worker the role";
const SCHEMA_CACHE: &str = "only the last schema is cached";
const FOR_HIVE: &str = "the S3 sink does not use Hive";
const NEEDS_REFUSED: &str = "it applies only together with an option that is refused";
const BUFFERS: &str = "store.buffer.bytes bounds the open objects";

pub(super) const OPTIONS: &[ForeignOption] = &[
    ForeignOption::only("s3.credentials.provider.class", DEFAULT_CHAINS, CREDENTIALS),
    ForeignOption::refused("s3.credentials.provider.*", CREDENTIALS),
    ForeignOption::refused("s3.acl.canned", "grant access with a bucket policy, and let the bucket's owner own its objects"),
    ForeignOption::refused("s3.sse.customer.key", "use s3.ssea.name=aws:kms with s3.sse.kms.key.id"),
    ForeignOption::refused("s3.proxy.*", "set HTTPS_PROXY in the worker's environment"),
    ForeignOption::only("s3.object.tagging", &["false"], "select objects by their prefix; their names have the partition and first offset"),
    ForeignOption::only("store.kafka.keys", &["false"], "objects hold only values; have the producer put the key into the value"),
    ForeignOption::only("store.kafka.headers", &["false"], "objects hold only values; have the producer put the headers into the value"),
    ForeignOption::only("schema.compatibility", &["NONE"], "records keep their own schemas; set NONE, and merge schemas when reading"),
    ForeignOption::only("s3.schema.partition.affix.type", &["NONE"], "route each schema to its own topic, or use FieldPartitioner"),
    ForeignOption::only("directory.delim", &["/"], "put other delimiters into path.format"),
    ForeignOption::only("allow.optional.map.keys", &["false"], "remove it; only a map key that is null makes a record bad"),
    ForeignOption::only("report.null.values.to.dlq", &["false"], "set behavior.on.null.values=fail and errors.tolerance=all"),
    ForeignOption::only("hive.integration", &["false"], "define the table over the directories instead"),
    ForeignOption::harmless("hive.*", FOR_HIVE),
    ForeignOption::harmless("schema.generator.class", FOR_HIVE),
    ForeignOption::harmless("s3.object.tagging.key.value.pairs", NEEDS_REFUSED),
    ForeignOption::harmless("s3.object.behavior.on.tagging.error", NEEDS_REFUSED),
    ForeignOption::harmless("keys.format.class", NEEDS_REFUSED),
    ForeignOption::harmless("headers.format.class", NEEDS_REFUSED),
    ForeignOption::harmless("tombstone.encoded.partition", NEEDS_REFUSED),
    ForeignOption::harmless("enhanced.avro.schema.support", "it concerns the enums and unions that only AvroConverter creates"),
    ForeignOption::harmless("schema.cache.size", SCHEMA_CACHE),
    ForeignOption::harmless("schemas.cache.config", SCHEMA_CACHE),
    ForeignOption::harmless("s3.elastic.buffer.*", BUFFERS),
    ForeignOption::harmless("partitioner.max.open.files", BUFFERS),
    ForeignOption::harmless("rotate.file.on.partition.change", "a record for another directory closes no object"),
    ForeignOption::harmless("enable.conditional.writes", "store.conditional.writes is on by default"),
    ForeignOption::harmless("max.files.scan.limit", "a restarted task finds its objects by their names"),
    ForeignOption::harmless("max.write.duration.ms", "the records of one poll are only buffered"),
    ForeignOption::harmless("retry.backoff.ms", "errors.restart.backoff.ms delays the restart after a failed upload"),
    ForeignOption::harmless("shutdown.timeout.ms", "task.shutdown.graceful.timeout.ms bounds the last upload"),
    ForeignOption::harmless("s3.http.send.expect.continue", "requests are sent whole"),
    ForeignOption::harmless("s3.wan.mode", "the same bucket is reached without transfer acceleration"),
];
