package registry

import (
	"crypto/md5"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

// openOn starts a registry on a topic that has these keys and values.
func openOn(t *testing.T, records ...[2]string) (r instance, bootstrap string) {
	t.Parallel()
	bootstrap = ottlatest.NewCluster(t).Bootstrap()[0]
	r = open(t, bootstrap)
	for _, record := range records {
		testbed.Produce(t, bootstrap, &kgo.Record{Topic: "_schemas", Key: []byte(record[0]), Value: []byte(record[1])})
	}
	return r, bootstrap
}

func stored(subject string, id int, schema string, more ...string) [2]string {
	return [2]string{
		fmt.Sprintf(`{"keytype":"SCHEMA","subject":%q,"version":1,"magic":1}`, subject),
		body(schema, append(more, fmt.Sprintf(`"subject":%q,"version":1,"id":%d`, subject, id))...),
	}
}

func TestInvalidDefaults(t *testing.T) {
	invalid := avroRecord(`{"name":"x","type":"string","default":null}`)
	r, _ := openOn(t, stored("old", 1, invalid))
	r.run([][3]string{
		{"POST /subjects/old/versions", body(invalid), `~"id":1,`},
		{"POST /subjects/s/versions", body(invalid), "!42201"},
		{"POST /subjects/s/versions", body(`{"type":"array","items":["null",` + invalid + `]}`), "!42201"},
		{"POST /subjects/s/versions", body(avroRecord(`{"name":"r","type":"R","default":{}}`)), "!42201"},
		{"POST /compatibility/subjects/s/versions", body(invalid), "!42201"},
		{
			"POST /subjects/s/versions",
			body(avroRecord(`{"name":"u","type":["null","float"],"default":"NaN"}`)),
			`~"id":2,`,
		},
		{"PUT /config", `{"validateNewSchemas":false}`, `{"validateNewSchemas":false}`},
		{"POST /subjects/s/versions", body(invalid), "!409"},
		{"POST /subjects/t/versions", body(invalid), `~"id":1,`},
	})
}

func TestResolvedSchemaFindsVersionWithReferences(t *testing.T) {
	const color = `{"type":"enum","name":"Color","namespace":"p","symbols":["RED"]}`
	with := func(typ string) string {
		return avroRecord(`{"name":"a","type":` + typ + `},{"name":"b","type":"p.Color"}`)
	}
	r, _ := openOn(
		t,
		stored("color", 1, color),
		stored("s", 2, with(`"p.Color"`), `"references":[{"name":"p.Color","subject":"color","version":1}]`),
	)
	r.run([][3]string{
		{"POST /subjects/s", body(with(color)), `~"version":1,"id":2,`},
		{"POST /subjects/s/versions", body(with(color)), `~"version":1,"id":2,`},
		{"POST /subjects/s", body(with(`{"type":"enum","name":"p.Color","symbols":["BLUE"]}`)), "!40403"},
	})
}

func TestDuplicateIDIsIgnored(t *testing.T) {
	r, _ := openOn(t, stored("z", 1, `"int"`), stored("a", 1, `"string"`), stored("b", 1, `"int"`))
	r.run([][3]string{{"GET /subjects", "", `["b","z"]`}, {"GET /schemas/ids/1/schema", "", `"int"`}})
}

func TestGUIDsAreConfluents(t *testing.T) {
	guid := func(hashed string) string {
		sum := md5.Sum([]byte(hashed))
		return fmt.Sprintf("%x-%x-%x-%x-%x", sum[:4], sum[4:6], sum[6:8], sum[8:10], sum[10:])
	}
	const storedGUID = "00010203-0405-0607-0809-0a0b0c0d0e0f"
	r, _ := openOn(t,
		stored("a", 1, `"int"`, `"metadata":{"tags":{"f":["Y","X"]},"properties":{"k":"v","b":"c"},"sensitive":["k"]}`),
		stored(
			"b", 2,
			`"long"`, `"metadata":{},"ruleSet":{"domainRules":[{"name":"n","kind":"CONDITION","mode":"WRITE",`+
				`"type":"CEL","expr":"e","disabled":true}]}`,
		),
		stored("c", 3, `"float"`, `"md5":"AAECAwQFBgcICQoLDA0ODw=="`))
	r.run([][3]string{
		{"GET /schemas/guids/" + guid("\"int\"\x01fXYbckvk") + "/ids", "", `~"id":1}`},
		{"GET /schemas/guids/" + guid("\"long\"\x01\x01nCONDITIONWRITECELe\x01") + "/ids", "", `~"id":2}`},
		{"GET /schemas/guids/" + storedGUID + "/ids", "", `~"id":3}`},
		{"POST /subjects/d/versions", body(`"float"`), "~" + storedGUID},
		{"GET /subjects/d/versions/1", "", "~" + storedGUID},
	})
}

// A deletion must have a tombstone for the bytes of each earlier key, or compaction undoes it.
func TestDeletionsSurviveCompaction(t *testing.T) {
	schema := stored("s", 1, `"int"`)
	existing := [][2]string{
		{`{"keytype":"MODE","magic":0}`, `{"mode":"READONLY"}`},
		{`{"keytype":"CONFIG","magic":0}`, `{"compatibilityLevel":"NONE"}`},
		{`{"keytype":"CONFIG","subject":null,"magic":0}`, `{"compatibilityLevel":"FULL"}`},
		{`{"subject":"s","version":1,"magic":0,"keytype":"SCHEMA"}`, schema[1]},
		schema,
	}
	r, bootstrap := openOn(t, existing...)
	r.run([][3]string{
		{"DELETE /mode", "", "~READONLY"},
		{"DELETE /config", "", "~FULL"},
		{"DELETE /subjects/s", "", "[1]"},
		{"DELETE /subjects/s?permanent=true", "", "[1]"},
	})
	compacted := map[string][]byte{schema[0]: {1}}
	for n := len(existing); compacted[schema[0]] != nil; n++ { // until the last tombstone
		for _, record := range testbed.Consume(t, bootstrap, "_schemas", n) {
			compacted[string(record.Key)] = record.Value
		}
	}
	for _, record := range existing {
		if value := compacted[record[0]]; value != nil {
			t.Errorf("compaction keeps %s %s", record[0], value)
		}
	}
}
