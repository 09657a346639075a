package opensearch

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

// putFrom writes a record with the key a, at an offset of the topic with an ID.
func (s *task) putFrom(topic string, id byte, offset int64, n int) {
	s.Helper()
	records := connecttest.SinkRecords(offset, record(topic, "a", fmt.Sprintf(`{"n":%d}`, n)))
	records[0].Assignment.TopicID = [16]byte{id}
	equal(s.T, s.Put(s.Context(), records), nil)
}

func generations(s server) {
	const topic = "shop.again"
	zombie := open(s.T, confluent, s.URL)
	zombie.putFrom(topic, 1, 100, 1)
	live := open(s.T, aiven, s.URL)
	live.putFrom(topic, 2, 5, 2) // the topic was created again
	live.putFrom(topic, 2, 4, 3)
	equal(s.T, s.documents(topic), `map[a:{"n":2}]`)
	zombie.putFrom(topic, 1, 101, 4)
	equal(s.T, s.documents(topic), `map[a:{"n":2}]`)

	live.worker.Partitions = 2
	live.putFrom(topic, 2, 0, 5) // the key has moved to the new partition
	equal(s.T, s.documents(topic), `map[a:{"n":5}]`)

	for _, id := range []byte{1, 1, 2, 2} {
		open(s.T, confluent, s.URL, "key.ignore", "true").putFrom("log", id, 0, int(id))
	}
	equal(s.T, s.documents("log"), `map[log+0+0:{"n":1} log+0+0+1:{"n":2}]`)
}

func TestAnIndexKeepsTheGenerationOfItsTopic(t *testing.T) {
	s := newScript(t)
	s.mapping = `{"t":{"mappings":{"_meta":{"owner":"shop","ottla_topic:t":{"id":"AQAAAAAAAAAAAAAAAAAAAA","accepted":1}}}}}`
	for _, id := range []byte{1, 2, 2} {
		open(t, confluent, s.url).putFrom("t", id, 7, 0)
	}
	contains(t, s.bodies[0], `"version":7}`)
	contains(t, s.bodies[2], `"version":1125899906842631}`)
	contains(t, s.mapping, `"owner":"shop"`,
		`"ottla_topic:t":{"id":"AgAAAAAAAAAAAAAAAAAAAA","generation":1,"partitions":1}`)
}

func TestTopicsWithOneNewNameHaveTheirOwnIDs(t *testing.T) {
	s := newScript(t)
	s.mapping = `{"t":{"mappings":{}}}`
	sink := open(t, confluent, s.url, "key.ignore", "true", "topics", "eu,us")
	records := connecttest.SinkRecords(0, numbered("a", "b")...)
	for i, name := range []string{"eu", "us"} {
		records[i].Origin = connect.Origin{TopicPartition: connect.TopicPartition{Topic: name}}
		records[i].Assignment.TopicID = [16]byte{1}
	}
	equal(t, []any{sink.Put(t.Context(), records), sink.worker.Losses}, "[<nil> map[]]")
	contains(t, s.bodies[0], `"eu+0+0"`, `"us+0+0"`)
}

func TestAConflictIsALossUntilTheLaterRecordIsRepeated(t *testing.T) {
	const conflict = `{"index":{"status":409,"error":{"reason":"current version [2] is higher or equal"}}}`
	s := open(t, confluent, newScript(t, conflict, ok, conflict).url)
	s.put(numbered("a")...)
	s.put(numbered("b")...)
	contains(t, s.worker.Losses, "another partition")
	s.put(numbered("a")...)
	equal(t, s.worker.Losses, "map[]")
}

func TestAnUpsertThatTimesOutIsALoss(t *testing.T) {
	for method, want := range map[string]int{"insert": 0, "upsert": 1} {
		s := open(t, confluent, newScript(t, http.StatusGatewayTimeout).url, "write.method", method)
		s.put(numbered("a")...)
		equal(t, len(s.worker.Losses), want)
	}

	var stalled atomic.Bool
	slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if r.URL.Path == "/_bulk" && !stalled.Swap(true) {
			<-r.Context().Done()
		}
		fmt.Fprint(w, `{"items":[`+ok+`]}`)
	}))
	defer slow.Close()
	s := open(t, confluent, slow.URL, "write.method", "upsert", "read.timeout.ms", "200", "max.retries", "100")
	s.put(numbered("a")...)
	contains(t, s.worker.Losses, "raise read.timeout.ms")
}
