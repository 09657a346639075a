import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.quota.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.*;

/**
 * Runs the operations of Kafka's admin client, producers and groups on a cluster of three nodes, and prints one line
 * with the outcome of each: a summary of its result, or the class of its exception.
 *
 * <pre>
 * NodeAway BROKERS STATE prepare REPLICAS   creates the topics of a state, while all nodes run
 * NodeAway BROKERS STATE move REPLICAS      starts reassignments that a throttle keeps from finishing
 * NodeAway BROKERS STATE cordon             cordons the log directories of broker 3
 * NodeAway BROKERS STATE run CONTROLLERS    runs the operations
 * </pre>
 *
 * The operations run concurrently, because some can only time out. Each therefore changes only its own topic or group.
 */
public class NodeAway {
    /** The topics with one partition, which the command "move" reassigns. */
    private static final List<String> MOVABLE =
        List.of("read", "write", "grow", "delete", "trim", "config", "cancel", "redirect", "elect", "txn");
    private static final int RECORDS = 60;
    private static final int LONG_MS = 90_000;
    /** The timeout of an operation that needs a broker which is down. */
    private static final int SHORT_MS = 4_000;

    private final String brokers;
    private final String state;
    private final Admin admin;
    private final ExecutorService pool = Executors.newFixedThreadPool(12);
    private final Map<String, Future<Object>> outcomes = new TreeMap<>();

    private NodeAway(String brokers, String state) {
        this.brokers = brokers;
        this.state = state;
        this.admin = Admin.create(settings());
    }

    public static void main(String[] args) throws Exception {
        NodeAway run = new NodeAway(args[0], args[1]);
        try {
            switch (args[2]) {
                case "prepare" -> run.prepare(ids(args[3]));
                case "move" -> run.move(ids(args[3]));
                case "cordon" -> run.set(broker("3"), "cordoned.log.dirs", "*");
                default -> run.printOutcomes(args[3]);
            }
        } finally {
            run.pool.shutdownNow();
            run.admin.close(Duration.ZERO);
        }
    }

    private void prepare(List<Integer> replicas) throws Exception {
        List<NewTopic> topics = new ArrayList<>();
        MOVABLE.forEach(t -> topics.add(new NewTopic(name(t), Map.of(0, replicas))));
        topics.add(new NewTopic(name("solo"), Map.of(0, List.of(3))));
        topics.add(new NewTopic(name("solo-delete"), Map.of(0, List.of(3))));
        topics.add(new NewTopic(name("pair"), Map.of(0, List.of(3, 1))));
        topics.add(new NewTopic(name("widen"), Map.of(0, List.of(1, 2))));
        topics.add(new NewTopic(name("shrink"), Map.of(0, List.of(3, 1, 2))));
        admin.createTopics(topics).all().get();
        // A batch that overtakes a rejected first batch of a new partition would fail the producer.
        try (Producer<String, String> producer = producer("max.in.flight.requests.per.connection", 1)) {
            List<Future<RecordMetadata>> sent = new ArrayList<>();
            for (int i = 0; i < RECORDS; i++) {
                MOVABLE.forEach(t -> sent.add(producer.send(new ProducerRecord<>(name(t), "x".repeat(15_000)))));
            }
            for (Future<RecordMetadata> record : sent) {
                record.get();
            }
        }
    }

    private void move(List<Integer> replicas) throws Exception {
        for (String t : MOVABLE) {
            set(topic(t), "leader.replication.throttled.replicas", "*");
        }
        for (String id : List.of("1", "2", "3")) {
            set(broker(id), "leader.replication.throttled.rate", "1");
        }
        for (String t : MOVABLE) {
            reassign(t, replicas);
        }
    }

    private void printOutcomes(String controllers) throws Exception {
        try (Admin direct = Admin.create(Map.of("bootstrap.controllers", controllers))) {
            groups();
            producers();
            brokerThree();
            topics();
            partitions();
            cluster(direct);
            for (Map.Entry<String, Future<Object>> outcome : outcomes.entrySet()) {
                System.out.println(outcome.getKey() + ": " + summary(outcome.getValue()));
            }
        }
    }

    private static Object summary(Future<Object> result) throws InterruptedException {
        try {
            return Objects.requireNonNullElse(result.get(), "ok");
        } catch (ExecutionException e) {
            Throwable cause = e;
            while (cause instanceof ExecutionException) {
                cause = cause.getCause();
            }
            return cause.getClass().getSimpleName();
        }
    }

    private void topics() {
        op("create with the default factor", () -> create(new NewTopic(name("new"), Optional.of(3), Optional.empty())));
        for (short factor : new short[] {1, 2, 3, 4}) {
            op("create with factor " + factor, () -> create(new NewTopic(name("new" + factor), 3, factor)));
        }
        op("create on brokers 3, 1, 2", () -> create(new NewTopic(name("on312"), Map.of(0, List.of(3, 1, 2)))));
        op("create on broker 3", () -> create(new NewTopic(name("on3"), Map.of(0, List.of(3)))));
        op("validate a creation", () -> admin.createTopics(
            List.of(new NewTopic(name("trial"), 1, (short) 3)), new CreateTopicsOptions().validateOnly(true)).all().get());
        op("add a partition", () -> {
            admin.createPartitions(Map.of(name("grow"), NewPartitions.increaseTo(2))).all().get();
            List<TopicPartitionInfo> grown;
            do {
                grown = describe(name("grow"));
            } while (grown.size() < 2);
            return grown.get(1).replicas().size() + " replicas";
        });
        op("delete and create again", () -> {
            admin.deleteTopics(List.of(name("delete"))).all().get();
            return admin.createTopics(List.of(new NewTopic(name("delete"), 1, (short) 2))).all().get();
        });
        op("delete a topic of broker 3", () -> admin.deleteTopics(List.of(name("solo-delete"))).all().get());
        op("list topics", () -> admin.listTopics().names().get().containsAll(List.of(name("read"), name("solo"))));
        op("alter a topic's config", () -> set(topic("config"), "retention.ms", "86400000"));
        op("describe a topic's config", () -> get(topic("solo"), "min.insync.replicas", LONG_MS));
        for (String t : List.of("read", "solo", "pair")) {
            settledOp("describe topic " + t, () -> {
                TopicPartitionInfo p = describe(name(t)).get(0);
                return "leader " + (p.leader() == null ? -1 : p.leader().id()) + ", replicas " + sorted(p.replicas())
                    + ", ISR " + sorted(p.isr()) + ", ELR " + sorted(p.elr());
            });
        }
    }

    private void partitions() {
        op("list the earliest offset", () -> offset("read", OffsetSpec.earliest(), LONG_MS));
        op("list the latest offset", () -> offset("read", OffsetSpec.latest(), LONG_MS));
        op("list an offset by time", () -> offset("read", OffsetSpec.forTimestamp(1), LONG_MS));
        op("delete records", () -> admin.deleteRecords(Map.of(partition("trim"), RecordsToDelete.beforeOffset(1)))
            .lowWatermarks().get(partition("trim")).get().lowWatermark());
        op("describe producers", () -> admin.describeProducers(List.of(partition("read")))
            .partitionResult(partition("read")).get().activeProducers().size());
        for (int id : List.of(1, 2, 3)) {
            op("describe producers at broker " + id, () -> describeProducersAt(id, "read"));
        }
        op("describe producers at a broker without the replica", () -> describeProducersAt(1, "solo"));
        op("list reassignments", () ->
            admin.listPartitionReassignments(Set.of(partition("read"))).reassignments().get().values());
        op("cancel a reassignment", () ->
            admin.alterPartitionReassignments(Map.of(partition("cancel"), Optional.empty())).all().get());
        op("reassign to brokers 1, 2", () -> reassign("redirect", List.of(1, 2)));
        op("reassign onto broker 3", () -> reassign("widen", List.of(1, 2, 3)));
        op("reassign off broker 3", () -> reassign("shrink", List.of(1, 2)));
        settledOp("elect the preferred leader", () -> elect(ElectionType.PREFERRED, "elect"));
        settledOp("elect an unclean leader", () -> elect(ElectionType.UNCLEAN, "solo"));
    }

    private void brokerThree() {
        op("describe the config of broker 3", () -> get(broker("3"), "node.id", limitOfThree()));
        op("describe the log directories of broker 3", () -> admin.describeLogDirs(
            List.of(3), new DescribeLogDirsOptions().timeoutMs(limitOfThree())).allDescriptions().get().get(3).size());
        op("list an offset of broker 3", () -> offset("solo", OffsetSpec.latest(), limitOfThree()));
    }

    private void cluster(Admin direct) {
        op("describe the cluster", () -> sorted(admin.describeCluster().nodes().get()));
        op("describe the cluster with fenced brokers", () -> admin
            .describeCluster(new DescribeClusterOptions().includeFencedBrokers(true)).nodes().get().stream()
            .map(n -> n.id() + (n.isFenced() ? " fenced" : "")).sorted().toList());
        op("describe the quorum", () -> admin.describeMetadataQuorum().quorumInfo().get().voters().size());
        op("describe features", () ->
            admin.describeFeatures().featureMetadata().get().finalizedFeatures().get("group.version").maxVersionLevel());
        op("validate a feature update", () -> admin.updateFeatures(
            Map.of("group.version", new FeatureUpdate((short) 1, FeatureUpdate.UpgradeType.UPGRADE)),
            new UpdateFeaturesOptions().validateOnly(true)).all().get());
        op("describe log directories", () -> admin.describeLogDirs(List.of(1, 2)).allDescriptions().get().size());
        op("list config resources", () -> admin
            .listConfigResources(Set.of(ConfigResource.Type.BROKER), new ListConfigResourcesOptions()).all().get()
            .stream().map(ConfigResource::name).sorted().toList());
        op("alter the brokers' default config", () -> set(broker(""), "log.retention.ms", "864000000"));
        op("alter the config of broker 1", () -> set(broker("1"), "max.connections", "5000"));
        op("describe the controllers", () -> sorted(direct.describeCluster().nodes().get()));
        op("describe the quorum at a controller", () -> direct.describeMetadataQuorum().quorumInfo().get().voters().size());
        op("create and delete an ACL", () -> {
            AclBinding acl = new AclBinding(new ResourcePattern(ResourceType.TOPIC, name("acl"), PatternType.LITERAL),
                new AccessControlEntry("User:app", "*", AclOperation.READ, AclPermissionType.ALLOW));
            admin.createAcls(List.of(acl)).all().get();
            return admin.deleteAcls(List.of(acl.toFilter())).all().get().size();
        });
        op("create a user", () -> admin.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(
            name("user"), new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096), "secret"))).all().get());
        op("alter a quota", () -> admin.alterClientQuotas(List.of(new ClientQuotaAlteration(
            new ClientQuotaEntity(Map.of("user", name("user"))),
            List.of(new ClientQuotaAlteration.Op("producer_byte_rate", 1e6))))).all().get());
    }

    private void producers() {
        for (String acks : List.of("0", "1", "all")) {
            op("produce with acks=" + acks, () -> produce(name("write"), "acks", acks));
            settledOp("produce to brokers 3, 1 with acks=" + acks, () -> produce(name("pair"), "acks", acks, "retries", 0));
        }
        if (!state.equals("draining")) { // without three usable brokers, the producer would wait for a minute
            op("produce to a topic that does not exist", () -> produce(name("automatic")));
        }
        op("abort and commit transactions", () -> {
            try (Producer<String, String> producer = producer("transactional.id", name("txn"));
                 Consumer<String, String> consumer = consumer("group.id", name("txn"), "isolation.level", "read_committed")) {
                producer.initTransactions();
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(name("txn"), "aborted")).get();
                producer.abortTransaction();
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(name("txn"), "committed"));
                producer.sendOffsetsToTransaction(Map.of(partition("read"), new OffsetAndMetadata(7)), consumer.groupMetadata());
                producer.commitTransaction();
                consumer.assign(List.of(partition("txn")));
                String last = read(consumer::poll, RECORDS + 1).get(RECORDS);
                admin.describeTransactions(List.of(name("txn"))).all().get();
                boolean listed = admin.listTransactions().all().get().stream()
                    .anyMatch(t -> t.transactionalId().equals(name("txn")));
                long offset = consumer.committed(Set.of(partition("read"))).get(partition("read")).offset();
                return last + ", offset " + offset + ", listed " + listed;
            }
        });
        op("fence a producer", () -> admin.fenceProducers(List.of(name("fenced"))).all().get());
    }

    private void groups() {
        for (String protocol : List.of("classic", "consumer")) {
            op("consume in a " + protocol + " group", () -> {
                String group = name(protocol);
                try (Consumer<String, String> consumer = consumer("group.id", group, "group.protocol", protocol)) {
                    consumer.subscribe(List.of(name("read")));
                    read(consumer::poll, RECORDS);
                    consumer.commitSync();
                    int members = admin.describeConsumerGroups(List.of(group)).all().get().get(group).members().size();
                    boolean listed = admin.listGroups().all().get().stream().anyMatch(g -> g.groupId().equals(group));
                    return "members " + members + ", offsets " + committed(group) + ", listed " + listed;
                }
            });
        }
        op("consume in a share group", () -> {
            set(new ConfigResource(ConfigResource.Type.GROUP, name("share")), "share.auto.offset.reset", "earliest");
            try (ShareConsumer<String, String> consumer = new KafkaShareConsumer<>(
                settings("group.id", name("share")), new StringDeserializer(), new StringDeserializer())) {
                consumer.subscribe(List.of(name("read")));
                return read(consumer::poll, RECORDS).size() + " records, errors " + consumer.commitSync().values();
            }
        });
        op("alter and delete a group's offsets", () -> {
            String group = name("offsets");
            admin.alterConsumerGroupOffsets(group,
                Map.of(partition("read"), new OffsetAndMetadata(5), partition("solo"), new OffsetAndMetadata(0))).all().get();
            admin.deleteConsumerGroupOffsets(group, Set.of(partition("solo"))).all().get();
            List<Long> left = committed(group);
            admin.deleteConsumerGroups(List.of(group)).all().get();
            return left;
        });
    }

    private void op(String name, Callable<Object> operation) {
        outcomes.put(name, pool.submit(operation));
    }

    /** Runs an operation whose outcome depends on the ISR, unless broker 3 may be rejoining the ISR just now. */
    private void settledOp(String name, Callable<Object> operation) {
        if (!state.startsWith("back")) {
            op(name, operation);
        }
    }

    private int limitOfThree() {
        return state.equals("stopped") || state.equals("killed") ? SHORT_MS : LONG_MS;
    }

    /** Creates a topic, writes to it, and returns the numbers of its replicas. */
    private Object create(NewTopic topic) throws Exception {
        admin.createTopics(List.of(topic)).all().get();
        produce(topic.name());
        return describe(topic.name()).stream().map(p -> p.isr().size() + " of " + p.replicas().size()).toList();
    }

    /** Describes a topic that exists, although the broker that responds may not know that yet. */
    private List<TopicPartitionInfo> describe(String topic) throws Exception {
        for (int attempt = 0; ; attempt++) {
            try {
                return admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions();
            } catch (ExecutionException e) {
                if (attempt == LONG_MS / 100 || !(e.getCause() instanceof UnknownTopicOrPartitionException)) {
                    throw e;
                }
                Thread.sleep(100);
            }
        }
    }

    /** Uses a new client, because a client that has cached the partition's leader asks the leader instead. */
    private Object describeProducersAt(int id, String topic) throws Exception {
        try (Admin uncached = Admin.create(settings())) {
            uncached.describeProducers(List.of(partition(topic)),
                new DescribeProducersOptions().brokerId(id).timeoutMs(id == 3 ? limitOfThree() : LONG_MS)).all().get();
            return "ok";
        }
    }

    private Object produce(String topic, Object... more) throws Exception {
        try (Producer<String, String> producer = producer(more)) {
            producer.send(new ProducerRecord<>(topic, "value")).get();
            return "ok";
        }
    }

    private static List<String> read(java.util.function.Function<Duration, ConsumerRecords<String, String>> poll, int count)
        throws TimeoutException {
        List<String> values = new ArrayList<>();
        long deadline = System.currentTimeMillis() + LONG_MS;
        while (values.size() < count) {
            if (System.currentTimeMillis() > deadline) {
                throw new TimeoutException();
            }
            poll.apply(Duration.ofMillis(200)).forEach(r -> values.add(r.value()));
        }
        return values;
    }

    private List<Long> committed(String group) throws Exception {
        return admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get().values().stream()
            .map(OffsetAndMetadata::offset).toList();
    }

    private long offset(String topic, OffsetSpec spec, int timeout) throws Exception {
        return admin.listOffsets(Map.of(partition(topic), spec), new ListOffsetsOptions().timeoutMs(timeout))
            .partitionResult(partition(topic)).get().offset();
    }

    private Object elect(ElectionType type, String topic) throws Exception {
        return admin.electLeaders(type, Set.of(partition(topic))).all().get();
    }

    private Object reassign(String topic, List<Integer> replicas) throws Exception {
        return admin.alterPartitionReassignments(
            Map.of(partition(topic), Optional.of(new NewPartitionReassignment(replicas)))).all().get();
    }

    private Object set(ConfigResource resource, String key, String value) throws Exception {
        AlterConfigOp change = new AlterConfigOp(new ConfigEntry(key, value), AlterConfigOp.OpType.SET);
        return admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
    }

    private String get(ConfigResource resource, String key, int timeout) throws Exception {
        return admin.describeConfigs(List.of(resource), new DescribeConfigsOptions().timeoutMs(timeout))
            .all().get().get(resource).get(key).value();
    }

    private Producer<String, String> producer(Object... more) {
        return new KafkaProducer<>(settings(more), new StringSerializer(), new StringSerializer());
    }

    private Consumer<String, String> consumer(Object... more) {
        Map<String, Object> settings = settings(more);
        settings.put("auto.offset.reset", "earliest");
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    /** Returns a client's settings. The arguments are names, each followed by its value. */
    private Map<String, Object> settings(Object... more) {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", brokers));
        for (int i = 0; i < more.length; i += 2) {
            settings.put((String) more[i], more[i + 1]);
        }
        return settings;
    }

    private String name(String suffix) {
        return state + "-" + suffix;
    }

    private TopicPartition partition(String topic) {
        return new TopicPartition(name(topic), 0);
    }

    private ConfigResource topic(String topic) {
        return new ConfigResource(ConfigResource.Type.TOPIC, name(topic));
    }

    private static ConfigResource broker(String id) {
        return new ConfigResource(ConfigResource.Type.BROKER, id);
    }

    private static List<Integer> sorted(Collection<Node> nodes) {
        return nodes.stream().map(Node::id).sorted().toList();
    }

    private static List<Integer> ids(String list) {
        return Arrays.stream(list.split(",")).map(Integer::valueOf).toList();
    }
}
