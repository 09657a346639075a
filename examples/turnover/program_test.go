package main

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/streamstest"
)

func TestTurnover(t *testing.T) {
	p := newProgram()
	d := streamstest.New(t, p.builder, streamstest.Partitions(3), streamstest.Watermarks(5*time.Second))
	minute := d.Now()
	streamstest.Write(d, p.products, "tea", product{"drinks", 4})
	streamstest.Write(d, p.products, "pie", product{"food", 7})
	streamstest.Write(d, p.orders, "1", order{"tea", 3})
	streamstest.Write(d, p.orders, "2", order{"pie", 1})
	streamstest.Write(d, p.orders, "3", order{"hat", 1})
	d.Advance(30 * time.Second)
	streamstest.Write(d, p.orders, "4", order{"tea", 1})
	if got := streamstest.Read(d, p.turnover); len(got) > 0 {
		t.Errorf("results before the minute has passed: %v", got)
	}

	d.Advance(40 * time.Second)
	want := map[string]turnover{"drinks": {minute, 16}, "food": {minute, 7}}
	if got := streamstest.ReadTable(d, p.turnover); !maps.Equal(got, want) {
		t.Errorf("turnover = %v, want %v", got, want)
	}
	rejected := streamstest.ReadTable(d, streams.NewTopic(rejectedOrders, p.orders.Key, p.orders.Value))
	if !maps.Equal(rejected, map[string]order{"3": {"hat", 1}}) {
		t.Errorf("rejected = %v, want order 3", rejected)
	}

	response := httptest.NewRecorder()
	p.handler(d.State()).ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/totals/drinks", nil))
	if response.Body.String() != "16\n" {
		t.Errorf("total = %d %q, want 16", response.Code, response.Body)
	}
}
