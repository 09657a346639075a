package connecttopic

import (
	"fmt"
	"testing"
)

func TestIsSink(t *testing.T) {
	for _, c := range []struct {
		class, property string
		want            bool
	}{
		{"FileStreamSink", "topics", true},
		{"com.example.Archiver", "topics.regex", true},
		{"com.example.DataSourceSinkConnector", "topics", true},
		{"com.OpenSource.Archiver", "topics", true},
		{"org.apache.kafka.connect.mirror.MirrorSourceConnector", "topics", false},
		{"MirrorCheckpointConnector", "topics", false},
		{"io.debezium.connector.postgresql.PostgresConnector", "topic.prefix", false},
	} {
		if got := IsSink(map[string]string{"connector.class": c.class, c.property: "orders"}); got != c.want {
			t.Errorf("%s with %s: got %t", c.class, c.property, got)
		}
	}
}

func TestConfigKeys(t *testing.T) {
	for key, want := range map[string]string{
		"connector-db-1":      "connector-|db-1|0|true",
		"task-db-1-12":        "task-|db-1|12|true",
		"tasks-fencing-db":    "tasks-fencing-|db|0|true",
		"restart-task-db-0":   "restart-task-|db|0|true",
		"logger-cluster-root": "logger-cluster-|root|0|true",
		"session-key":         "||0|true",
		"task-7":              "||0|false",
		"task-of-today":       "||0|false",
	} {
		kind, name, task := ParseConfigKey(key)
		if got := fmt.Sprintf("%s|%s|%d|%t", kind, name, task, IsConfigKey(key)); got != want {
			t.Errorf("%s: got %s, want %s", key, got, want)
		}
	}
}

func TestAConnectorsNameMayContainTheSeparator(t *testing.T) {
	const name = "a:connector-b"
	connector, topic, ok := ParseTopicStatusKey(TopicStatusKey(name, "orders"))
	if connector != name || topic != "orders" || !ok {
		t.Errorf("got %q, %q, %t", connector, topic, ok)
	}
}

func TestOffsetKeys(t *testing.T) {
	for key, want := range map[string]bool{
		`[ "db", {"server":"shop"}]`: true, `["db",null]`: true, `[null,{}]`: false, `["db"]`: false, `db`: false,
	} {
		if name, _, ok := ParseOffsetKey([]byte(key)); ok != want || ok && name != "db" {
			t.Errorf("%s: got %q, %t", key, name, ok)
		}
	}
}
