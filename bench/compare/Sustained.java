import java.io.FileReader;
import java.io.IOException;
import java.io.Reader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.Scanner;
import java.util.StringJoiner;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;

import org.HdrHistogram.HistogramIterationValue;
import org.HdrHistogram.Recorder;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.RetriableCommitFailedException;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Drives Apache Kafka's Java clients. Each input line is a command, and each response is one line of
 * JSON. See sustained_client.go.
 */
public class Sustained {
    static final Duration POLL_TIMEOUT = Duration.ofMillis(100);

    interface Clients {
        /** Returns the counters since the start, and any latencies since the previous sample. */
        String sample();

        void close() throws InterruptedException;
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        Scanner input = new Scanner(System.in);
        Clients clients = null;
        while (input.hasNextLine()) {
            String[] command = input.nextLine().trim().split(" +");
            switch (command[0]) {
                case "open" -> clients = new Load(command);
                case "rate" -> ((Load) clients).rate = Integer.parseInt(command[1]);
                case "mark" -> clients = new Backlog(connection(command[1], command[3]), command[2]);
                case "catchup" -> ((Backlog) clients).reading.start();
                case "close" -> clients.close();
                case "sample" -> { }
                default -> throw new IllegalArgumentException("unknown command " + command[0]);
            }
            System.out.println(clients.sample());
        }
        System.exit(0);
    }

    /** Ends the process, because a run with a failed record has no valid result. */
    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    /** Returns the properties that all clients share. The file has the login, and is "-" if there is none. */
    static Properties connection(String address, String file) throws IOException {
        Properties properties = new Properties();
        if (!file.equals("-")) {
            try (Reader reader = new FileReader(file)) {
                properties.load(reader);
            }
        }
        properties.put("bootstrap.servers", address);
        return properties;
    }

    static KafkaConsumer<byte[], byte[]> newConsumer(Properties connection, String group, boolean commitsItself) {
        Properties properties = (Properties) connection.clone();
        properties.put("group.id", group);
        properties.put("auto.offset.reset", "earliest");
        properties.put("enable.auto.commit", String.valueOf(!commitsItself));
        return new KafkaConsumer<>(properties, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }
}

/** Producers and a group that tails their topic. */
class Load implements Sustained.Clients {
    static final int UNLIMITED = -1;
    static final long MILLISECOND = 1_000_000;
    static final int SIGNIFICANT_DIGITS = 2;
    static final int KEYS = 10_000;
    static final int KEYED_CONSUMERS = 4;
    /** The most unacknowledged records of all producers: about what the default buffer of one producer holds. */
    static final long UNACKNOWLEDGED_LIMIT = 32_000;

    final Properties connection;
    final String topic;
    final int recordBytes;
    final long lagLimit;
    final boolean keyed;

    final List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
    final Thread producing = new Thread(this::produce);
    final List<Thread> tailing = new ArrayList<>();
    final CountDownLatch assigned;

    final AtomicLong acknowledged = new AtomicLong();
    final AtomicLong consumed = new AtomicLong();
    final Recorder produceMicros = new Recorder(SIGNIFICANT_DIGITS);
    final Recorder endToEndMicros = new Recorder(SIGNIFICANT_DIGITS);

    // Each of these has one writer.
    volatile int rate;
    volatile boolean closed;
    volatile long sent;
    volatile long heldNanos;

    /** The command is: open ADDRESS TOPIC LOGIN-FILE RECORD-BYTES LAG-LIMIT PRODUCERS KEYED [PRODUCER-PROPERTY=VALUE]... */
    Load(String[] command) throws IOException, InterruptedException {
        connection = Sustained.connection(command[1], command[3]);
        topic = command[2];
        recordBytes = Integer.parseInt(command[4]);
        lagLimit = Long.parseLong(command[5]);
        keyed = Boolean.parseBoolean(command[7]);

        Properties properties = (Properties) connection.clone();
        for (int i = 8; i < command.length; i++) {
            String[] property = command[i].split("=", 2);
            properties.put(property[0], property[1]);
        }
        while (producers.size() < Integer.parseInt(command[6])) {
            producers.add(new KafkaProducer<>(properties, new ByteArraySerializer(), new ByteArraySerializer()));
            producers.get(producers.size() - 1).partitionsFor(topic);
        }
        int consumers = keyed ? KEYED_CONSUMERS : 1;
        assigned = new CountDownLatch(consumers);
        while (tailing.size() < consumers) {
            tailing.add(new Thread(this::tail));
        }
        tailing.forEach(Thread::start);
        assigned.await(); // a later rebalance would deliver some records twice
        producing.start();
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
        boolean lagging = acknowledged.get() - consumed.get() >= lagLimit;
        if (!lagging && sent - acknowledged.get() < UNACKNOWLEDGED_LIMIT) {
            send(value, now);
            return;
        }
        LockSupport.parkNanos(MILLISECOND);
        if (lagging) {
            heldNanos += System.nanoTime() - now;
        }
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
        // Each producer uses all keys in turn, and so writes to all partitions.
        KafkaProducer<byte[], byte[]> producer = producers.get((int) (sent % producers.size()));
        byte[] key = keyed ? ByteBuffer.allocate(Long.BYTES).putLong(sent / producers.size() % KEYS).array() : null;
        sent++;
        producer.send(new ProducerRecord<>(topic, key, value), (metadata, error) -> {
            if (error != null) {
                Sustained.fail(error);
            }
            produceMicros.recordValue((System.nanoTime() - due) / 1000);
            acknowledged.incrementAndGet();
        });
    }

    void tail() {
        try (KafkaConsumer<byte[], byte[]> consumer = Sustained.newConsumer(connection, topic + "-tail", keyed)) {
            consumer.subscribe(List.of(topic));
            while (consumer.assignment().isEmpty()) {
                consumer.poll(Sustained.POLL_TIMEOUT);
            }
            assigned.countDown();
            while (!closed) {
                ConsumerRecords<byte[], byte[]> records = consumer.poll(Sustained.POLL_TIMEOUT);
                long now = System.nanoTime();
                for (ConsumerRecord<byte[], byte[]> record : records) {
                    endToEndMicros.recordValue((now - ByteBuffer.wrap(record.value()).getLong()) / 1000);
                }
                consumed.addAndGet(records.count());
                if (keyed && !records.isEmpty()) {
                    consumer.commitAsync(records.nextOffsets(), (offsets, error) -> {
                        // An overloaded broker lets commits time out. The next commit replaces them.
                        if (error != null && !(error instanceof RetriableCommitFailedException) && !closed) {
                            Sustained.fail(error);
                        }
                    });
                }
            }
        }
    }

    @Override
    public void close() throws InterruptedException {
        closed = true;
        producing.join();
        for (Thread thread : tailing) {
            thread.join();
        }
        producers.forEach(KafkaProducer::close);
    }

    @Override
    public String sample() {
        return "{\"Sent\":" + sent
            + ",\"Acknowledged\":" + acknowledged.get()
            + ",\"Consumed\":" + consumed.get()
            + ",\"Held\":" + heldNanos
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

/** A new group that reads the records that a topic had when this object was created. */
class Backlog implements Sustained.Clients {
    final String topic;
    final KafkaConsumer<byte[], byte[]> consumer;
    final Map<TopicPartition, Long> ends; // of the partitions that have unread records
    final Thread reading = new Thread(this::read);

    volatile boolean closed;
    volatile long recordsRead;
    volatile boolean caughtUp;

    Backlog(Properties connection, String topic) {
        this.topic = topic;
        consumer = Sustained.newConsumer(connection, topic + "-backlog", false);
        List<TopicPartition> partitions = consumer.partitionsFor(topic).stream()
            .map(info -> new TopicPartition(topic, info.partition()))
            .toList();
        ends = new HashMap<>(consumer.endOffsets(partitions));
        ends.values().removeIf(end -> end == 0);
    }

    /** Pauses each partition at the end of its backlog, because later records are in the page cache. */
    void read() {
        consumer.subscribe(List.of(topic));
        while (!closed && !ends.isEmpty()) {
            ConsumerRecords<byte[], byte[]> polled = consumer.poll(Sustained.POLL_TIMEOUT);
            for (TopicPartition partition : polled.partitions()) {
                List<ConsumerRecord<byte[], byte[]>> records = polled.records(partition);
                long first = records.get(0).offset();
                long next = records.get(records.size() - 1).offset() + 1;
                long end = ends.getOrDefault(partition, 0L);
                recordsRead += Math.min(next, end) - Math.min(first, end);
                if (next >= end) {
                    ends.remove(partition);
                    consumer.pause(List.of(partition));
                }
            }
        }
        caughtUp = ends.isEmpty();
    }

    @Override
    public void close() throws InterruptedException {
        closed = true;
        reading.join();
        consumer.close();
    }

    @Override
    public String sample() {
        return "{\"BacklogRead\":" + recordsRead + ",\"CaughtUp\":" + caughtUp + "}";
    }
}
