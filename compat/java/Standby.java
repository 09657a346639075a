import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Apache Kafka's Java client, with the commands that python/standby.py describes. */
public class Standby {
    public static void main(String[] args) throws InterruptedException {
        switch (args[0]) {
            case "write" -> write(args[1], args[2], Integer.parseInt(args[3]), Integer.parseInt(args[4]), args[5]);
            case "read" -> read(args[1], args[2], args[3], Integer.parseInt(args[4]), Long.parseLong(args[5]));
            default -> throw new IllegalArgumentException(args[0]);
        }
    }

    static void write(String addr, String topic, int first, int end, String id) throws InterruptedException {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", addr));
        boolean transactional = !id.isEmpty();
        if (transactional) config.put("transactional.id", id);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            if (transactional) producer.initTransactions();
            for (int n = first; n < end; n++) {
                if (transactional) producer.beginTransaction();
                try {
                    producer.send(new ProducerRecord<>(topic, 0, null, String.valueOf(n))).get();
                } catch (ExecutionException e) {
                    if (transactional) producer.abortTransaction();
                    System.out.println(n + " " + e.getCause());
                    return;
                }
                if (transactional) producer.commitTransaction();
                Thread.sleep(10);
            }
        }
        System.out.println(end);
    }

    static void read(String addr, String topic, String group, int count, long offset) {
        Map<String, Object> config = Map.of("bootstrap.servers", addr, "group.id", group, "auto.offset.reset", "none",
            "enable.auto.commit", "false", "isolation.level", "read_committed", "max.poll.records", "1");
        var partition = new TopicPartition(topic, 0);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            if (offset < 0) {
                consumer.subscribe(List.of(topic));
            } else {
                consumer.assign(List.of(partition));
                consumer.seek(partition, offset);
            }
            long deadline = System.nanoTime() + Duration.ofMinutes(1).toNanos();
            for (int left = count; left > 0; ) {
                if (System.nanoTime() > deadline) throw new IllegalStateException(left + " records are missing");
                for (var r : consumer.poll(Duration.ofMillis(200))) {
                    System.out.println(r.value());
                    consumer.commitSync(Map.of(partition, new OffsetAndMetadata(r.offset() + 1, r.leaderEpoch(), "")));
                    left--;
                }
            }
        }
    }
}
