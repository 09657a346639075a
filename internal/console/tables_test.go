package console_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/iceberg/catalog"
	"ottla.dev/ottla/internal/test/consoletest"
)

func TestListOfIcebergTables(t *testing.T) {
	s := newShop(t)
	s.Get("/tables").Has("No Iceberg catalog")

	hoursAgo := func(n time.Duration) []catalog.Source {
		return []catalog.Source{{Connector: "sink", CommittedMs: time.Now().Add(-n * time.Hour).UnixMilli()}}
	}
	responses := map[string]any{
		"/iceberg/topics": []string{"deleted", "orders", "secret"},
		"/iceberg/topics/deleted": catalog.Report{Tables: []catalog.TableReport{
			{Name: "shop.all", Rows: 1200, Bytes: 2_500_000, Sources: hoursAgo(3)},
			{Name: "shop." + consoletest.Markup, Error: "no metadata"},
		}},
		"/iceberg/topics/orders": catalog.Report{Tables: []catalog.TableReport{
			{Name: "shop.all", Rows: 1200, Bytes: 2_500_000, Sources: hoursAgo(5)},
			{Name: "shop.late", Rows: -1, Incomplete: map[string][]string{"sink": {"offsets were deleted"}}},
		}},
	}
	worker := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if responses[r.URL.Path] == nil {
			w.WriteHeader(http.StatusForbidden)
		}
		_ = json.NewEncoder(w).Encode(responses[r.URL.Path])
	}))
	defer worker.Close()
	s.open(web.Config{Connect: &web.Service{URL: worker.URL}})

	page := s.Await("/tables", "shop.all Readable deleted", "1,200 2.5 MB 3 h ago", "shop.late Incomplete orders –")
	page.Has("Unreadable deleted – – –", "lacks the tables of 1 topic").Lacks("secret")
	links := page.Find(`href="(/topics/[^"]+/iceberg)"`)
	if want := []string{"/topics/orders/iceberg", "/topics/orders/iceberg"}; !slices.Equal(links, want) {
		t.Errorf("the tables link to %q", links)
	}
}
