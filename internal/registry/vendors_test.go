package registry

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/ottlatest"
)

// withSeq returns a record as a node of Redpanda writes it.
func withSeq(seq, node int, record [2]string) [2]string {
	record[0] = fmt.Sprintf(`%s,"seq":%d,"node":%d}`, strings.TrimSuffix(record[0], "}"), seq, node)
	return record
}

// redpandaLog returns a topic with each kind of collision. The index of a record is its offset.
func redpandaLog() [][2]string {
	deletion := func(subject string) [2]string {
		return [2]string{string(marshal(keyOf("DELETE_SUBJECT", subject, 0))), fmt.Sprintf(`{"subject":%q}`, subject)}
	}
	erased := withSeq(1, 0, stored("erased", 2, `"bytes"`))
	return [][2]string{
		0:  withSeq(0, 0, storedVersion("s", 1, 1, `"int"`)),
		1:  erased,
		2:  withSeq(2, 0, storedVersion("s", 2, 3, `"long"`)),
		3:  withSeq(2, 1, storedVersion("s", 2, 3, `"double"`)),
		4:  withSeq(3, 0, storedConfig("s", `{"compatibilityLevel":"NONE"}`)), // loses to a loser
		5:  withSeq(5, 1, storedVersion("s", 3, 4, `"double"`)),
		6:  {erased[0], ""},
		7:  withSeq(6, 1, deletion("s")), // loses to a tombstone
		8:  withSeq(8, 0, stored("deleted", 5, `"string"`)),
		9:  withSeq(9, 0, deletion("deleted")),
		10: withSeq(9, 1, stored("lost", 6, `"null"`)),
	}
}

// noRecord stands for an offset without a record.
const noRecord = -1

// loadLog applies the records of a log with the given indexes, at consecutive offsets.
func (r instance) loadLog(log [][2]string, indexes ...int) {
	for offset, i := range indexes {
		if i != noRecord {
			r.store().apply([]*kgo.Record{{Offset: int64(offset), Key: []byte(log[i][0]), Value: []byte(log[i][1])}})
		}
	}
}

func TestRedpandasCollisionsAreIgnored(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	for name, indexes := range map[string][]int{
		"original":            {0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10},
		"compacted":           {0, noRecord, 2, 3, 4, 5, 6, 7, 8, 9, 10},
		"copy-of-compacted":   {0, 2, 3, 4, 5, 6, 7, 8, 9, 10},
		"copy-at-later-start": {noRecord, noRecord, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10},
		"copy-with-repeats":   {0, 1, 2, 3, 4, 5, 6, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10},
		"compacted-repeats":   {0, 1, noRecord, noRecord, 2, 3, 4, 5, 6, 7, 8, 9, 10},
	} {
		t.Run(name, func(t *testing.T) {
			props := properties(bootstrap)
			props["kafkastore.topic"] = name
			r := openWith(t, props)
			r.loadLog(redpandaLog(), indexes...)
			r.run([][3]string{
				{"GET /subjects", "", `["s"]`},
				{"GET /subjects?deleted=true", "", `["deleted","s"]`},
				{"GET /schemas/ids/3/schema", "", `"long"`},
				{"GET /config/s", "", "!40408"},
				{"DELETE /subjects/s/versions/1", "", "1"},
				{"GET /subjects/s/versions", "", "[2,3]"},
				{"POST /subjects/new/versions", body(`"float"`), `~"id":7,`},
			})
		})
	}
}

func TestRedpandasLoserStaysIgnoredWithoutItsWinner(t *testing.T) {
	r, _ := openOn(t)
	r.loadLog([][2]string{
		withSeq(0, 1, stored("lost", 1, `"int"`)), withSeq(2, 0, stored("s", 1, `"long"`)),
	}, noRecord, 0, 1)
	r.run([][3]string{{"GET /subjects", "", `["s"]`}, {"GET /schemas/ids/1/schema", "", `"long"`}})
}

func TestRedpandasRecordsCountAfterAStraySeq(t *testing.T) {
	r, _ := openOn(t)
	r.loadLog([][2]string{withSeq(90, 0, stored("stray", 9, `"int"`)), withSeq(1, 0, stored("s", 1, `"long"`))}, 0, 1)
	r.run([][3]string{{"GET /schemas/ids/1/schema", "", `"long"`}})
}

// Released versions of Ottla kept Redpanda's key in a soft deletion, and in a restore, which changes the order.
func TestRedpandasKeysCountInOttlasOwnRecords(t *testing.T) {
	r, _ := openOn(t)
	var records []*kgo.Record
	for _, record := range [][2]string{
		withSeq(7, 0, stored("a", 1, `"int"`)),
		withSeq(3, 0, stored("b", 2, `"long"`)),
		withSeq(7, 0, stored("a", 1, `"int"`, `"deleted":true`)),
	} {
		records = append(records, kgo.KeyStringRecord(record[0], record[1]))
	}
	_, err := r.store().commit(t.Context(), func(snapshot) (any, []*kgo.Record, error) { return nil, records, nil })
	must(t, err)
	r.run([][3]string{{"GET /subjects", "", `["b"]`}, {"GET /subjects?deleted=true", "", `["a","b"]`}})
}

func TestKarapacesRecords(t *testing.T) {
	spellings := func(name, first, second string, more ...string) scenario {
		return scenario{name, [][2]string{stored("a", 1, first, more...), stored("b", 1, second, more...)}, [][3]string{
			{"GET /schemas/ids/1/subjects", "", `["a","b"]`},
			{"POST /subjects/b/versions", body(second, more...), `~"version":1,"id":1,`},
			{"GET /health", "", `{"status":"healthy"}`},
		}}
	}
	other := avroRecord(`{"name":"f","type":{"type":"int","logicalType":"date"}}`)
	runScenarios(t, []scenario{
		spellings("Avro", avroRecord(""), `{"fields": [], "name": "R", "type": "record"}`),
		spellings("JSON", `{"type":"object","title":"é"}`, `{"title":"\u00e9","type":"object"}`, jsonType),
		spellings("Protobuf", `syntax="proto3";message M{int32 a=1;}`,
			"syntax = \"proto3\";\n\nmessage M {\n  int32 a = 1;\n}\n", protobufType),
		{
			"null deletes",
			[][2]string{stored("a", 1, `"int"`), {stored("a", 1, "")[0], "null"}},
			[][3]string{{"GET /subjects?deleted=true", "", `[]`}},
		},
		{
			"another schema with the ID is reported",
			[][2]string{stored("a", 1, avroRecord(`{"name":"f","type":"int"}`)), stored("b", 1, other)},
			[][3]string{
				{"GET /health", "", `~subject \"b\" is not served`},
				{"POST /subjects/b/versions", body(other), `~"id":2,`},
				{"GET /health", "", `{"status":"healthy"}`},
			},
		},
	})
}

func TestImportTakesWhatAnotherRegistryHolds(t *testing.T) {
	const undeclared = `syntax = "proto3"; message M { string id = 1 [(validate.rules).string.min_len = 1]; }`
	r, _ := openOn(t)
	r.run([][3]string{
		{"PUT /mode", `{"mode":"IMPORT"}`, "~IMPORT"},
		{"POST /subjects/p/versions", body(undeclared, protobufType, `"id":1`), `~"id":1,`},
		{"POST /subjects/q/versions", body(undeclared, protobufType, `"id":1`), `~"id":1,`},
		{"POST /subjects/x/versions", body(undeclared+" message N {}", protobufType, `"id":1`), "!42205"},
		{"POST /subjects/x/versions", body(" ", `"id":9`), "!42201"},
		{"GET /schemas/ids/1/schema", "", undeclared},

		{"POST /subjects/r/versions", body(avroRecord(""), `"id":2`), `~"id":2,`},
		{"DELETE /subjects/r", "", "[1]"},
		{"POST /subjects/u/versions", body(`["R"]`, refersTo("R", "r", 1), `"id":3`), `~"id":3,`},
		{"POST /subjects/v/versions", body(`["R"]`, refersTo("R", "erased", 1), `"id":4`), `~"id":4,`},
		{"POST /subjects/j/versions", body(`{"type":"null","title":"t"}`, jsonType, `"id":5`), `~"id":5,`},
		{"POST /subjects/k/versions", body(`{"title":"t","type":"null"}`, jsonType, `"id":5`), `~"id":5,`},

		// After the move, producers find their schema, but a new one must be valid.
		{"PUT /mode", `{"mode":"READWRITE"}`, "~READWRITE"},
		{"POST /subjects/p", body(undeclared+"\n", protobufType), `~"id":1,`},
		{"POST /subjects/p/versions", body(undeclared, protobufType), `~"id":1,`},
		{"POST /subjects/p", body("{"), "!42201"},
		{"POST /subjects/x/versions", body(undeclared, protobufType), "!42201"},
	})
}
