package host

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/worker/store"
)

func TestRehearsalStartsNoConnectorAndNoCatalog(t *testing.T) {
	dir := t.TempDir()
	url := "file://" + t.TempDir()
	exported := filepath.Join(dir, filesDir, "export")
	n := startOfferingNode(t, dir, Properties{"ottla.tier.url": url})
	e := n.offer(nil)
	n.rest(e, "connect").Put("export", map[string]string{
		"connector.class": "FileStreamSink",
		"topics":          "t",
		"file":            exported,
		"key.converter":   "StringConverter",
		"value.converter": "StringConverter",
	})
	noError(t, e.Close(t.Context()))
	noError(t, n.kafka.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("pending")}).FirstErr())
	mustRun(t, "cluster", "backup", "-b", n.Addr("PLAINTEXT"))

	data := filepath.Join(dir, "rehearsal")
	warehouse := t.TempDir()
	mustRun(t, "storage", "restore", url, "--set", "log.dirs="+data, "--rehearsal", "--execute")
	n = startOfferingNode(t, dir, Properties{"log.dirs": data, "ottla.iceberg.warehouse": "file://" + warehouse})
	e = n.offer(nil)
	wait.Until(t, "the connector and the catalog to be paused", func() bool {
		var status connectstatus.Status
		err := n.rest(e, "connect").Try("GET", "/connectors/export/status", nil, &status)
		return err == nil && status.Connector.State == store.Paused &&
			partOf(e, condition.Service, catalogName).State == condition.Paused
	})
	isExported := func() bool {
		text, _ := os.ReadFile(exported)
		return strings.Contains(string(text), "pending")
	}
	if files, _ := os.ReadDir(warehouse); len(files) > 0 || isExported() {
		t.Fatalf("the rehearsal has exported the record, or has written %v to the warehouse", files)
	}

	mustRun(t, "cluster", "end-rehearsal", "--execute", "-b", n.Addr("PLAINTEXT"))
	wait.Until(t, "the export", isExported)
	awaitWorking(t, e, catalogName)
}
