package com.example;

import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigDef.Importance;
import org.apache.kafka.common.config.ConfigDef.Type;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/** A source that Ottla does not have. It writes "tick 0", "tick 1" and so on. */
public class TickConnector extends SourceConnector {
    private Map<String, String> config;

    @Override public String version() { return "1.0"; }
    @Override public void start(Map<String, String> config) { this.config = config; }
    @Override public void stop() {}
    @Override public Class<? extends Task> taskClass() { return TickTask.class; }
    @Override public List<Map<String, String>> taskConfigs(int maxTasks) { return List.of(config); }

    @Override
    public ConfigDef config() {
        return new ConfigDef()
            .define("topic", Type.STRING, Importance.HIGH, "The topic to write to.")
            .define("ticks", Type.INT, 3, Importance.MEDIUM, "The number of records.")
            .define("pin", Type.PASSWORD, null, Importance.LOW, "Makes the task fail with a message that has it.");
    }

    public static class TickTask extends SourceTask {
        private static final Map<String, String> PARTITION = Map.of("clock", "only");
        private String topic;
        private long next;
        private long end;

        @Override public String version() { return "1.0"; }
        @Override public void stop() {}

        @Override
        public void start(Map<String, String> config) {
            if (config.containsKey("pin")) {
                throw new ConnectException("the PIN " + config.get("pin") + " is wrong");
            }
            topic = config.get("topic");
            end = Long.parseLong(config.getOrDefault("ticks", "3"));
            Map<String, Object> offset = context.offsetStorageReader().offset(PARTITION);
            next = offset == null ? 0 : (Long) offset.get("next");
        }

        @Override
        public List<SourceRecord> poll() throws InterruptedException {
            if (next >= end) {
                Thread.sleep(50);
                return null;
            }
            String value = "tick " + next++;
            return List.of(new SourceRecord(PARTITION, Map.of("next", next), topic, Schema.STRING_SCHEMA, value));
        }
    }
}
