import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.Scanner;
import java.util.StringJoiner;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;

import org.HdrHistogram.HistogramIterationValue;
import org.HdrHistogram.Recorder;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * A producer, a tailing consumer group and a group that reads a backlog, on Apache Kafka's Java client.
 * Each input line is a command, and each response is one line of JSON. See sustained_client.go.
 */
public class Sustained {
    static final int UNLIMITED = -1;
    static final long MILLISECOND = 1_000_000;
    static final Duration POLL_TIMEOUT = Duration.ofMillis(100);
    static final int SIGNIFICANT_DIGITS = 2;

    final String address;
    final String topic;
    final int recordBytes;
    final long lagLimit;

    final KafkaProducer<byte[], byte[]> producer;
    final Thread producing = new Thread(this::produce);
    final Thread tailing = new Thread(this::tail);
    final Thread catchingUp = new Thread(this::catchUp);

    final AtomicLong acknowledged = new AtomicLong();
    final Recorder produceMicros = new Recorder(SIGNIFICANT_DIGITS);
    final Recorder endToEndMicros = new Recorder(SIGNIFICANT_DIGITS);

    // Each of these has one writer.
    volatile int rate;
    volatile boolean closed;
    volatile long sent;
    volatile long consumed;
    volatile long heldNanos;
    volatile long backlogRead;
    volatile boolean caughtUp;

    KafkaConsumer<byte[], byte[]> backlogConsumer;
    Map<TopicPartition, Long> backlogEnds;

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        Scanner input = new Scanner(System.in);
        Sustained load = null;
        while (input.hasNextLine()) {
            String[] command = input.nextLine().trim().split(" +");
            switch (command[0]) {
                case "open" -> load = new Sustained(command);
                case "rate" -> load.rate = Integer.parseInt(command[1]);
                case "mark" -> load.markBacklog();
                case "catchup" -> load.catchingUp.start();
                case "close" -> load.close();
                case "sample" -> { }
                default -> throw new IllegalArgumentException("unknown command " + command[0]);
            }
            System.out.println(load.sample());
        }
        System.exit(0);
    }

    /** Ends the process, because a run with a failed record has no valid result. */
    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    /** The command is: open ADDRESS TOPIC RECORD-BYTES LAG-LIMIT [PRODUCER-PROPERTY=VALUE]... */
    Sustained(String[] command) {
        address = command[1];
        topic = command[2];
        recordBytes = Integer.parseInt(command[3]);
        lagLimit = Long.parseLong(command[4]);

        Properties properties = new Properties();
        properties.put("bootstrap.servers", address);
        for (int i = 5; i < command.length; i++) {
            String[] property = command[i].split("=", 2);
            properties.put(property[0], property[1]);
        }
        producer = new KafkaProducer<>(properties, new ByteArraySerializer(), new ByteArraySerializer());
        producing.start();
        tailing.start();
    }

    KafkaConsumer<byte[], byte[]> newConsumer(String role) {
        Properties properties = new Properties();
        properties.put("bootstrap.servers", address);
        properties.put("group.id", topic + "-" + role);
        properties.put("auto.offset.reset", "earliest");
        return new KafkaConsumer<>(properties, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    void produce() {
        byte[] value = new byte[recordBytes];
        new Random(1).nextBytes(value);
        while (!closed) {
            if (rate == UNLIMITED) {
                sendUnlessLagging(value);
            } else {
                sendAtRate(value, rate);
            }
        }
    }

    /** Sends one record, or waits for the consumer, so that the rate is one at which it keeps up. */
    void sendUnlessLagging(byte[] value) {
        long now = System.nanoTime();
        if (acknowledged.get() - consumed < lagLimit) {
            send(value, now);
            return;
        }
        LockSupport.parkNanos(MILLISECOND);
        heldNanos += System.nanoTime() - now;
    }

    /**
     * Sends each millisecond's share of the records until the rate changes. Latency counts from the time
     * at which a record was due, so a blocked producer does not hide the delay of later records.
     */
    void sendAtRate(byte[] value, int perSecond) {
        long start = System.nanoTime();
        long count = 0;
        for (long tick = 1; rate == perSecond && !closed; tick++) {
            long due = start + tick * MILLISECOND;
            while (System.nanoTime() < due) {
                LockSupport.parkNanos(due - System.nanoTime());
            }
            for (; count < tick * perSecond / 1000; count++) {
                send(value, due);
            }
        }
    }

    void send(byte[] value, long due) {
        ByteBuffer.wrap(value).putLong(due); // the producer copies the value before it returns
        sent++;
        producer.send(new ProducerRecord<>(topic, value), (metadata, error) -> {
            if (error != null) {
                fail(error);
            }
            produceMicros.recordValue((System.nanoTime() - due) / 1000);
            acknowledged.incrementAndGet();
        });
    }

    void tail() {
        try (KafkaConsumer<byte[], byte[]> consumer = newConsumer("tail")) {
            consumer.subscribe(List.of(topic));
            while (!closed) {
                ConsumerRecords<byte[], byte[]> records = consumer.poll(POLL_TIMEOUT);
                long now = System.nanoTime();
                for (ConsumerRecord<byte[], byte[]> record : records) {
                    endToEndMicros.recordValue((now - ByteBuffer.wrap(record.value()).getLong()) / 1000);
                }
                consumed += records.count();
            }
        }
    }

    /** Makes the records that the topic has now the backlog. */
    void markBacklog() {
        backlogConsumer = newConsumer("backlog");
        List<TopicPartition> partitions = backlogConsumer.partitionsFor(topic).stream()
            .map(info -> new TopicPartition(topic, info.partition()))
            .toList();
        backlogEnds = new HashMap<>(backlogConsumer.endOffsets(partitions));
        backlogEnds.values().removeIf(end -> end == 0);
    }

    /** Reads the backlog. It pauses each partition at the mark, because later records are in the page cache. */
    void catchUp() {
        backlogConsumer.subscribe(List.of(topic));
        while (!closed && !backlogEnds.isEmpty()) {
            ConsumerRecords<byte[], byte[]> records = backlogConsumer.poll(POLL_TIMEOUT);
            for (TopicPartition partition : records.partitions()) {
                long end = backlogEnds.getOrDefault(partition, 0L);
                List<ConsumerRecord<byte[], byte[]>> some = records.records(partition);
                long next = some.get(some.size() - 1).offset() + 1;
                backlogRead += Math.min(next, end) - Math.min(some.get(0).offset(), end);
                if (next >= end) {
                    backlogEnds.remove(partition);
                    backlogConsumer.pause(List.of(partition));
                }
            }
        }
        caughtUp = backlogEnds.isEmpty();
    }

    void close() throws InterruptedException {
        closed = true;
        producing.join();
        tailing.join();
        catchingUp.join();
        producer.close();
        if (backlogConsumer != null) {
            backlogConsumer.close();
        }
    }

    /** Returns the counters since the start, and the latencies since the previous sample. */
    String sample() {
        return "{\"Sent\":" + sent
            + ",\"Acknowledged\":" + acknowledged.get()
            + ",\"Consumed\":" + consumed
            + ",\"Held\":" + heldNanos
            + ",\"BacklogRead\":" + backlogRead
            + ",\"CaughtUp\":" + caughtUp
            + ",\"Produce\":" + counts(produceMicros)
            + ",\"EndToEnd\":" + counts(endToEndMicros)
            + "}";
    }

    static String counts(Recorder recorder) {
        StringJoiner object = new StringJoiner(",", "{", "}");
        for (HistogramIterationValue bucket : recorder.getIntervalHistogram().recordedValues()) {
            object.add("\"" + bucket.getValueIteratedTo() + "\":" + bucket.getCountAtValueIteratedTo());
        }
        return object.toString();
    }
}
