package example;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.generic.GenericRecordBuilder;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes and reads orders, with the settings of {@code ottla app create --file settings.properties}. */
public final class Orders {
    private static final String TOPIC = "orders";
    private static final String SCHEMA = """
        {"type": "record", "name": "Order", "fields": [
          {"name": "item", "type": "string"}, {"name": "quantity", "type": "int"}]}""";

    public static void main(String[] args) throws Exception {
        boolean produces = args.length == 4 && args[1].equals("produce");
        boolean consumes = args.length == 2 && args[1].equals("consume");
        if (!produces && !consumes) {
            System.err.println("usage: Orders SETTINGS produce ITEM QUANTITY | SETTINGS consume");
            System.exit(1);
        }
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        var settings = new Properties();
        try (var file = Files.newInputStream(Path.of(args[0]))) {
            settings.load(file);
        }
        var avro = new RegistryAvro(settings);
        if (produces) {
            produce(settings, avro, args[2], Integer.parseInt(args[3]));
        } else {
            consume(settings, avro);
        }
    }

    private static void produce(Properties settings, RegistryAvro avro, String item, int quantity) throws Exception {
        Schema schema = new Schema.Parser().parse(SCHEMA);
        GenericRecord order = new GenericRecordBuilder(schema).set("item", item).set("quantity", quantity).build();
        try (var producer = new KafkaProducer<String, GenericRecord>(settings, new StringSerializer(), avro::encode)) {
            var written = producer.send(new ProducerRecord<>(TOPIC, item, order)).get();
            System.out.printf("wrote offset %d of partition %d%n", written.offset(), written.partition());
        }
    }

    private static void consume(Properties settings, RegistryAvro avro) {
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", "false");
        var consumer = new KafkaConsumer<String, GenericRecord>(settings, new StringDeserializer(), avro::decode);
        // On Ctrl-C the consumer leaves its group, so that the other members need not wait for a timeout.
        var closed = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            consumer.wakeup();
            closed.join();
        }));
        try (consumer) {
            consumer.subscribe(List.of(TOPIC));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    GenericRecord order = record.value();
                    if (order != null) {
                        System.out.printf("%s x %s%n", order.get("quantity"), order.get("item"));
                    }
                }
                // Only records that have been handled are committed, so a crash loses none.
                consumer.commitAsync();
            }
        } catch (WakeupException stopping) {
            // The shutdown hook has ended the poll.
        } finally {
            closed.complete(null);
        }
    }
}
