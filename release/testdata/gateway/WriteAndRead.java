import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Does with Apache Kafka's client what write_and_read.py does with librdkafka. */
public class WriteAndRead {
    public static void main(String[] args) throws Exception {
        Properties settings = new Properties();
        settings.load(Files.newBufferedReader(Path.of(args[0])));
        String topic = args[1];
        Path stop = Path.of(args[2]);
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        new Thread(() -> read(settings, topic)).start();

        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int n = 0; !Files.exists(stop); n++) {
                String value = Integer.toString(n);
                producer.send(new ProducerRecord<>(topic, value, value), (written, error) -> {
                    if (error != null) fail(error);
                    System.out.println("wrote " + written.partition() + " " + value);
                });
                Thread.sleep(20);
            }
        }
        System.out.println("flushed");
    }

    static void read(Properties common, String topic) {
        Properties settings = new Properties();
        settings.putAll(common);
        settings.put("group.id", topic);
        settings.put("auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                System.out.println("read " + record.partition() + " " + record.value());
            }
        }
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
