package console_test

import (
	"slices"
	"testing"
)

func TestEditorListsTablesAndColumns(t *testing.T) {
	s := newShop(t)
	const create = "CREATE MATERIALIZED VIEW cities AS SELECT city, count(*) AS \"Orders\" FROM orders GROUP BY city"
	s.Post("/sql/execute", "q", create).Confirm("")
	s.Await("/sql/tables", "cities view", "orders topic").Lacks("_ottla")
	s.Get("/sql/tables/matches?name=ORD").Has("orders").Lacks("cities")
	s.Get("/sql/columns?table=orders").Has("id bigint city text")
	s.Get("/sql/columns?table=%22%3B+DROP+VIEW+cities").Has("does not exist")

	inserted := s.Get("/sql/columns?table=cities").Has("key Orders bigint").Find(`data-insert="([^"]+)"`)
	if want := []string{"city", `"Orders"`, "cities"}; !slices.Equal(inserted, want) {
		t.Errorf("the buttons insert %q, want %q", inserted, want)
	}

	plan := s.Await("/sql/queries/cities", "Watermark", "Late rows").Find(`data-load="(/sql/queries/[^"]+)"`)[0]
	s.Get(plan).Has("Scan orders")

	_, err := s.Kadm.CreateTopic(t.Context(), 1, 1, nil, "copies")
	s.must(err)
	s.Post("/sql/execute", "q", "INSERT INTO copies SELECT city FROM orders", "live", "true").Confirm("")
	for _, page := range s.Await("/sql/queries", "Insert").Find(`href="(/sql/queries/[^"]+)"`) {
		s.Get(page+"/plan").Has("Scan orders", "then new ones")
	}
}

func TestErrorsHaveTheirPositionInTheEditor(t *testing.T) {
	s := newShop(t)
	// The emoji is four bytes, and two units of a JavaScript string.
	failed := s.Post("/sql/run", "q", "\n SELECT '😀', nothing(1) FROM orders").Has("line 2:")
	if start := failed.Find(`data-fault-start="(\d+)"`); !slices.Equal(start, []string{"15"}) {
		t.Errorf("the error starts at %v, want 15: %s", start, failed.Text)
	}
}
