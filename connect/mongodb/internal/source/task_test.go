package source

import (
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

func TestAShardedDocumentKeepsTheKeyOfItsCopy(t *testing.T) {
	event, _ := bsondoc.Parse("{documentKey: {region: 'eu', _id: 1}}")
	raw, _ := bson.Marshal(event)
	for _, c := range []struct{ mode, stated, want string }{
		{mode: "copy_existing", want: `{"_id": 1}`},
		{mode: "copy_existing", stated: "true", want: `{"region": "eu", "_id": 1}`},
		{mode: "latest", want: `{"region": "eu", "_id": 1}`},
	} {
		properties := map[string]string{"connection.uri": "mongodb://a.invalid", "startup.mode": c.mode}
		if c.stated != "" {
			properties[shardKeyProperty] = c.stated
		}
		s, _ := parseSettings(connecttest.Env(t, Properties(), properties).Config)
		key := (&publisher{settings: s}).keyDocument(reader.NewEvent(raw))
		if got := (bsondoc.Format{}).Document(key); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
