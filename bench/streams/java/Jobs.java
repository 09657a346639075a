import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectReader;
import com.fasterxml.jackson.databind.ObjectWriter;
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
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.StreamJoined;
import org.apache.kafka.streams.kstream.TimeWindows;

/** The jobs of app/main.go for Kafka Streams, with the same arguments and commands. */
public final class Jobs {
    /** A bid of the Nexmark benchmark. */
    public static final class Bid {
        public long auction, bidder, price, millis;
        public String channel, extra;
    }

    /** A value of either side of a join. */
    public static final class Row {
        public long id, amount, millis;
        public String extra;
    }

    private Jobs() {}

    private static <T> Serde<T> json(Class<T> type) {
        ObjectReader reader = new ObjectMapper().readerFor(type);
        ObjectWriter writer = new ObjectMapper().writerFor(type);
        return Serdes.serdeFrom((topic, value) -> {
            try {
                return value == null ? null : writer.writeValueAsBytes(value);
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }, (topic, data) -> {
            try {
                return data == null ? null : reader.readValue(data);
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        });
    }

    private static Long addAmounts(Row left, Row right) {
        return left.amount + right.amount;
    }

    private static StreamsBuilder build(String job, String input, String output) {
        StreamsBuilder b = new StreamsBuilder();
        Produced<String, Long> counts = Produced.with(Serdes.String(), Serdes.Long());
        Serde<Row> row = json(Row.class);
        Consumed<String, Row> rows = Consumed.with(Serdes.String(), row);
        if (job.equals("windows")) {
            b.stream(input, Consumed.with(Serdes.String(), json(Bid.class))).filter((auction, bid) -> bid.price > 0)
                .groupByKey().windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofSeconds(10), Duration.ofSeconds(1))).count()
                .toStream((key, count) -> key.key() + "@" + key.window().start()).to(output, counts);
        } else if (job.equals("join-streams")) {
            JoinWindows window = JoinWindows.ofTimeDifferenceAndGrace(Duration.ofMinutes(2), Duration.ofSeconds(1));
            b.stream(input + "-left", rows)
                .join(b.stream(input + "-right", rows), Jobs::addAmounts, window, StreamJoined.with(Serdes.String(), row, row))
                .to(output, counts);
        } else if (job.equals("join-tables")) {
            b.table(input + "-left", rows).join(b.table(input + "-right", rows), Jobs::addAmounts).toStream().to(output, counts);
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
