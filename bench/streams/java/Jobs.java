import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.TimeWindows;

/** The jobs of app/main.go for Kafka Streams, with the same arguments and commands. */
public final class Jobs {
    /** A bid of the Nexmark benchmark. */
    public static final class Bid {
        public long auction, bidder, price, millis;
        public String channel, extra;
    }

    private Jobs() {}

    private static Serde<Bid> bids() {
        ObjectReader reader = new ObjectMapper().readerFor(Bid.class);
        return Serdes.serdeFrom((topic, bid) -> {
            throw new UnsupportedOperationException("no job writes bids");
        }, (topic, data) -> {
            try {
                return reader.readValue(data);
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        });
    }

    private static StreamsBuilder build(String job, String input, String output) {
        StreamsBuilder b = new StreamsBuilder();
        Produced<String, Long> counts = Produced.with(Serdes.String(), Serdes.Long());
        if (job.equals("windows")) {
            b.stream(input, Consumed.with(Serdes.String(), bids())).filter((auction, bid) -> bid.price > 0)
                .groupByKey().windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofSeconds(10), Duration.ofSeconds(1))).count()
                .toStream((key, count) -> key.key() + "@" + key.window().start()).to(output, counts);
        } else {
            b.stream(input, Consumed.with(Serdes.ByteArray(), Serdes.String())).flatMapValues(line -> Arrays.asList(line.split(" ")))
                .groupBy((key, word) -> word, Grouped.with(Serdes.String(), Serdes.String())).count().toStream().to(output, counts);
        }
        return b;
    }

    public static void main(String[] args) throws IOException {
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        KafkaStreams running = null;
        String id = "";
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.split(" ");
            if (words.length != 4) {
                running.close();
                System.out.println("stopped " + id);
                continue;
            }
            id = words[1];
            Properties config = new Properties();
            config.put("bootstrap.servers", args[0]);
            config.put("state.dir", args[1]);
            config.put("application.id", id);
            config.put("processing.guarantee", "exactly_once_v2");
            config.put("commit.interval.ms", "100");
            config.put("producer.transaction.timeout.ms", "30000");
            config.put("main.consumer.session.timeout.ms", "10000");
            running = new KafkaStreams(build(words[0], words[2], words[3]).build(), config);
            running.start();
        }
    }
}
