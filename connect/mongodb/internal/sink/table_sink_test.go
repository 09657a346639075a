package sink

import (
	"testing"

	"ottla.dev/ottla/connect/connecttest"
)

func TestOnlyACollectionWithChangesOrDeletesNeedsAllRows(t *testing.T) {
	const classes = "com.mongodb.kafka.connect.sink."
	s := &sink{env: connecttest.Env(t, Properties(), map[string]string{
		"connection.uri": "mongodb://a.invalid", "database": "d", "topics": "log,changes,deletes",
		"topic.override.changes.change.data.capture.handler": classes + "cdc.debezium.mongodb.MongoDbHandler",
		"topic.override.deletes.delete.on.null.values":       "true",
		"topic.override.deletes.document.id.strategy":        classes + "processor.id.strategy.FullKeyStrategy",
	})}
	for topic, want := range map[string]bool{"log": false, "changes": true, "deletes": true} {
		if got, err := s.NeedsAllRows(t.Context(), topic); got != want || err != nil {
			t.Errorf("%s: got %t, %v", topic, got, err)
		}
	}
}
