package com.example;

import java.util.Locale;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.transforms.Transformation;

/** A transform that Ottla does not have. It converts a string value to upper case. */
public class Shout<R extends ConnectRecord<R>> implements Transformation<R> {
    @Override public void configure(Map<String, ?> config) {}
    @Override public ConfigDef config() { return new ConfigDef(); }
    @Override public void close() {}

    @Override
    public R apply(R r) {
        String value = r.value().toString().toUpperCase(Locale.ROOT);
        return r.newRecord(r.topic(), r.kafkaPartition(), r.keySchema(), r.key(), r.valueSchema(), value, r.timestamp());
    }
}
