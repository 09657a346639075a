package cli_test

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla"
)

func (s *testCluster) startWithStore(id int, store string) {
	s.t.Helper()
	s.start(id,
		"ottla.tier.url", "file://"+store,
		"remote.log.storage.system.enable", "true",
		"remote.log.manager.task.interval.ms", "20",
		"log.retention.check.interval.ms", "20",
		"log.initial.task.delay.ms", "0",
		"ottla.http.listener", "127.0.0.1:0",
		"offsets.topic.num.partitions", "1",
	)
}

func TestDescribeAndDoctorShowTieredStorage(t *testing.T) {
	t.Parallel()
	s := &testCluster{t: t, nodes: map[int]*ottla.Node{}}
	store := t.TempDir()
	s.startWithStore(1, store)
	s.finds("topic create plain --partitions 1", 0, "", "")
	s.finds("topic create events --partitions 1 --config remote.storage.enable=true "+
		"--config segment.bytes=1048576 --config local.retention.bytes=1", 0, "", "")
	client, err := kgo.NewClient(kgo.SeedBrokers(s.nodes[1].Addr("PLAINTEXT")),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for range 3 { // a segment for each
		record := &kgo.Record{Topic: "events", Value: make([]byte, 600_000)}
		if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	s.until("topic describe events", `(?m)^tier\tevents\t0\t2\t2\t600 kB\t1\.2 MB\t600 kB\t\S+s\tok$`)
	s.finds("topic describe events -o json",
		0, `"tier":\[\{"partition":0,"local_start":2,.*"remote_bytes":12\d{5},`, "")
	s.want("topic describe plain", 0, `topic\tplain\t1\t0\t1\t[^\t]+\npartition[^\n]+\n`, "")
	doctor := "doctor --for 1ms " + t.TempDir()
	s.finds(doctor, 0, "", "checked: the object store, 1 broker")

	s.finds("cluster backup", 0, "", "")
	s.finds("topic describe plain", 0, `(?m)^backup\tplain\t20[^\t]+\t\S+s$`, "")
	s.finds("config set topic plain ottla.backup.enable=false", 0, "", "")
	s.eventually("topic describe plain", `topic[^\n]+\nconfig[^\n]+\npartition[^\n]+\n`)

	checkStoreMetrics(t, s.nodes[1])

	objects, _ := filepath.Glob(filepath.Join(store, "*", "topics", "*", "0", "*", "*.log"))
	if len(objects) != 2 {
		t.Fatalf("the segments in the store are %q", objects)
	}
	if err := os.Remove(objects[0]); err != nil {
		t.Fatal(err)
	}
	s.finds(doctor, 3, `1 object is missing .*`+filepath.Base(objects[0])+`, for offsets 0 to 0 of events-0`, "")
}

// checkStoreMetrics compares the metrics of tiered storage and backups that a node serves with the manual.
func checkStoreMetrics(t *testing.T, node *ottla.Node) {
	t.Helper()
	resp, err := http.Get("http://" + node.HTTPAddr() + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	names := func(text string) []string {
		found := regexp.MustCompile(`\bottla_(?:tier|backups?)_\w+`).FindAllString(text, -1)
		slices.Sort(found)
		return slices.Compact(found)
	}
	served := names(string(page))
	documented := names(typed(t, "metrics.md") + typed(t, "monitoring/dashboard.json"))
	if !slices.Equal(served, documented) {
		t.Errorf("the node serves\n%q, and the manual has\n%q", served, documented)
	}
}

func TestDoctorFindsBrokersWithOtherStores(t *testing.T) {
	t.Parallel()
	s := &testCluster{t: t, nodes: map[int]*ottla.Node{}}
	store := t.TempDir()
	s.startWithStore(1, store)
	s.startWithStore(2, store)
	other := t.TempDir()
	s.startWithStore(3, other)
	s.startWithStore(4, filepath.Join(store, "not", "mounted"))
	s.until("cluster status", `(?s)(broker\t.*live.*){4}`)
	out, _, code := s.run("doctor --for 1ms " + t.TempDir())
	for _, want := range []string{
		"brokers 3,4 cannot use the object store",
		"lacks the cluster's marker, so broker 4 does not use it",
		"mount the same file system on each",
	} {
		if code != 3 || !strings.Contains(out, want) {
			t.Errorf("exit code %d, and no %q in\n%s", code, want, out)
		}
	}

	// A copy of the store has the marker too.
	if err := os.CopyFS(other, os.DirFS(store)); err != nil {
		t.Fatal(err)
	}
	out, _, code = s.run("doctor --for 1ms " + t.TempDir())
	if code != 3 || !strings.Contains(out, "what broker 1 writes is missing for broker 3,") {
		t.Errorf("with a copy of the store: exit code %d and\n%s", code, out)
	}
}

func TestTieredStoragePageIsTrue(t *testing.T) {
	pageIsTrue(t, inDirectory(typed(t, "tiered-storage.md")), map[string]string{
		"./ottla topic describe events": "tier\tevents\t0\t",
	})
}
