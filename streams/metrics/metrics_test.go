package metrics

import (
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/streams"
)

func TestMetricsOfAStatus(t *testing.T) {
	status := streams.Status{
		Phase:       streams.Restoring,
		Lag:         1,
		Processed:   2,
		Late:        3,
		Bad:         4,
		Commits:     5,
		Aborts:      6,
		Truncations: 7,
		StateBytes:  8,
		Ignored:     12,
		Tasks: []streams.TaskStatus{
			{
				Partition: 1, Phase: streams.Running, Lag: 9, StreamTime: time.UnixMilli(2500),
				Watermark: time.UnixMilli(1500), HeldByTopic: "in", HeldByPartition: 3,
			},
			{Subtopology: 1, Phase: streams.Standby, Restored: 10, ToRestore: 11},
		},
	}
	registry := metric.New()
	registry.Collector(newCollector("app", func() streams.Status { return status }))
	registry.Collector(newCollector("other", func() streams.Status { return streams.Status{} }))
	response := httptest.NewRecorder()
	registry.Handler().ServeHTTP(response, httptest.NewRequest("GET", "/", nil))
	body := response.Body.String()
	served := strings.ReplaceAll(body, `application="app"`, "app")
	for _, want := range []string{
		`phase{app,phase="restoring"} 1`, `phase{app,phase="running"} 0`, `lag{app} 1`, `records_total{app} 2`,
		`late_records_total{app} 3`, `bad_records_total{app} 4`, `commits_total{app} 5`, `aborts_total{app} 6`,
		`truncations_total{app} 7`, `state_bytes{app} 8`, `watermark_seconds{app} 1.5`, `ignored_records_total{app} 12`,
		`task_phase{app,partition="0",phase="standby",subtopology="1"} 1`,
		`task_lag{app,partition="1",subtopology="0"} 9`,
		`task_restored_offsets{app,partition="0",subtopology="1"} 10`,
		`task_restore_lag{app,partition="0",subtopology="1"} 11`,
		`task_stream_time_seconds{app,partition="1",subtopology="0"} 2.5`,
		`task_watermark_seconds{app,partition="1",subtopology="0"} 1.5`,
		`task_held_by{app,input="3",partition="1",subtopology="0",topic="in"} 1`,
	} {
		if !strings.Contains(served, "\nottla_streams_"+want+"\n") {
			t.Errorf("missing: %s", want)
		}
	}
	if strings.Contains(body, `watermark_seconds{application="other"}`) {
		t.Error("an instance without tasks has a watermark")
	}

	source, err := os.ReadFile("metrics.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range regexp.MustCompile(`ottla_streams_\w+`).FindAllString(body, -1) {
		if !strings.Contains(string(source), "//\t"+name) {
			t.Errorf("the package comment lacks %s", name)
		}
	}
}

func TestAnInstanceThatHasNotStarted(t *testing.T) {
	b := streams.NewBuilder()
	streams.GlobalTableOf(b, streams.NewTopic("in", streams.String, streams.String))
	app, err := streams.New(b, streams.Config{ID: "app"})
	if err != nil {
		t.Fatal(err)
	}
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(Collector(app))
	if _, err := registry.Gather(); err != nil {
		t.Error(err)
	}
	response := httptest.NewRecorder()
	Handler(app).ServeHTTP(response, httptest.NewRequest("GET", "/", nil))
	if !strings.Contains(response.Body.String(), `ottla_streams_phase{application="app",phase="starting"} 1`) {
		t.Errorf("served:\n%s", response.Body)
	}
}
