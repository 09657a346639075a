package postgres

import (
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// modes are the configurations that are compared with Debezium, by topic prefix.
func modes() map[string]map[string]string {
	return map[string]map[string]string{
		"plain": {},
		"strings": {
			"decimal.handling.mode":  "string",
			"binary.handling.mode":   "hex",
			"interval.handling.mode": "string",
			"hstore.handling.mode":   "map",
			"time.precision.mode":    "connect", "skipped.operations": "none", "provide.transaction.metadata": "true",
			"schema.name.adjustment.mode":               "avro",
			"field.name.adjustment.mode":                "avro",
			"include.unknown.datatypes":                 "true",
			"column.exclude.list":                       `public\.people\.gone`,
			"column.mask.with.3.chars":                  "public.people.secret",
			"column.truncate.to.4.chars":                "public.people.note",
			"column.mask.hash.SHA-256.with.salt.pepper": "public.people.email",
			"column.mask.hash.v2.MD5.with.salt.x":       "public.people.name",
			"message.key.columns":                       "public.keyless:a", "unavailable.value.placeholder": "?",
		},
		"doubles": {
			"decimal.handling.mode":                     "double",
			"binary.handling.mode":                      "base64",
			"time.precision.mode":                       "adaptive_time_microseconds",
			"tombstones.on.delete":                      "false",
			"skip.messages.without.change":              "true",
			"extended.headers.enabled":                  "false",
			"schema.name.adjustment.mode":               "avro_unicode",
			"field.name.adjustment.mode":                "avro_unicode",
			"column.propagate.source.type":              `public\.(people|scalars|times|defaults)\..*`,
			"value.converter":                           "org.apache.kafka.connect.json.JsonConverter",
			"value.converter.replace.null.with.default": "false",
		},
		"iso": {
			"time.precision.mode":         "isostring",
			"table.include.list":          "public.times,public.parts,public.required,public.zdone",
			"publication.autocreate.mode": "filtered",
			"publish.via.partition.root":  "true",
			"message.prefix.exclude.list": "app",
		},
		"nanos": {
			"time.precision.mode": "nanoseconds",
			"table.include.list":  "public.defaults,public.zdone",
			"snapshot.mode":       "no_data",
		},
		"micros": {
			"time.precision.mode": "microseconds",
			"table.include.list":  "public.times,public.zdone",
			"skipped.operations":  "u",
		},
	}
}

// configFor returns a connector configuration with a slot and a publication of its own.
func configFor(pg *testbed.Postgres, database, prefix, slot string, extra map[string]string) map[string]string {
	config := map[string]string{
		"connector.class":   "io.debezium.connector.postgresql.PostgresConnector",
		"plugin.name":       "pgoutput",
		"topic.prefix":      prefix,
		"database.hostname": pg.Host,
		"database.port":     pg.Port,
		"database.user":     testbed.PostgresUser,
		"database.password": testbed.Password,
		"database.dbname":   database, "slot.name": slot, "publication.name": slot,
	}
	maps.Copy(config, extra)
	return config
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func script(name string) string { return string(must(os.ReadFile("testdata/" + name))) }

// awaitStreaming waits until a slot is in use by a replication stream.
func awaitStreaming(t *testing.T, pg *testbed.Postgres, slot string) {
	t.Helper()
	awaitSQL(t, pg,
		"EXISTS (SELECT FROM pg_replication_slots s JOIN pg_stat_replication r ON r.pid = s.active_pid WHERE state = "+
			"'streaming' AND slot_name = '"+
			slot+"')")
}

// awaitSQL waits until a condition holds.
func awaitSQL(t *testing.T, pg *testbed.Postgres, condition string) {
	t.Helper()
	conn := must(pgx.Connect(t.Context(), pg.URL("postgres")))
	defer closeConn(t.Context(), conn)
	wait.For(t, condition, func() error {
		var repairAfter bool
		if err := conn.QueryRow(t.Context(), "SELECT "+condition).Scan(&repairAfter); err != nil || !repairAfter {
			return fmt.Errorf("it does not hold (%w)", err)
		}
		return nil
	})
}

// awaitOffset waits until a connector has stored the offset of a record, and so has written all earlier ones.
func awaitOffset(t *testing.T, worker testbed.REST, name string, r *kgo.Record) {
	t.Helper()
	var lsn uint64
	_, rest, _ := strings.Cut(string(r.Value), `"lsn":`)
	must(fmt.Sscanf(rest, "%d", &lsn))
	wait.For(t, "the offset of "+name, func() error {
		var response struct {
			Offsets []struct{ Offset struct{ LSN uint64 } }
		}
		if err := worker.Try("GET", "/connectors/"+name+"/offsets", nil, &response); err != nil {
			return err
		}
		if len(response.Offsets) == 0 || response.Offsets[0].Offset.LSN < lsn {
			return fmt.Errorf("%+v is before %d", response, lsn)
		}
		return nil
	})
}

// topics returns all records of the topics whose names start with prefix.
func topics(t *testing.T, bootstrap, prefix string) map[string][]*kgo.Record {
	t.Helper()
	ends := func() kadm.ListedOffsets {
		cl := must(kgo.NewClient(kgo.SeedBrokers(bootstrap)))
		defer cl.Close()
		return must(kadm.NewClient(cl).ListEndOffsets(t.Context()))
	}()
	all := map[string][]*kgo.Record{}
	for topic, partitions := range ends {
		if strings.HasPrefix(topic, prefix) {
			all[topic] = testbed.Consume(t, bootstrap, topic, int(partitions[0].Offset))
		}
	}
	return all
}
