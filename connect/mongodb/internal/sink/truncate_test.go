package sink

import (
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

func TestAnExistingSinkDeletesNothingAtATruncation(t *testing.T) {
	const handler = handlerPackage + "debezium.rdbms.RdbmsHandler"
	const event = `{"op":"t","source":{"connector":"postgresql"}}`
	for _, config := range []map[string]string{
		{handlerProperty: handler},
		{overridePrefix + "t." + handlerProperty: handler},
		{deleteProperty: "true", "document.id.strategy": idPackage + "FullKeyStrategy"},
	} {
		config["connection.uri"] = "mongodb://a.invalid"
		config["database"] = "d"
		config["topics"] = "t"
		old := connecttest.Env(t, Properties(), config).Config
		for _, d := range EarlierDefaults() {
			if d.Applies(old) {
				config[d.Property] = d.Value
			}
		}
		s := &sink{env: connecttest.Env(t, Properties(), config), task: &connecttest.SinkTask{}}
		topic, err := s.topic("t")
		if err != nil {
			t.Fatal(err)
		}
		r := s.newRecord(connecttest.SinkRecords(0, connect.Record{Topic: "t", Key: `{"id":1}`, Value: event})[0])
		n, models, err := topic.plan(r)
		if err != nil {
			t.Fatal(err)
		}
		if mode := topic.cfg.String("ottla.collection.drop.handling.mode"); len(models) == 0 &&
			(mode != "fail" || s.truncate(t.Context(), topic, n, r) == nil) {
			t.Errorf("%v: the event is neither stored nor an error", config)
		}
	}
}
