import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.security.token.delegation.DelegationToken;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The client side of security.py, which passes the ports and paths as system properties. */
public final class Logins {
    private static final String PACKAGE = "org.apache.kafka.common.security.";
    private static final String STORES = System.getProperty("stores") + "/";
    private static int failures;

    private interface Check {
        void run() throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        String subject = Files.readString(Path.of(STORES, "subject.txt")).stripTrailing();
        for (String version : List.of("TLSv1.2", "TLSv1.3")) {
            for (String kind : List.of("JKS", "PKCS12", "PEM")) {
                check(kind + " " + version, () -> logsInAs(subject, with(mutualTls(kind), "ssl.enabled.protocols", version)));
            }
        }
        Map<String, Object> plain = password("PLAIN", "ann", "secret", "");
        check("PLAIN", () -> logsInAs("ann", plain));
        check("PLAIN with a wrong password", () -> refused(password("PLAIN", "ann", "wrong", "")));
        for (ScramMechanism mechanism : List.of(ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512)) {
            check(mechanism.mechanismName(), () -> scram(plain, mechanism));
        }
        check("OAUTHBEARER", () -> logsInAs("oauth-user", oauth("kafka")));
        check("OAUTHBEARER with a wrong audience", () -> refused(oauth("other")));
        check("delegation token", () -> token(plain));
        check("re-authentication", () -> reauthenticates(plain));
        System.exit(failures);
    }

    private static void check(String name, Check check) {
        try {
            check.run();
            System.out.println("ok " + name);
        } catch (Exception | AssertionError error) {
            System.out.println("FAIL " + name + ": " + error);
            failures++;
        }
    }

    private static void require(boolean condition, Object otherwise) {
        if (!condition) {
            throw new AssertionError(otherwise);
        }
    }

    private static Map<String, Object> with(Map<String, Object> base, String... pairs) {
        Map<String, Object> config = new HashMap<>(base);
        for (int i = 0; i < pairs.length; i += 2) {
            config.put(pairs[i], pairs[i + 1]);
        }
        return config;
    }

    private static Map<String, Object> listener(String name, String protocol) {
        return Map.of("bootstrap.servers", "localhost:" + System.getProperty(name), "security.protocol", protocol);
    }

    private static Map<String, Object> mutualTls(String kind) {
        Map<String, Object> config = with(listener(kind, "SSL"), "ssl.keystore.type", kind, "ssl.truststore.type", kind);
        return switch (kind) {
            case "JKS" -> with(config, "ssl.keystore.location", STORES + "key.jks", "ssl.keystore.password", "st\u00f6re-secret",
                "ssl.key.password", "key-secret", "ssl.truststore.location", STORES + "trust.jks");
            case "PKCS12" -> with(config, "ssl.keystore.location", STORES + "key.p12", "ssl.keystore.password", "store-secret",
                "ssl.truststore.location", STORES + "trust.p12", "ssl.truststore.password", "store-secret");
            default -> with(config, "ssl.keystore.location", STORES + "legacy.pem", "ssl.key.password", "key-secret",
                "ssl.truststore.location", STORES + "ca.pem");
        };
    }

    private static Map<String, Object> sasl(String mechanism, String jaas) {
        return with(listener("SASL", "SASL_SSL"), "ssl.truststore.location", STORES + "trust.jks", "sasl.mechanism", mechanism,
            "sasl.jaas.config", PACKAGE + jaas + ";");
    }

    private static Map<String, Object> password(String mechanism, String user, String password, String more) {
        String module = mechanism.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
        return sasl(mechanism, "%s required username=\"%s\" password=\"%s\" %s".formatted(module, user, password, more));
    }

    private static Map<String, Object> oauth(String scope) {
        return with(sasl("OAUTHBEARER", "oauthbearer.OAuthBearerLoginModule required clientId=id clientSecret=secret scope=" + scope),
            "sasl.login.callback.handler.class", PACKAGE + "oauthbearer.OAuthBearerLoginCallbackHandler",
            "sasl.oauthbearer.token.endpoint.url", System.getProperty("provider"));
    }

    /** The owner of a new delegation token shows which principal the broker sees. */
    private static void logsInAs(String user, Map<String, Object> config) throws Exception {
        try (Admin admin = Admin.create(config)) {
            String owner = admin.createDelegationToken().delegationToken().get().tokenInfo().owner().getName();
            require(owner.equals(user), "logged in as " + owner);
        }
        roundTrip(config);
    }

    private static void roundTrip(Map<String, Object> config) throws Exception {
        TopicPartition partition = new TopicPartition("logins", 0);
        byte[] value = new byte[200_000];
        Arrays.fill(value, (byte) config.hashCode());
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
             var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            long offset = producer.send(new ProducerRecord<>(partition.topic(), 0, null, value)).get().offset();
            consumer.assign(List.of(partition));
            consumer.seek(partition, offset);
            require(Arrays.equals(consumer.poll(Duration.ofSeconds(30)).iterator().next().value(), value), "another value came back");
        }
    }

    private static void refused(Map<String, Object> config) throws Exception {
        try (Admin admin = Admin.create(config)) {
            throw new AssertionError("served: " + admin.describeCluster().clusterId().get());
        } catch (ExecutionException error) {
            require(error.getCause() instanceof AuthenticationException, error);
        }
    }

    private static void scram(Map<String, Object> operator, ScramMechanism mechanism) throws Exception {
        try (Admin admin = Admin.create(operator)) {
            var upsertion = new UserScramCredentialUpsertion("bob", new ScramCredentialInfo(mechanism, 4096), "secret");
            admin.alterUserScramCredentials(List.of(upsertion)).all().get();
        }
        logsInAs("bob", password(mechanism.mechanismName(), "bob", "secret", ""));
        refused(password(mechanism.mechanismName(), "bob", "wrong", ""));
    }

    private static void token(Map<String, Object> owner) throws Exception {
        try (Admin admin = Admin.create(owner)) {
            DelegationToken token = admin.createDelegationToken().delegationToken().get();
            var holder = password("SCRAM-SHA-256", token.tokenInfo().tokenId(), token.hmacAsBase64String(), "tokenauth=true");
            roundTrip(holder);
            admin.renewDelegationToken(token.hmac()).expiryTimestamp().get();
            require(admin.describeDelegationToken().delegationTokens().get().contains(token), "the token is not described");
            admin.expireDelegationToken(token.hmac()).expiryTimestamp().get();
            refused(holder);
        }
    }

    private static void reauthenticates(Map<String, Object> config) throws Exception {
        try (Admin admin = Admin.create(config)) {
            admin.describeCluster().clusterId().get();
            admin.describeCluster().clusterId().get();
            Thread.sleep(3100);
            admin.describeCluster().clusterId().get();
            List<Object> counts = new ArrayList<>();
            admin.metrics().forEach((name, metric) -> {
                if (name.name().equals("successful-reauthentication-total")) {
                    counts.add(metric.metricValue());
                }
            });
            require(counts.size() == 1 && (Double) counts.get(0) >= 1, "re-authentications: " + counts);
        }
    }
}
