import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.context.annotation.*;
import org.springframework.kafka.annotation.*;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.*;
import org.springframework.kafka.listener.*;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;
import org.springframework.util.backoff.FixedBackOff;

/** Two Spring listeners that fail until the file `fixed` exists: one with a plain dead-letter topic, and one with a retry topic. */
@EnableKafka
@Configuration(proxyBeanMethods = false)
public class Listeners {
    private static String bootstrap;

    public static void main(String[] arguments) {
        bootstrap = arguments[0];
        new AnnotationConfigApplicationContext(Listeners.class, Handlers.class);
    }

    @Bean
    KafkaTemplate<String, String> kafkaTemplate() {
        Map<String, Object> options = Map.of("bootstrap.servers", bootstrap, "linger.ms", 0);
        return new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(options, new StringSerializer(), new StringSerializer()));
    }

    @Bean
    ConcurrentKafkaListenerContainerFactory<String, String> kafkaListenerContainerFactory(KafkaTemplate<String, String> template) {
        // After a failure, Spring fetches the rest of the poll again.
        Map<String, Object> options =
            Map.of("bootstrap.servers", bootstrap, "auto.offset.reset", "earliest", "max.poll.records", 1, "fetch.max.wait.ms", 100);
        var factory = new ConcurrentKafkaListenerContainerFactory<String, String>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(options, new StringDeserializer(), new StringDeserializer()));
        factory.setCommonErrorHandler(new DefaultErrorHandler(new DeadLetterPublishingRecoverer(template), new FixedBackOff(0, 0)));
        // A retry topic is resumed only between polls.
        factory.getContainerProperties().setPollTimeout(100);
        return factory;
    }

    @Bean
    ThreadPoolTaskScheduler scheduler() {
        return new ThreadPoolTaskScheduler();
    }

    public static class Handlers {
        @KafkaListener(id = "plain", topics = "orders")
        public void plain(ConsumerRecord<String, String> record) {
            if (!Files.exists(Path.of("fixed"))) {
                throw new IllegalStateException("cannot process " + record.key());
            }
            var headers = Arrays.stream(record.headers().toArray()).map(Header::key).toList();
            System.out.println("processed " + record.topic() + " " + record.partition() + " " + record.key() + " " + headers);
        }

        @RetryableTopic(attempts = "2", backOff = @BackOff(delay = 1), autoCreateTopics = "false",
            autoStartDltHandler = "false", kafkaTemplate = "kafkaTemplate")
        @KafkaListener(id = "retrying", topics = "payments")
        public void retrying(ConsumerRecord<String, String> record) {
            plain(record);
        }
    }
}
