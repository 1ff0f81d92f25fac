/* crates/client/examples/throughput.rs on librdkafka, with its batch consume call:
 * throughput produce|consume HOST:PORT TOPIC RECORDS SIZE [NAME=VALUE]... */
#include <librdkafka/rdkafka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { TIMEOUT_MS = 30000, POLL_RECORDS = 500 };

static void fail(const char *why) {
    fprintf(stderr, "%s\n", why);
    exit(1);
}

static void on_delivery(rd_kafka_t *client, const rd_kafka_message_t *message, void *opaque) {
    if (message->err) fail(rd_kafka_err2str(message->err));
}

static void set(rd_kafka_conf_t *conf, const char *name, const char *value) {
    char error[512];
    if (rd_kafka_conf_set(conf, name, value, error, sizeof error) != RD_KAFKA_CONF_OK) fail(error);
}

static void produce(rd_kafka_t *client, rd_kafka_topic_t *topic, long records, size_t size) {
    char *value = memset(malloc(size), 'x', size);
    for (long sent = 0; sent < records; sent++) {
        if (rd_kafka_produce(topic, RD_KAFKA_PARTITION_UA, RD_KAFKA_MSG_F_COPY | RD_KAFKA_MSG_F_BLOCK, value, size, NULL, 0, NULL)) {
            fail(rd_kafka_err2str(rd_kafka_last_error()));
        }
    }
    if (rd_kafka_flush(client, TIMEOUT_MS)) fail("the flush timed out");
    rd_kafka_poll(client, 0);
    free(value);
}

static void consume(rd_kafka_t *client, rd_kafka_topic_t *topic, long records, size_t size) {
    const struct rd_kafka_metadata *metadata;
    if (rd_kafka_metadata(client, 0, topic, &metadata, TIMEOUT_MS)) fail("no metadata");
    rd_kafka_queue_t *queue = rd_kafka_queue_new(client);
    for (int partition = 0; partition < metadata->topics[0].partition_cnt; partition++) {
        rd_kafka_consume_start_queue(topic, partition, RD_KAFKA_OFFSET_BEGINNING, queue);
    }
    size_t bytes = 0;
    for (long left = records; left > 0;) {
        rd_kafka_message_t *messages[POLL_RECORDS];
        ssize_t count = rd_kafka_consume_batch_queue(queue, TIMEOUT_MS, messages, left < POLL_RECORDS ? left : POLL_RECORDS);
        if (count <= 0) fail("records are missing");
        for (ssize_t index = 0; index < count; index++) {
            if (messages[index]->err) fail(rd_kafka_err2str(messages[index]->err));
            bytes += messages[index]->len;
            rd_kafka_message_destroy(messages[index]);
        }
        left -= count;
    }
    if (bytes != records * size) fail("the records have the wrong size");
}

int main(int argc, char **argv) {
    if (argc < 6) fail("usage: throughput produce|consume HOST:PORT TOPIC RECORDS SIZE [NAME=VALUE]...");
    int producing = strcmp(argv[1], "produce") == 0;
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    set(conf, "bootstrap.servers", argv[2]);
    set(conf, "enable.metrics.push", "false");
    for (int index = 6; index < argc; index++) {
        char *value = strchr(argv[index], '=');
        if (!value) fail("a property must be NAME=VALUE");
        *value = '\0';
        set(conf, argv[index], value + 1);
    }
    if (producing) {
        /* Like the Rust program, it hears only of failures, which spares librdkafka a report for each record. */
        set(conf, "delivery.report.only.error", "true");
        rd_kafka_conf_set_dr_msg_cb(conf, on_delivery);
    }
    char error[512];
    rd_kafka_t *client = rd_kafka_new(producing ? RD_KAFKA_PRODUCER : RD_KAFKA_CONSUMER, conf, error, sizeof error);
    if (!client) fail(error);
    (producing ? produce : consume)(client, rd_kafka_topic_new(client, argv[3], NULL), atol(argv[4]), atol(argv[5]));
    return 0;
}
