package matrix_test

import (
	"fmt"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"

	ct "ottla.dev/ottla/internal/test/changetest"
)

// mongoLimitations follow from BSON: a date has milliseconds, and a decimal has 34 digits.
func mongoLimitations(steps ...ct.Step) ct.Limitations {
	return ct.Limitations{
		Kinds: []ct.Kind{ct.Float32, ct.Date, ct.Time, ct.Timestamp, ct.Interval, ct.UUID},
		Steps: append(steps, ct.ChangeKey),
		Value: func(kind ct.Kind, text string, _ bool) bool {
			moment, _ := parseTime(text)
			return kind == ct.Instant && moment.UnixMicro()%1000 != 0 || kind == ct.Numeric && len(text) > 34
		},
	}
}

func spellExtendedJSON(c ct.Column, text string) string {
	wrapper := map[ct.Kind]string{
		ct.Int64: `{"$numberLong":%q}`, ct.Float64: `{"$numberDouble":%q}`, ct.Decimal: `{"$numberDecimal":%q}`,
		ct.Numeric: `{"$numberDecimal":%q}`, ct.Instant: `{"$date":%q}`,
	}[c.Kind]
	switch {
	case wrapper != "":
		return fmt.Sprintf(wrapper, text)
	case c.Kind == ct.Bytes:
		return fmt.Sprintf(`{"$binary":{"base64":%s,"subType":"00"}}`, spellJSON(c, text))
	}
	return spellJSON(c, text)
}

// mongoCommand returns the command for a change. A document has its ID twice, since some targets take _id out of it.
func mongoCommand(r *recording, i int) string {
	change := r.table.Changes[i]
	switch change.Step {
	case ct.Insert:
		fields := speller(spellExtendedJSON).object(r.table.After(i).Columns, change.Row)
		return fmt.Sprintf(`{"insert":%q,"documents":[{"_id":%s,%s]}`,
			r.name, change.Row[ct.ID], strings.TrimPrefix(fields, "{"))
	case ct.Update:
		return fmt.Sprintf(`{"update":%q,"updates":[{"q":{"_id":%s},"u":{"$set":{"stock":%s}}}]}`,
			r.name, change.ID, change.Row["stock"])
	case ct.Delete:
		return fmt.Sprintf(`{"delete":%q,"deletes":[{"q":{"_id":%s},"limit":1}]}`, r.name, change.ID)
	case ct.Rename:
		return fmt.Sprintf(`{"update":%q,"updates":[{"q":{},"u":{"$rename":{%q:%q}},"multi":true}]}`,
			r.name, ct.OldName, ct.NewName)
	default:
		return fmt.Sprintf(`{"drop":%q}`, r.name)
	}
}

func mongoDatabase(r *recording) (database, error) {
	return database{
		url:   "mongodb://" + r.mongo.Addrs[0] + "/" + r.name,
		topic: r.name + "." + r.name + "." + r.name,
		capture: settings{
			"mongodb.connection.string": r.mongo.URI, "topic.prefix": r.name,
			"collection.include.list": r.name + "." + r.name,
		},
		apply: func(i int) error {
			var command bson.D
			if err := bson.UnmarshalExtJSON([]byte(mongoCommand(r, i)), false, &command); err != nil {
				return err
			}
			return r.mongo.Client.Database(r.name).RunCommand(r.Context(), command).Err()
		},
	}, nil
}

// mongoSourceDatabase has the manual's config of MongoDB's own source.
func mongoSourceDatabase(r *recording) (database, error) {
	db, err := mongoDatabase(r)
	db.topic = r.name + "." + r.name
	db.capture = merged(textConverters, settings{
		"connection.uri": r.mongo.URI, "database": r.name, "collection": r.name, "startup.mode": "copy_existing",
		"publish.full.document.only": "true", "publish.full.document.only.tombstone.on.delete": "true",
	})
	return db, err
}

func mongoWriters() []*writer {
	capture := func(name string, byCommand bool) writer {
		return writer{
			name: name, plugins: []string{"io.debezium.connector.mongodb.MongoDbConnector"}, shape: documents,
			limitations: mongoLimitations(), needsServer: true, write: capturing(mongoDatabase, byCommand),
		}
	}
	source := writer{
		name: "mongodb-source", plugins: []string{"com.mongodb.kafka.connect.MongoSourceConnector", stringConverter},
		shape: keyed, limitations: mongoLimitations(ct.Truncate), needsServer: true, isText: true,
		write: capturing(mongoSourceDatabase, false),
	}
	return slices.Concat(
		inFormats(capture("mongodb-command", true), connectJSON),
		inFormats(capture("mongodb", false), connectFormats...),
		inFormats(source, bareJSON),
	)
}
