package topics_test

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/iceberg/catalog"
	"ottla.dev/ottla/internal/test/consoletest"
	"ottla.dev/ottla/ottlatest"
)

func TestIcebergTables(t *testing.T) {
	mux := http.NewServeMux()
	worker := httptest.NewServer(mux)
	t.Cleanup(worker.Close)
	b := consoletest.New(t, ottlatest.NewCluster(t).Bootstrap(), web.Config{Connect: &web.Service{URL: worker.URL}})
	created, err := b.Kadm.CreateTopics(t.Context(), 1, 1, nil, "orders", "notes")
	must(t, err)
	for range 5 {
		must(t, b.Kafka.ProduceSync(t.Context(), &kgo.Record{Topic: "orders"}).FirstErr())
	}
	var unread kadm.Offsets
	unread.AddOffset("orders", 0, 5, -1)
	_, err = b.Kadm.DeleteRecords(t.Context(), unread)
	must(t, err)
	id := created["orders"].ID
	committed := time.Now().Add(-3 * time.Hour).UnixMilli()
	report := catalog.Report{URI: "http://127.0.0.1:8181", Tables: []catalog.TableReport{{
		Name:       "default." + consoletest.Markup,
		Rows:       3,
		Files:      1,
		Bytes:      2_500_000,
		Incomplete: map[string][]string{"sink": {"offsets were deleted"}},
		Sources: []catalog.Source{
			{Connector: "sink", TopicID: base64.RawURLEncoding.EncodeToString(id[:]), Next: 3, CommittedMs: committed},
			{Connector: "earlier", TopicID: "of a deleted topic", Next: 100, CommittedMs: committed + 1},
		},
	}}}
	mux.HandleFunc("GET /iceberg/topics/orders", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(report)
	})

	b.Await("/topics/orders", "Iceberg table size 2.5 MB", "Iceberg commit 3", "Iceberg table state Incomplete")
	b.Await("/topics/orders/iceberg", "Rows 3", "Offsets since then 2", "Connector sink", "ATTACH", "were deleted")
	b.Await("/topics/notes/iceberg", "No Iceberg tables", "topic table notes").Lacks("ottla ottla")
	b.Get("/topics/notes").Lacks("Iceberg table size")
}
