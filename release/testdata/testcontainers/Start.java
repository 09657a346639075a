import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image args[0] in place of the image args[1], prints its address, and stops it at the end of stdin. */
public class Start {
    public static void main(String[] args) throws Exception {
        var image = DockerImageName.parse(args[0]).asCompatibleSubstituteFor(args[1]);
        if (args[1].equals("apache/kafka")) {
            try (var kafka = new KafkaContainer(image)) {
                kafka.start();
                serve(kafka.getBootstrapServers());
            }
        } else {
            try (var kafka = new ConfluentKafkaContainer(image)) {
                kafka.start();
                serve(kafka.getBootstrapServers());
            }
        }
    }

    private static void serve(String address) throws Exception {
        System.out.println("bootstrap=" + address);
        System.in.readAllBytes();
    }
}
