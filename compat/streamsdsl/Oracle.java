import java.io.IOException;
import java.lang.reflect.Field;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.Consumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.TopologyTestDriver;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.processor.PunctuationType;
import org.apache.kafka.streams.processor.api.ContextualProcessor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.SessionStore;
import org.apache.kafka.streams.state.Stores;
import org.apache.kafka.streams.state.WindowStore;

/**
 * Runs seeded scripts through Kafka Streams' TopologyTestDriver, and writes one file for each topology
 * into the directory given as the argument. The Go package streams has the same topologies under the
 * same names in oracle_test.go.
 *
 * <p>A line "=" starts a script, "&gt; topic key value time" is an input record, and "topic key value
 * time" is a record that the last input caused. In keys and values, "-" is null, "." is a zero byte, and
 * %XX is any other byte that is not printed as it is. Only a topology's first script lists its internal
 * topics.
 */
public final class Oracle {
    private static final Serde<String> TEXT = Serdes.String();
    private static final Duration SIZE = Duration.ofMillis(10);
    private static final Duration GRACE = Duration.ofMillis(5);
    private static final Duration GAP = Duration.ofMillis(4);
    private static final Duration HISTORY = Duration.ofMillis(12);
    private static final int STEPS = 60;
    private static final long[] STARTS = {0, 59_950, 1_000};

    private record Case(List<String> inputs, Consumer<StreamsBuilder> build) { }

    private final Map<String, Case> cases = new TreeMap<>();

    private Oracle() { }

    public static void main(String[] args) throws IOException {
        var oracle = new Oracle();
        oracle.stateless();
        oracle.aggregations();
        oracle.windows();
        oracle.streamJoins();
        oracle.tableJoins();
        oracle.processors();
        for (var entry : oracle.cases.entrySet()) {
            var out = new StringBuilder();
            for (int script = 0; script < STARTS.length; script++) {
                run(entry.getKey(), entry.getValue(), new Random(31L * entry.getKey().hashCode() + script), script, Path.of(args[1]), out);
            }
            Files.writeString(Path.of(args[0], entry.getKey() + ".txt"), out);
        }
    }

    private static void run(String title, Case c, Random random, int script, Path state, StringBuilder out) {
        var config = new Properties();
        config.put("application.id", "x");
        config.put("bootstrap.servers", "unused:9092");
        config.put("state.dir", state.toString());
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        config.put("statestore.cache.max.bytes", 0L); // a cache drops some updates, and finds expired sessions
        config.put("__emit.interval.ms.kstreams.outer.join.spurious.results.fix__", 0L);
        config.put("__emit.interval.ms.kstreams.windowed.aggregation__", 0L);
        var builder = new StreamsBuilder();
        c.build().accept(builder);
        out.append("=\n");
        // Kafka Streams can notice an unmatched record up to one window late. These scripts have no record
        // that this would affect, and end with one that closes all windows.
        boolean inGrace = title.endsWith("-in-grace");
        try (var driver = new TopologyTestDriver(builder.build(), config, Instant.EPOCH)) {
            long now = STARTS[script];
            String topic = c.inputs().get(0);
            for (int step = 0; step < STEPS; step++) {
                if (random.nextInt(3) > 0) {
                    topic = c.inputs().get(random.nextInt(c.inputs().size()));
                }
                now += random.nextInt(12) == 0 ? 4 + random.nextInt(14) : random.nextInt(3);
                long time = random.nextInt(3) == 0 ? Math.max(0, now - random.nextInt(inGrace ? 6 : 22)) : now;
                if (title.equals("session-final")) {
                    time -= time % 2; // suppress would emit one millisecond before a session closes, at an odd distance
                }
                String key = random.nextInt(14) == 0 ? null : List.of("a", "b", "a", "ab", "c").get(random.nextInt(5));
                // The first letter of a value serves as a group or as a foreign key.
                String value = random.nextInt(8) == 0 ? null : "abcdn".charAt(random.nextInt(5)) + "" + random.nextInt(10);
                if (inGrace && step == STEPS - 1) {
                    key = "z";
                    value = "z0";
                    time = now + 100;
                }
                if (title.equals("left-join") || title.equals("outer-join")) {
                    checkUnmatchedAtNextRecord(driver);
                }
                out.append("> " + topic + " " + (key == null ? "-" : key) + " " + (value == null ? "-" : value) + " " + time + "\n");
                driver.createInputTopic(topic, TEXT.serializer(), TEXT.serializer()).pipeInput(key, value, time);
                for (String name : new TreeSet<>(driver.producedTopicNames())) {
                    var bytes = new ByteArrayDeserializer();
                    for (var r : driver.createOutputTopic(name, bytes, bytes).readRecordsToList()) {
                        if (script == 0 || !name.startsWith("x-")) {
                            out.append(name + " " + print(r.key()) + " " + print(r.value()) + " " + r.timestamp() + "\n");
                        }
                    }
                }
            }
        }
    }

    /** Resets the hint by which a join skips the search for unmatched records. It is not always the lowest time. */
    private static void checkUnmatchedAtNextRecord(TopologyTestDriver driver) {
        try {
            Object topology = field(driver, "processorTopology").get(driver);
            for (Object node : (List<?>) field(topology, "processorNodes").get(topology)) {
                Object processor = field(node, "processor").get(node);
                if (processor != null && processor.getClass().getName().contains("KStreamKStream")) {
                    Object tracker = field(processor, "sharedTimeTracker").get(processor);
                    field(tracker, "minTime").setLong(tracker, 0);
                }
            }
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException(e);
        }
    }

    private static Field field(Object object, String name) throws NoSuchFieldException {
        for (Class<?> c = object.getClass(); c != null; c = c.getSuperclass()) {
            for (Field f : c.getDeclaredFields()) {
                if (f.getName().equals(name)) {
                    f.setAccessible(true);
                    return f;
                }
            }
        }
        throw new NoSuchFieldException(name);
    }

    private static String print(byte[] data) {
        if (data == null) {
            return "-";
        }
        var text = new StringBuilder();
        for (byte b : data) {
            boolean plain = b > ' ' && b < 0x7f && "-.%".indexOf(b) < 0;
            text.append(b == 0 ? "." : plain ? String.valueOf((char) b) : String.format("%%%02X", b));
        }
        return text.toString();
    }

    private void one(String name, Consumer<StreamsBuilder> build) {
        cases.put(name, new Case(List.of("l"), build));
    }

    private void two(String name, Consumer<StreamsBuilder> build) {
        cases.put(name, new Case(List.of("l", "r"), build));
    }

    private static KStream<String, String> left(StreamsBuilder b) {
        return b.stream("l");
    }

    private static KStream<String, String> right(StreamsBuilder b) {
        return b.stream("r");
    }

    private static KStream<String, String> values(KStream<String, String> s) {
        return s.filter((k, v) -> v != null);
    }

    private static Materialized<String, String, KeyValueStore<Bytes, byte[]>> store(String name) {
        return Materialized.<String, String, KeyValueStore<Bytes, byte[]>>as(name).withKeySerde(TEXT).withValueSerde(TEXT);
    }

    private static KTable<String, String> table(StreamsBuilder b, String topic) {
        return b.table(topic, store(topic));
    }

    private static KTable<String, String> versioned(StreamsBuilder b, String topic) {
        return b.table(topic, Materialized.<String, String>as(Stores.persistentVersionedKeyValueStore(topic, HISTORY)).withKeySerde(TEXT).withValueSerde(TEXT));
    }

    /** An aggregate that shows the order of its last inputs. */
    private static String concat(String a, String b) {
        return (a + b).substring(Math.max(0, a.length() + b.length() - 8));
    }

    private static String pair(String a, String b) {
        return (a == null ? "_" : a) + "+" + (b == null ? "_" : b);
    }

    private static String letter(String value) {
        return value.substring(0, 1);
    }

    private static String foreignKey(String value) {
        return value.startsWith("n") ? null : letter(value);
    }

    private static boolean low(String value) {
        return value.charAt(value.length() - 1) < '6';
    }

    private void stateless() {
        one("filter-map-values", b -> left(b).filter((k, v) -> v == null || low(v)).mapValues(v -> v == null ? null : v + "!").to("o"));
        one("map", b -> values(left(b)).map((k, v) -> KeyValue.pair(v, (k == null ? "" : k) + "!")).to("o"));
        one("flat-map", b -> values(left(b)).flatMap((k, v) -> low(v) ? List.of(KeyValue.pair(v, "1"), KeyValue.pair(letter(v), "2")) : List.<KeyValue<String, String>>of()).to("o"));
        one("flat-map-values", b -> left(b).flatMapValues(v -> v == null ? java.util.Collections.<String>singletonList(null) : List.of(v.split(""))).to("o"));
        one("select-key-repartition", b -> values(left(b)).selectKey((k, v) -> letter(v)).repartition(Repartitioned.as("p")).to("o"));
        one("branch-merge", b -> {
            var branches = left(b).split(Named.as("s")).branch((k, v) -> v != null && low(v), Branched.as("1")).defaultBranch(Branched.as("2"));
            branches.get("s1").mapValues(v -> v + "!").merge(branches.get("s2")).to("o");
        });
        one("diamond", b -> {
            var s = values(left(b));
            s.flatMapValues(v -> List.of(v.split(""))).merge(s.mapValues(v -> v + "!")).to("o");
        });
        two("merge", b -> left(b).merge(right(b)).to("o"));
        one("table-filter-map-values", b -> table(b, "l").filter((k, v) -> low(v)).mapValues(v -> v == null ? null : v + "!").toStream().to("o"));
        one("to-table", b -> values(left(b)).selectKey((k, v) -> letter(v)).toTable(Named.as("t"), store("t")).toStream().to("o"));
        one("versioned", b -> versioned(b, "l").toStream().to("o"));
    }

    private void aggregations() {
        var longs = Produced.with(TEXT, Serdes.Long());
        one("count", b -> left(b).groupByKey().count(Materialized.as("s")).toStream().to("o", longs));
        one("reduce", b -> left(b).groupByKey().reduce(Oracle::concat, store("s")).toStream().to("o"));
        one("group-by-aggregate", b -> values(left(b)).groupBy((k, v) -> letter(v), Grouped.as("g"))
            .aggregate(() -> "", (k, v, a) -> concat(a, v), store("s")).toStream().to("o"));
        one("word-count", b -> values(left(b)).flatMap((k, v) -> List.of(KeyValue.pair(letter(v), v), KeyValue.pair(v.substring(1), v)))
            .groupByKey().count(Materialized.as("s")).toStream().to("o", longs));
        two("cogroup", b -> cogroup(b).aggregate(() -> "", store("s")).toStream().to("o"));
        one("table-count", b -> table(b, "l").groupBy((k, v) -> KeyValue.pair(letter(v), v), Grouped.as("g")).count(Materialized.as("s")).toStream().to("o", longs));
        one("table-aggregate", b -> table(b, "l").groupBy((k, v) -> KeyValue.pair(letter(v), v), Grouped.as("g"))
            .aggregate(() -> "", (k, v, a) -> concat(a, "+" + v), (k, v, a) -> concat(a, "~" + v), store("s")).toStream().to("o"));
        one("table-reduce", b -> table(b, "l").groupBy((k, v) -> KeyValue.pair(letter(v), v), Grouped.as("g"))
            .reduce((a, v) -> concat(a, "+" + v), (a, v) -> concat(a, "~" + v), store("s")).toStream().to("o"));
        one("versioned-count", b -> versioned(b, "l").groupBy((k, v) -> KeyValue.pair(letter(v), v), Grouped.as("g")).count(Materialized.as("s")).toStream().to("o", longs));
        one("suppress", b -> table(b, "l").suppress(Suppressed.<String>untilTimeLimit(GRACE, Suppressed.BufferConfig.unbounded()).withName("q")).toStream().to("o"));
    }

    private static CogroupedKStream<String, String> cogroup(StreamsBuilder b) {
        return values(left(b)).groupByKey().<String>cogroup((k, v, a) -> concat(a, "l" + v)).cogroup(values(right(b)).groupByKey(), (k, v, a) -> concat(a, "r" + v));
    }

    private static Materialized<String, String, WindowStore<Bytes, byte[]>> windowStore() {
        return Materialized.<String, String, WindowStore<Bytes, byte[]>>as("s").withKeySerde(TEXT).withValueSerde(TEXT);
    }

    /** Kafka's default retention ends one millisecond before a window of these kinds closes. */
    private static Materialized<String, String, WindowStore<Bytes, byte[]>> slidingStore() {
        return windowStore().withRetention(Duration.ofDays(1));
    }

    private static <V> Materialized<String, V, SessionStore<Bytes, byte[]>> sessionStore(Serde<V> serde, Duration grace) {
        return Materialized.<String, V, SessionStore<Bytes, byte[]>>as("s").withKeySerde(TEXT).withValueSerde(serde).withRetention(GAP.plus(grace).plusMillis(1));
    }

    private void windows() {
        var time = WindowedSerdes.timeWindowedSerdeFrom(String.class, SIZE.toMillis());
        var session = WindowedSerdes.sessionWindowedSerdeFrom(String.class);
        var tumbling = TimeWindows.ofSizeAndGrace(SIZE, GRACE);
        var hopping = tumbling.advanceBy(Duration.ofMillis(4));
        var sliding = SlidingWindows.ofTimeDifferenceAndGrace(SIZE, GRACE);
        var sessions = SessionWindows.ofInactivityGapAndGrace(GAP, GRACE);
        var closed = Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded()).withName("q");
        Aggregator<String, String, String> add = (k, v, a) -> concat(a, v);
        Merger<String, String> merge = (k, a, c) -> concat(a, c);
        one("tumbling-count", b -> left(b).groupByKey().windowedBy(tumbling).count(Materialized.as("s")).toStream().to("o", Produced.with(time, Serdes.Long())));
        one("tumbling-no-grace", b -> values(left(b)).groupByKey().windowedBy(TimeWindows.ofSizeWithNoGrace(SIZE)).reduce(Oracle::concat, windowStore()).toStream().to("o", Produced.keySerde(time)));
        one("tumbling-final", b -> values(left(b)).groupByKey().windowedBy(tumbling).aggregate(() -> "", add, windowStore()).suppress(closed).toStream().to("o", Produced.keySerde(time)));
        one("hopping", b -> values(left(b)).groupByKey().windowedBy(hopping).aggregate(() -> "", add, windowStore()).toStream().to("o", Produced.keySerde(time)));
        one("hopping-final", b -> values(left(b)).groupByKey().windowedBy(hopping).aggregate(() -> "", add, windowStore()).suppress(closed).toStream().to("o", Produced.keySerde(time)));
        one("sliding", b -> values(left(b)).groupByKey().windowedBy(sliding).aggregate(() -> "", add, slidingStore()).toStream().to("o", Produced.keySerde(time)));
        one("sliding-final", b -> values(left(b)).groupByKey().windowedBy(sliding).emitStrategy(EmitStrategy.onWindowClose())
            .aggregate(() -> "", add, slidingStore()).toStream().to("o", Produced.keySerde(time)));
        one("session", b -> values(left(b)).groupByKey().windowedBy(sessions).aggregate(() -> "", add, merge, sessionStore(TEXT, GRACE)).toStream().to("o", Produced.keySerde(session)));
        one("session-count", b -> left(b).groupByKey().windowedBy(SessionWindows.ofInactivityGapWithNoGrace(GAP))
            .count(sessionStore(Serdes.Long(), Duration.ZERO)).toStream().to("o", Produced.with(session, Serdes.Long())));
        one("session-reduce", b -> values(left(b)).groupByKey().windowedBy(sessions).reduce(Oracle::concat, sessionStore(TEXT, GRACE)).toStream().to("o", Produced.keySerde(session)));
        one("session-final", b -> values(left(b)).groupByKey().windowedBy(sessions).aggregate(() -> "", add, merge, sessionStore(TEXT, GRACE))
            .suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded()).withName("q")).toStream().to("o", Produced.keySerde(session)));
        two("cogroup-tumbling", b -> cogroup(b).windowedBy(TimeWindows.ofSizeAndGrace(SIZE, Duration.ofMillis(30))).aggregate(() -> "", windowStore()).toStream().to("o", Produced.keySerde(time)));
        two("cogroup-session", b -> cogroup(b).windowedBy(SessionWindows.ofInactivityGapAndGrace(GAP, Duration.ofMillis(30)))
            .aggregate(() -> "", merge, sessionStore(TEXT, Duration.ofMillis(30))).toStream().to("o", Produced.keySerde(session)));
    }

    private void streamJoins() {
        var window = JoinWindows.ofTimeDifferenceAndGrace(GAP, GRACE);
        var joined = StreamJoined.<String, String, String>as("j").withName("j");
        two("join", b -> left(b).join(right(b), Oracle::pair, window, joined).to("o"));
        two("join-asymmetric", b -> left(b).join(right(b), Oracle::pair, window.before(Duration.ofMillis(1)).after(SIZE), joined).to("o"));
        two("left-join", b -> left(b).leftJoin(right(b), Oracle::pair, window, joined).to("o"));
        two("outer-join", b -> left(b).outerJoin(right(b), Oracle::pair, window, joined).to("o"));
        two("left-join-in-grace", cases.get("left-join").build());
        two("outer-join-in-grace", cases.get("outer-join").build());
        two("outer-join-asymmetric-in-grace", b -> left(b).outerJoin(right(b), Oracle::pair, window.before(Duration.ofMillis(1)).after(SIZE), joined).to("o"));
        one("self-join", b -> {
            var s = left(b);
            s.join(s, Oracle::pair, window, joined).to("o");
        });
        two("join-table", b -> left(b).join(table(b, "r"), Oracle::pair).to("o"));
        two("left-join-table", b -> left(b).leftJoin(table(b, "r").filter((k, v) -> low(v)).mapValues(v -> v == null ? null : v + "!"), Oracle::pair).to("o"));
        two("join-versioned", b -> left(b).leftJoin(versioned(b, "r"), Oracle::pair).to("o"));
        two("join-global", b -> left(b).join(b.globalTable("r", store("r")), (k, v) -> v == null ? null : letter(v), Oracle::pair).to("o"));
        two("left-join-global", b -> left(b).leftJoin(b.globalTable("r", store("r")), (k, v) -> v == null ? null : letter(v), Oracle::pair).to("o"));
    }

    private void tableJoins() {
        var named = TableJoined.<String, String>as("j");
        two("table-join", b -> table(b, "l").join(table(b, "r"), Oracle::pair).toStream().to("o"));
        two("table-left-join", b -> table(b, "l").leftJoin(table(b, "r"), Oracle::pair).toStream().to("o"));
        two("table-outer-join", b -> table(b, "l").outerJoin(table(b, "r"), Oracle::pair).toStream().to("o"));
        two("versioned-table-join", b -> versioned(b, "l").join(versioned(b, "r"), Oracle::pair).toStream().to("o"));
        two("table-join-count", b -> table(b, "l").leftJoin(table(b, "r"), Oracle::pair).groupBy((k, v) -> KeyValue.pair(letter(v), v), Grouped.as("g"))
            .count(Materialized.as("s")).toStream().to("o", Produced.with(TEXT, Serdes.Long())));
        two("foreign-key-join", b -> table(b, "l").join(table(b, "r"), v -> foreignKey(v), Oracle::pair, named, store("j")).toStream().to("o"));
        two("foreign-key-left-join", b -> table(b, "l").leftJoin(table(b, "r"), v -> foreignKey(v), Oracle::pair, named, store("j")).toStream().to("o"));
    }

    /** Keeps the last value of each key, and emits and deletes all of them every ten milliseconds of stream time. */
    private static final class Batcher extends ContextualProcessor<String, String, String, String> {
        private KeyValueStore<String, String> last;

        @Override
        public void init(ProcessorContext<String, String> context) {
            super.init(context);
            last = context.getStateStore("s");
            context.schedule(SIZE, PunctuationType.STREAM_TIME, now -> {
                var all = new ArrayList<KeyValue<String, String>>();
                try (var entries = last.all()) {
                    entries.forEachRemaining(all::add);
                }
                for (var entry : all) {
                    context.forward(new Record<>(entry.key, entry.value, now));
                    last.delete(entry.key);
                }
            });
        }

        @Override
        public void process(Record<String, String> r) {
            if (r.key() != null) {
                context().forward(r.withValue(pair(last.get(r.key()), r.value())));
                last.put(r.key(), r.value());
            }
        }
    }

    private void processors() {
        one("process", b -> {
            b.addStateStore(Stores.keyValueStoreBuilder(Stores.persistentKeyValueStore("s"), TEXT, TEXT));
            left(b).process(Batcher::new, "s").to("o");
        });
    }
}
