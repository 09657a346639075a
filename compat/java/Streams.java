import java.time.Duration;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.KeyValueStore;

/**
 * A Kafka Streams application that counts words, exactly once: the word of a record's value becomes its key,
 * which takes a repartition topic; the count is in a store with a changelog topic; each new count goes out.
 *
 * ADDR APPLICATION FROM TO FOLDER [NAME=VALUE…]  runs until it is told to end; says what state it is in, and
 *                                                the cause by which it cannot go on
 *
 * The setting global.table=TOPIC adds a global store of that topic.
 */
public class Streams {
    public static void main(String[] args) throws InterruptedException {
        Properties config = new Properties();
        config.putAll(Map.of("bootstrap.servers", args[0], "application.id", args[1], "state.dir", args[4],
            "processing.guarantee", "exactly_once_v2", "replication.factor", "1", "num.stream.threads", "2",
            "commit.interval.ms", "100", "statestore.cache.max.bytes", "0"));
        // Longer than a broker takes to come back: where the coordinator aborts by itself, the commit that follows
        // gets INVALID_TXN_STATE, by which an application of 4.4 ends (KAFKA-20785).
        config.put("producer.transaction.timeout.ms", "60000");
        config.put("main.consumer.session.timeout.ms", "6000");
        config.put("main.consumer.heartbeat.interval.ms", "500");
        config.put("consumer.auto.offset.reset", "earliest");
        for (int i = 5; i < args.length; i++) {
            String[] setting = args[i].split("=", 2);
            config.put(setting[0], setting[1]);
        }

        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(args[2], Consumed.with(Serdes.ByteArray(), Serdes.String()))
            .selectKey((key, word) -> word)
            .groupByKey(Grouped.with("word", Serdes.String(), Serdes.String()))
            .count(Materialized.<String, Long, KeyValueStore<Bytes, byte[]>>as("counts").withKeySerde(Serdes.String()).withValueSerde(Serdes.Long()))
            .toStream()
            .mapValues(count -> String.valueOf(count))
            .to(args[3], Produced.with(Serdes.String(), Serdes.String()));

        if (config.remove("global.table") instanceof String topic) {
            builder.globalTable(topic, Consumed.with(Serdes.String(), Serdes.String()), Materialized.as("global"));
        }

        CountDownLatch ended = new CountDownLatch(1);
        try (KafkaStreams streams = new KafkaStreams(builder.build(), config)) {
            streams.setStateListener((now, before) -> {
                System.out.println("state " + now);
                if (now == KafkaStreams.State.ERROR || now == KafkaStreams.State.NOT_RUNNING) ended.countDown();
            });
            streams.setUncaughtExceptionHandler(e -> {
                Throwable cause = e;
                while (cause.getCause() != null) cause = cause.getCause();
                System.out.println("cannot go on: " + cause.getClass().getSimpleName() + ": " + cause.getMessage());
                return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
            });
            Runtime.getRuntime().addShutdownHook(new Thread(() -> streams.close(Duration.ofSeconds(20))));
            streams.start();
            ended.await();
        }
    }
}
