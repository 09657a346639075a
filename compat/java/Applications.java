import java.io.StringReader;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Runs consuming applications until it is killed. Each argument has the properties of one, separated by spaces.
 * diagnosis_test.go describes the properties that start with "app.".
 */
public class Applications {
    public static void main(String[] args) throws Exception {
        for (String arg : args) {
            Properties p = new Properties();
            p.load(new StringReader(arg.replace(' ', '\n')));
            new Thread(() -> {
                try {
                    consume(p);
                } catch (Exception e) {
                    e.printStackTrace();
                    System.exit(1);
                }
            }).start();
        }
    }

    static void consume(Properties p) throws InterruptedException {
        String topic = p.getProperty("group.id");
        TopicPartition first = new TopicPartition(topic, 0);
        long workMillis = Long.parseLong(p.getProperty("app.work.ms", "0"));
        long remaining = Long.parseLong(p.getProperty("app.freeze.after", "" + Long.MAX_VALUE));
        String commit = p.getProperty("app.commit", "auto");
        p.put("enable.auto.commit", "" + commit.equals("auto"));

        var consumer = new KafkaConsumer<>(p, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        KafkaProducer<byte[], byte[]> producer = null;
        if (commit.equals("transaction")) {
            p.put("transactional.id", topic);
            producer = new KafkaProducer<>(p, new ByteArraySerializer(), new ByteArraySerializer());
            producer.initTransactions();
        }
        if (p.containsKey("app.assign")) {
            consumer.assign(List.of(first));
        } else {
            consumer.subscribe(List.of(topic));
        }
        while (remaining > 0) {
            ConsumerRecords<byte[], byte[]> records = consumer.poll(Duration.ofMillis(500));
            if (records.isEmpty()) continue;
            if (p.containsKey("app.pause")) consumer.pause(List.of(first));
            Thread.sleep(workMillis * records.count());
            remaining -= records.count();
            if (producer != null) {
                producer.beginTransaction();
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                producer.commitTransaction();
            } else if (commit.equals("batch")) {
                consumer.commitSync();
            }
        }
        Thread.sleep(Long.MAX_VALUE); // the heartbeat thread keeps the member in its group
    }
}
