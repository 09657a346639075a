import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Apache Kafka's share consumer, as python/share.py describes. It also renews each lock of the value "slow" once. */
public class Share {
    public static void main(String[] args) {
        Properties p = new Properties();
        p.put("bootstrap.servers", args[0]);
        p.put("group.id", args[1]);
        p.put("share.acknowledgement.mode", "explicit");
        if (args[3].equals("work")) {
            work(p, args[2]);
            return;
        }
        boolean renewed = false;
        try (var consumer = new KafkaShareConsumer<>(p, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(args[2]));
            for (int left = Integer.parseInt(args[3]); left > 0; ) {
                for (ConsumerRecord<String, String> r : consumer.poll(Duration.ofMillis(200))) {
                    if (r.value().equals("slow") && !renewed) {
                        renewed = true;
                        consumer.acknowledge(r, AcknowledgeType.RENEW);
                        continue;
                    }
                    System.out.println(r.value() + "/" + r.deliveryCount().orElseThrow());
                    consumer.acknowledge(r, switch (r.value()) {
                        case "reject" -> AcknowledgeType.REJECT;
                        case "release" -> AcknowledgeType.RELEASE;
                        default -> AcknowledgeType.ACCEPT;
                    });
                    left--;
                }
                for (Optional<KafkaException> failure : consumer.commitSync().values()) {
                    if (failure.isPresent()) {
                        throw failure.get();
                    }
                }
            }
        }
    }

    private static void work(Properties p, String topic) {
        try (var consumer = new KafkaShareConsumer<>(p, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                StringBuilder lines = new StringBuilder();
                for (ConsumerRecord<String, String> r : consumer.poll(Duration.ofMillis(200))) {
                    long now = System.currentTimeMillis();
                    boolean fails = now < Long.parseLong(r.value().split("@")[1]);
                    consumer.acknowledge(r, fails ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
                    lines.append("delivery " + r.value() + " " + r.deliveryCount().orElseThrow() + " " + now + "\n");
                }
                for (Optional<KafkaException> failure : consumer.commitSync().values()) {
                    failure.ifPresent(e -> lines.append("failed acknowledgement: " + e + "\n"));
                }
                System.out.print(lines);
            }
        }
    }
}
