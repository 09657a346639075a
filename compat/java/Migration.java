import java.io.FileReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The clients that keep running during a migration, with Kafka's default timeouts.
 *
 * PROPERTIES PROTOCOL STOP
 *
 * An idempotent producer writes consecutive numbers to the topic orders. A group copies them to the topic copies in
 * transactions, and aborts some. A second group, with the group protocol PROTOCOL, checks that each arrives once and in
 * order. Any exception ends the program with exit code 1. It prints "running", and "slow MILLISECONDS" for each write that
 * is the slowest so far. When the file STOP exists, it waits for the last number and prints "done COUNT".
 */
public class Migration {
    static final int PARTITIONS = 3;
    static final int PAUSE_MS = 25;
    static final int ABORT_EVERY = 7;

    static final Properties common = new Properties();
    static final AtomicLong read = new AtomicLong();
    static final AtomicLong slowest = new AtomicLong();

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> fail(e));
        common.load(new FileReader(args[0]));
        new Thread(Migration::copy).start();
        new Thread(() -> check(args[1])).start();
        long written = produce(Path.of(args[2]));
        while (read.get() < written) Thread.sleep(PAUSE_MS);
        System.out.println("done " + written);
        Runtime.getRuntime().halt(0);
    }

    static void fail(Throwable e) {
        e.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    static Properties with(Map<String, String> settings) {
        Properties all = new Properties();
        all.putAll(common);
        all.putAll(settings);
        return all;
    }

    static KafkaProducer<String, String> producer(Map<String, String> settings) {
        return new KafkaProducer<>(with(settings), new StringSerializer(), new StringSerializer());
    }

    static KafkaConsumer<String, String> consumer(String group, String protocol, String topic) {
        Properties settings = with(Map.of("group.id", group, "group.protocol", protocol, "isolation.level", "read_committed",
            "auto.offset.reset", "earliest", "enable.auto.commit", "false"));
        KafkaConsumer<String, String> c = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        c.subscribe(List.of(topic));
        return c;
    }

    static long produce(Path stop) throws InterruptedException {
        long n = 0;
        try (KafkaProducer<String, String> p = producer(Map.of("enable.idempotence", "true"))) {
            for (; !Files.exists(stop); n++) {
                long sent = System.nanoTime();
                p.send(new ProducerRecord<>("orders", (int) (n % PARTITIONS), null, String.valueOf(n)), (metadata, e) -> {
                    if (e != null) fail(e);
                    long ms = (System.nanoTime() - sent) / 1_000_000;
                    // The first writes wait for the JVM and for the internal topics.
                    if (read.get() > 0 && ms > slowest.getAndAccumulate(ms, Math::max)) System.out.println("slow " + ms);
                });
                Thread.sleep(PAUSE_MS);
            }
        }
        return n;
    }

    static void copy() {
        KafkaProducer<String, String> p = producer(Map.of("transactional.id", "copier"));
        KafkaConsumer<String, String> c = consumer("copier", "classic", "orders");
        p.initTransactions();
        for (long round = 1; ; round++) {
            sleep(4 * PAUSE_MS);
            ConsumerRecords<String, String> records = c.poll(Duration.ofMillis(200));
            if (records.isEmpty()) continue;
            if (round % ABORT_EVERY == 0) {
                p.beginTransaction();
                for (ConsumerRecord<String, String> r : records) p.send(new ProducerRecord<>("copies", r.partition(), null, "-1"));
                p.flush();
                p.abortTransaction();
            }
            Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
            p.beginTransaction();
            for (ConsumerRecord<String, String> r : records) {
                p.send(new ProducerRecord<>("copies", r.partition(), null, r.value()));
                offsets.put(new TopicPartition(r.topic(), r.partition()), new OffsetAndMetadata(r.offset() + 1));
            }
            p.sendOffsetsToTransaction(offsets, c.groupMetadata());
            p.commitTransaction();
        }
    }

    static void check(String protocol) {
        KafkaConsumer<String, String> c = consumer("checker", protocol, "copies");
        long[] next = new long[PARTITIONS];
        for (int i = 0; i < PARTITIONS; i++) next[i] = i;
        while (true) {
            ConsumerRecords<String, String> records = c.poll(Duration.ofMillis(200));
            for (ConsumerRecord<String, String> r : records) {
                if (Long.parseLong(r.value()) != next[r.partition()]) {
                    throw new IllegalStateException("expected " + next[r.partition()] + ", got " + r);
                }
                next[r.partition()] += PARTITIONS;
            }
            if (records.isEmpty()) continue;
            c.commitSync();
            if (read.getAndAdd(records.count()) == 0) System.out.println("running");
        }
    }

    static void sleep(long ms) {
        try {
            Thread.sleep(ms);
        } catch (InterruptedException e) {
            fail(e);
        }
    }
}
