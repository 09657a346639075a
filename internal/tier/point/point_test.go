package point

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memstore"
)

const (
	cluster    = "c1"
	passphrase = "correct horse"
	password   = "hunter2-hunter2"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func batchOf(base model.Offset, key, value string) batch.Batch {
	b := batch.NewCodecs().NewBuilder(batch.Plain(base, 0))
	b.Add(1, []byte(key), []byte(value))
	return must(b.Build())
}

// sample stores a point with secrets in its metadata and in the second record of its only partition.
func sample(t *testing.T, store objstore.Store, sequence int64) *Point {
	topic := model.UUID{1}
	img := must(image.Load(9, 0, slices.Values([]record.Metadata{
		&record.FeatureLevelRecord{Name: feature.MetadataVersion, FeatureLevel: 25},
		&record.TopicRecord{Name: "configs", TopicID: topic},
		&record.PartitionRecord{TopicID: topic, Replicas: []int32{1}, ISR: []int32{1}, Leader: 1},
		&record.ConfigRecord{ResourceType: image.BrokerConfig, Name: "log.retention.ms", Value: new("5")},
		&record.ConfigRecord{
			ResourceType: image.BrokerConfig, Name: "listener.name.a.plain.sasl.jaas.config", Value: new(password),
		},
		&record.UserScramCredentialRecord{Name: "alice", Mechanism: 1, StoredKey: []byte(password)},
	})))
	id := NewID(sequence, 7)
	write := func(name string, data []byte) Extent {
		return must(Write(t.Context(), store, cluster, Object(string(id)+"/"+name), data))
	}
	key := must(NewKey(passphrase, cluster, 10))
	public, secret, found := EncodeMetadata(img)
	found.Key = &key.Info
	found.Metadata = new(write("secrets", key.Seal(secret)))

	original := batchOf(1, "connector-a", `{"properties":{"connector.class":"X","password":"`+password+`"}}`)
	redacted, names, err := NewRedactor(batch.NewCodecs()).Redact(original)
	if err != nil {
		t.Fatal(err)
	}
	partition := Partition{Topic: "configs", TopicID: topic, End: 2, Pieces: []Piece{
		{End: 1, Extent: write("1", batchOf(0, "k", "v"))},
		{Start: 1, End: 2, Extent: write("2", redacted), Redacted: names, Sealed: new(write("3", key.Seal(original)))},
	}}
	p := &Point{Cluster: cluster, ID: id, Metadata: write("metadata", public), Secrets: found}
	p.Parts = []Extent{write("part", must(EncodePart([]Partition{partition})))}
	if err := Commit(t.Context(), store, p); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestOnlyTheKeyRevealsSecrets(t *testing.T) {
	store := memstore.New()
	p := sample(t, store, 1)
	for _, key := range store.Keys("") {
		if data, _ := store.Bytes(key); bytes.Contains(data, []byte(password)) {
			t.Errorf("%s has the password", key)
		}
	}
	if _, err := NewReader(store, p, "other"); !errors.Is(err, ErrWrongKey) {
		t.Errorf("another key: %v", err)
	}
	for phrase, records := range map[string]int{"": 4, passphrase: 6} {
		r := must(NewReader(store, p, phrase))
		if got := must(r.Metadata(t.Context())); len(got) != records {
			t.Errorf("key %q: metadata %v, want %d records", phrase, got, records)
		}
		var log []byte
		for partition, err := range r.Partitions(t.Context()) {
			for b, err := range r.Batches(t.Context(), must(partition, err)) {
				log = append(log, must(b, err)...)
			}
		}
		if !bytes.Contains(log, []byte("connector.class")) || bytes.Contains(log, []byte(password)) != r.Unsealed() {
			t.Errorf("key %q: the log is %q", phrase, log)
		}
	}
}

func TestVerifyFindsEveryCorruptOrMissingObject(t *testing.T) {
	store := memstore.New()
	id := sample(t, store, 1).ID
	for _, phrase := range []string{"", passphrase} {
		verify := func() error {
			p, err := Load(t.Context(), store, cluster, id)
			if err != nil {
				return err
			}
			return must(NewReader(store, p, phrase)).Verify(t.Context(), nil)
		}
		if err := verify(); err != nil {
			t.Fatal(err)
		}
		for _, key := range store.Keys(cluster + "/") {
			data, _ := store.Bytes(key)
			data = slices.Clone(data)
			store.Corrupt(key, int64(len(data)/2))
			if err := verify(); !errors.Is(err, ErrCorrupt) {
				t.Errorf("%s corrupt: %v", key, err)
			}
			store.Drop(key)
			if verify() == nil {
				t.Errorf("%s is missing, and the point passes", key)
			}
			store.Set(key, data)
		}
	}
}

func TestListOrdersBySequenceAndReportsLaterVersions(t *testing.T) {
	store := memstore.New()
	older := sample(t, store, 999_999)
	newer := sample(t, store, 1_000_000)
	store.Set(ManifestKey(cluster, NewID(5, 0)), []byte(`{"version":2}`))
	points, err := List(t.Context(), store)
	if len(points) != 2 || points[0].ID != newer.ID || points[1].ID != older.ID || !errors.Is(err, ErrVersion) {
		t.Errorf("%v, %v", points, err)
	}
}

func TestCheckRejectsGapsAndOverlaps(t *testing.T) {
	for name, pieces := range map[string][]Piece{
		"none":    nil,
		"late":    {{Start: 6, End: 9}},
		"gap":     {{Start: 5, End: 6}, {Start: 7, End: 9}},
		"overlap": {{Start: 5, End: 8}, {Start: 7, End: 9}},
		"short":   {{Start: 0, End: 8}},
	} {
		if (Partition{Topic: "t", Start: 5, End: 9, Pieces: pieces}).Check() == nil {
			t.Errorf("%s passes", name)
		}
	}
}

func TestRedactRemovesSecretsAndNothingElse(t *testing.T) {
	r := NewRedactor(batch.NewCodecs())
	for _, c := range []struct {
		name, value string
		secret      bool
	}{
		{"database.password", password, true},
		{"aws.secret.access.key", password, true},
		{"connection.ssl.keystorePassword", password, true},
		{"value.converter.basic.auth.user.info", "u:" + password, true},
		{"connection.uri", "mongodb://u:" + password + "@host/db", true},
		{"connection.url", "jdbc:postgresql://h/db?user=u&password=" + password + "&ssl=true", true},
		{"headers", "Accept:a|Authorization: Bearer " + password, true},
		{"sensitive.headers", "X-Mine:" + password, true},
		{"consumer.override.sasl.jaas.config", `Module required username="u" password="a\"` + password + `";`, true},
		{"consumer.override.sasl.jaas.config", `Module required username="u" password="${file:/a:b}";`, false},
		{"sensitive.headers", "Authorization:Bearer ${file:/etc/secret:api}", false},
		{"database.user", "${file:/etc/secret:user}", false},
		{"http.api.url", "http://token:8080/a", false},
		{"query", "select * from a join b on a.token = b.token", false},
		{"database.password", "${file:/run/secrets:db}", false},
		{"connection.url", "jdbc:postgresql://host:5432/db", false},
		{"transforms.a.key", "id", false},
	} {
		properties := map[string]string{"connector.class": "X", c.name: c.value}
		value := string(must(json.Marshal(map[string]any{"properties": properties})))
		for key, config := range map[string]bool{"connector-a": true, "task-a-0": true, "order-1": false} {
			original := batchOf(3, key, value)
			b, names, err := r.Redact(original)
			if err != nil || b.Check() != nil || b.BaseOffset() != 3 || b.LastOffset() != 3 {
				t.Fatalf("%s: %v", c.name, err)
			}
			redacted := slices.Equal(names, []string{"a: " + c.name}) && !strings.Contains(string(b), password)
			if want := c.secret && config; want != redacted || !want && !bytes.Equal(b, original) {
				t.Errorf("%s, %s=%s: %v, %q", key, c.name, c.value, names, b)
			}
		}
	}
	b, _, err := r.Redact(batchOf(3, "session-key", `{"key":"`+password+`","creation-timestamp":1}`))
	if err != nil || b.Count() != 0 || b.NextOffset() != 4 {
		t.Errorf("session key: %q, %v", b, err)
	}
}
