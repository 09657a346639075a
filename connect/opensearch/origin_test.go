package opensearch

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"ottla.dev/ottla/connect/connecttest"
)

// putFrom writes a record of the topic with an ID.
func (s *task) putFrom(topic string, id byte) error {
	records := connecttest.SinkRecords(0, record(topic, "a", fmt.Sprintf(`{"n":%d}`, id)))
	records[0].Assignment.TopicID = [16]byte{id}
	return s.Put(s.Context(), records)
}

func recreatedTopic(t *testing.T, url, topic string, settings ...string) {
	accepted := append([]string{"ottla.accept.loss", "1"}, settings...)
	equal(t, open(t, confluent, url, settings...).putFrom(topic, 1), nil)
	equal(t, open(t, confluent, url, settings...).putFrom(topic, 1), nil)
	contains(t, open(t, confluent, url, settings...).putFrom(topic, 2), "an earlier topic", "ottla.accept.loss=1")
	equal(t, open(t, confluent, url, accepted...).putFrom(topic, 2), nil)
	contains(t, open(t, confluent, url, accepted...).putFrom(topic, 3), "an earlier topic", "ottla.accept.loss=2")
}

func TestAnIndexRejectsARecreatedTopic(t *testing.T) {
	for _, ignoresKeys := range []string{"false", "true"} {
		s := newScript(t)
		s.mapping = `{"t":{"mappings":{"_meta":{"owner":"shop"}}}}`
		recreatedTopic(t, s.url, "t", "key.ignore", ignoresKeys)
		equal(t, s.sent(), "[1 1 2]")
		contains(t, s.mapping, `"owner":"shop"`, `"ottla_topic:t":{"id":"AgAAAAAAAAAAAAAAAAAAAA","accepted":1}`)
	}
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
