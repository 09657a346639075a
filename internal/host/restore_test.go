package host

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect/opensearch"
	"ottla.dev/ottla/connect/s3"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/test/wait"
)

// In these tests, another system remembers an offset or an ID that the cluster has used after its last restore point.

const backupKey = "the key of the backups"

func mustRun(t *testing.T, args ...string) {
	t.Helper()
	var out strings.Builder
	if cli.Run(command.Host{Args: args, Out: &out, Err: &out}) != 0 {
		t.Fatalf("ottla %s: %s", args, &out)
	}
}

// A restorableNode is a node with its services and a store for backups.
type restorableNode struct {
	*offeringNode
	services embedded
	store    string
}

func startRestorableNode(t *testing.T) *restorableNode {
	n := &restorableNode{store: "file://" + t.TempDir()}
	n.start(t, t.TempDir())
	return n
}

func (n *restorableNode) start(t *testing.T, dir string) {
	n.offeringNode = startOfferingNode(t, dir, Properties{"ottla.tier.url": n.store, "ottla.backup.key": backupKey})
	n.plugins = s3.Plugins().With(opensearch.Plugins())
	n.services = n.offer(nil)
}

func (n *restorableNode) backUp() { mustRun(n.t, "cluster", "backup", "-b", n.Addr("PLAINTEXT")) }

// restore replaces the node with one that is restored from the last point.
func (n *restorableNode) restore() {
	noError(n.t, n.services.Close(n.t.Context()))
	dir := n.t.TempDir()
	mustRun(n.t, "storage", "restore", n.store, "--execute",
		"--set", "log.dirs="+filepath.Join(dir, "data"), "--set", "ottla.backup.key="+backupKey)
	n.start(n.t, dir)
}

// deliver produces a record for each state, and waits until the target has the last one.
func (n *restorableNode) deliver(to *httpTarget, states ...string) {
	for _, state := range states {
		r := &kgo.Record{Topic: "t", Key: []byte("key"), Value: fmt.Appendf(nil, `{"state":%q}`, state)}
		noError(n.t, n.kafka.ProduceSync(n.t.Context(), r).FirstErr())
	}
	last := states[len(states)-1]
	wait.Until(n.t, "the delivery of "+last, func() bool { return to.has(last) })
}

func (n *restorableNode) startSink(config map[string]string) {
	maps.Copy(config, map[string]string{
		"topics":                         "t",
		"key.converter":                  "StringConverter",
		"value.converter":                "JsonConverter",
		"value.converter.schemas.enable": "false",
	})
	first := &kgo.Record{Topic: "t", Key: []byte("first"), Value: []byte("{}")}
	noError(n.t, n.kafka.ProduceSync(n.t.Context(), first).FirstErr())
	n.rest(n.services, "connect").Put("sink", config)
}

// An httpTarget has the objects of a bucket, or the documents of an index.
type httpTarget struct {
	mu     sync.Mutex
	stored map[string]storedItem
}

type storedItem struct {
	data    []byte
	header  http.Header // of an object
	version int64       // of a document
}

func startTarget(
	t *testing.T, serve func(*httpTarget, http.ResponseWriter, *http.Request),
) (_ *httpTarget, url string) {
	to := &httpTarget{stored: map[string]storedItem{}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		to.mu.Lock()
		defer to.mu.Unlock()
		serve(to, w, r)
	}))
	t.Cleanup(server.Close)
	return to, server.URL
}

func (to *httpTarget) has(state string) bool {
	to.mu.Lock()
	defer to.mu.Unlock()
	for _, item := range to.stored {
		if bytes.Contains(item.data, []byte(state)) {
			return true
		}
	}
	return false
}

func (to *httpTarget) serveBucket(w http.ResponseWriter, r *http.Request) {
	object, exists := to.stored[r.URL.Path]
	w.Header().Set("ETag", `"1"`)
	switch {
	case r.Method == http.MethodPut && exists:
		w.WriteHeader(http.StatusPreconditionFailed)
	case r.Method == http.MethodPut:
		data, _ := io.ReadAll(r.Body)
		to.stored[r.URL.Path] = storedItem{data: data, header: r.Header}
	case exists:
		maps.Copy(w.Header(), object.header)
		http.ServeContent(w, r, "", time.Now(), bytes.NewReader(object.data))
	default:
		w.WriteHeader(http.StatusNotFound)
		fmt.Fprint(w, "<Error><Code>NoSuchKey</Code></Error>")
	}
}

// serveIndex keeps the document with the highest version, as Elasticsearch does.
func (to *httpTarget) serveIndex(w http.ResponseWriter, r *http.Request) {
	if !strings.Contains(r.URL.Path, "_bulk") {
		fmt.Fprint(w, `{"version":{"number":"8.15.0"},"acknowledged":true}`)
		return
	}
	var results []string
	for lines := json.NewDecoder(r.Body); ; {
		var action map[string]struct {
			ID      string `json:"_id"`
			Version int64  `json:"version"`
		}
		var document json.RawMessage
		if lines.Decode(&action) != nil || lines.Decode(&document) != nil {
			break
		}
		index := action["index"]
		if old, exists := to.stored[index.ID]; exists && old.version >= index.Version {
			results = append(results, `{"index":{"status":409,"error":{"type":"version_conflict_engine_exception"}}}`)
			continue
		}
		to.stored[index.ID] = storedItem{data: document, version: index.Version}
		results = append(results, `{"index":{"status":200}}`)
	}
	fmt.Fprintf(w, `{"items":[%s]}`, strings.Join(results, ","))
}

// The point ends in the middle of an object.
func TestS3SinkSkipsNoNewRecordAfterARestore(t *testing.T) {
	t.Parallel()
	bucket, url := startTarget(t, (*httpTarget).serveBucket)
	n := startRestorableNode(t)
	n.startSink(map[string]string{
		"connector.class":       "io.confluent.connect.s3.S3SinkConnector",
		"format.class":          "io.confluent.connect.s3.format.json.JsonFormat",
		"flush.size":            "3",
		"store.url":             url,
		"s3.bucket.name":        "bucket",
		"s3.region":             "us-east-1",
		"aws.access.key.id":     "id",
		"aws.secret.access.key": "secret",
	})
	n.backUp()
	n.deliver(bucket, "lost-1", "lost-2")
	n.restore()
	n.deliver(bucket, "new-1", "new-2", "new-3")
	if !bucket.has("new-1") {
		t.Error("the bucket lacks the first new record")
	}
}

func TestSearchIndexTakesNewRecordsAfterARestore(t *testing.T) {
	t.Parallel()
	index, url := startTarget(t, (*httpTarget).serveIndex)
	n := startRestorableNode(t)
	n.startSink(map[string]string{
		"connector.class": "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector",
		"connection.url":  url,
		"schema.ignore":   "true",
	})
	n.backUp()
	n.deliver(index, "ordered", "in stock")
	n.restore()
	n.deliver(index, "recalled")
}

func TestSchemaIDIsNotUsedTwiceAfterARestore(t *testing.T) {
	t.Parallel()
	n := startRestorableNode(t)
	register := func(kind string) int {
		var result struct{ ID int }
		schema := map[string]string{"schema": `"` + kind + `"`}
		n.rest(n.services, "registry").Do("POST", "/subjects/"+kind+"/versions", schema, &result)
		return result.ID
	}
	kept := register("int")
	n.backUp()
	lost := register("long")
	n.restore()
	if again, next := register("int"), register("string"); again != kept || next <= lost {
		t.Errorf("the IDs were %d and %d, and are %d and %d", kept, lost, again, next)
	}
}
