package mongodb

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
	"ottla.dev/ottla/internal/test/wait"
)

type properties = map[string]string

const (
	captureClass = "io.debezium.connector.mongodb.MongoDbConnector"
	sourceClass  = "com.mongodb.kafka.connect.MongoSourceConnector"
	dropProperty = "ottla.collection.drop.handling.mode"
)

func connector(class string) connect.Connector {
	for _, c := range Plugins().Connectors {
		if c.Class == class {
			return c
		}
	}
	panic("unknown class " + class)
}

func merged(all ...properties) properties {
	out := properties{}
	for _, p := range all {
		maps.Copy(out, p)
	}
	return out
}

// database is a database that belongs to one test.
type database struct {
	*testing.T
	server *mongobed.ReplicaSet
	name   string
}

// scenarios runs subtests on one server, each in a database that has its name.
func scenarios(t *testing.T, server *mongobed.ReplicaSet, all map[string]func(*database)) {
	for name, scenario := range all {
		t.Run(name, func(t *testing.T) { scenario(&database{T: t, server: server, name: name}) })
	}
}

func (d *database) check(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

func (d *database) collection(name string) *mongo.Collection {
	return d.server.Client.Database(d.name).Collection(name)
}

func (d *database) parse(text string) bson.D {
	d.Helper()
	doc, err := bsondoc.Parse(text)
	d.check(err)
	return doc
}

func (d *database) insert(collection string, docs ...string) {
	d.Helper()
	for _, doc := range docs {
		_, err := d.collection(collection).InsertOne(d.Context(), d.parse(doc))
		d.check(err)
	}
}

func (d *database) update(collection string, id any, update string) {
	d.Helper()
	parsed, err := bsondoc.ParseValue(update)
	d.check(err)
	_, err = d.collection(collection).UpdateByID(d.Context(), id, parsed)
	d.check(err)
}

func (d *database) delete(collection string, id any) {
	d.Helper()
	_, err := d.collection(collection).DeleteOne(d.Context(), bsondoc.Of("_id", id))
	d.check(err)
}

func (d *database) command(text string) {
	d.Helper()
	d.check(d.server.Client.Database(d.name).RunCommand(d.Context(), d.parse(text)).Err())
}

func (d *database) rename(from, to string) error {
	command := fmt.Sprintf("{renameCollection: '%s.%s', to: '%[1]s.%[3]s', dropTarget: true}", d.name, from, to)
	return d.server.Client.Database("admin").RunCommand(d.Context(), d.parse(command)).Err()
}

// documents returns a collection in the order of its IDs.
func (d *database) documents(collection string) (docs []bson.Raw) {
	d.Helper()
	cursor, err := d.collection(collection).Aggregate(d.Context(), bson.A{d.parse("{$sort: {_id: 1}}")})
	d.check(err)
	d.check(cursor.All(d.Context(), &docs))
	return docs
}

func (d *database) captureConfig(more ...properties) properties {
	return merged(properties{
		"mongodb.connection.string": d.server.URI,
		"topic.prefix":              "p",
		"database.include.list":     d.name,
		"cursor.max.await.time.ms":  "50",
	}, merged(more...))
}

// start starts a source and waits until it has a position.
func (d *database) start(class string, config properties, from connecttest.Offsets) *connecttest.Source {
	d.Helper()
	c := connector(class)
	source := connecttest.StartSource(d, c, connecttest.Env(d, c.Config, config), from)
	wait.For(d, "the source has an offset", func() error {
		if len(source.Offsets()) == 0 {
			return errors.New("it has none")
		}
		return nil
	})
	return source
}

// expect compares the next records of Debezium's format with their summaries.
func (d *database) expect(source *connecttest.Source, summaries ...string) {
	d.Helper()
	for _, want := range summaries {
		if got := d.summary(source.Next().Record); got != want {
			d.Fatalf("got the record\n%.600s\nwant\n%.600s", got, want)
		}
	}
}

// summary returns the collection, the key, and those parts of a change event that are not null.
func (d *database) summary(r connect.Record) string {
	key, _ := r.Key.(*connect.Struct)
	parts := []string{strings.TrimPrefix(r.Topic, "p."+d.name+"."), fmt.Sprint(key.Get("id"))}
	event, ok := r.Value.(*connect.Struct)
	if !ok {
		return strings.Join(parts, " ") + " tombstone"
	}
	for _, field := range []string{"op", "before", "after", "updateDescription"} {
		if v := event.Get(field); v != nil {
			parts = append(parts, convert.ToString(v))
		}
	}
	if event.Get("source").(*connect.Struct).Get("snapshot") == "last" {
		parts = append(parts, "last")
	}
	return strings.Join(parts, " ")
}

func wantError(t testing.TB, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Fatalf("got the error %v, want one with %q", err, part)
		}
	}
}
