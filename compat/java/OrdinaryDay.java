import java.io.Reader;
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;

/**
 * OrdinaryDay PROPERTIES STOP-FILE runs a producer, a group of each protocol and loops that create and delete topics,
 * until the stop file exists. The clients have their default retries and timeouts, and this class repeats nothing: the
 * first exception ends the process with exit code 1. It prints "progress" whenever every client has advanced.
 */
public class OrdinaryDay {
    private static final Properties SETTINGS = new Properties();
    private static final AtomicInteger ACKNOWLEDGED = new AtomicInteger();
    private static final AtomicInteger TOPICS = new AtomicInteger();
    private static final Set<Thread> ADVANCED = ConcurrentHashMap.newKeySet();
    private static volatile boolean stopping;
    private static volatile boolean producerDone;

    private interface Task {
        void run() throws Exception;
    }

    public static void main(String[] args) throws Exception {
        try (Reader file = Files.newBufferedReader(Path.of(args[0]))) {
            SETTINGS.load(file);
        }
        List<Thread> clients = List.of(
            start(OrdinaryDay::produce), start(() -> consume("classic")), start(() -> consume("consumer")),
            start(OrdinaryDay::createTopics), start(OrdinaryDay::createTopics), start(OrdinaryDay::createTopics));
        while (!Files.exists(Path.of(args[1]))) {
            if (ADVANCED.size() == clients.size()) {
                ADVANCED.clear();
                System.out.println("progress");
            }
            Thread.sleep(50);
        }
        stopping = true;
        for (Thread client : clients) {
            client.join();
        }
        System.out.println("finished with " + ACKNOWLEDGED + " records and " + TOPICS + " topics");
    }

    private static Thread start(Task task) {
        Thread thread = new Thread(() -> {
            try {
                task.run();
            } catch (Exception e) {
                e.printStackTrace();
                System.exit(1);
            }
        });
        thread.start();
        return thread;
    }

    private static void produce() throws Exception {
        try (Producer<String, String> producer = new KafkaProducer<>(SETTINGS, new StringSerializer(), new StringSerializer())) {
            while (!stopping) {
                String number = ACKNOWLEDGED.toString();
                producer.send(new ProducerRecord<>("orders", number, number)).get();
                ACKNOWLEDGED.incrementAndGet();
                ADVANCED.add(Thread.currentThread());
            }
        }
        producerDone = true;
    }

    /** Reads until the group has seen every acknowledged record. */
    private static void consume(String protocol) {
        Properties settings = new Properties();
        settings.putAll(SETTINGS);
        settings.putAll(Map.of("group.id", protocol, "group.protocol", protocol, "auto.offset.reset", "earliest"));
        try (Consumer<String, String> consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            Set<String> seen = new HashSet<>();
            while (!producerDone || seen.size() < ACKNOWLEDGED.get()) {
                ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(200));
                for (ConsumerRecord<String, String> record : records) {
                    if (!seen.add(record.value())) {
                        throw new IllegalStateException("group " + protocol + " has read a record twice: " + record);
                    }
                }
                if (!records.isEmpty()) {
                    consumer.commitSync();
                    ADVANCED.add(Thread.currentThread());
                }
            }
        }
    }

    private static void createTopics() throws Exception {
        try (Admin admin = Admin.create(SETTINGS)) {
            while (!stopping) {
                String name = "topic-" + TOPICS.incrementAndGet();
                admin.createTopics(List.of(new NewTopic(name, 1, (short) 3))).all().get();
                admin.deleteTopics(List.of(name)).all().get();
                ADVANCED.add(Thread.currentThread());
            }
        }
    }
}
