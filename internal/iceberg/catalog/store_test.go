package catalog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

func TestOfConflictingCommitsOnThreeNodesOneWins(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, ottlatest.Nodes(3))
	dir := t.TempDir()
	var instances []instance
	for _, server := range cluster.Bootstrap() { // they also race to create the catalog
		cfg := configFor(dir, cluster.Bootstrap()...)
		cfg.URI = "http://" + server
		instances = append(instances, start(t, cfg))
	}
	race := func(request string, body func(i int) string) []int {
		codes := make([]int, len(instances))
		var all sync.WaitGroup
		for i, c := range instances {
			all.Go(func() { codes[i] = c.send(t.Context(), request, body(i)).Code })
		}
		all.Wait()
		return codes
	}
	winner := func(request string, body func(i int) string) int {
		t.Helper()
		codes := race(request, body)
		if !slices.Equal(slices.Sorted(slices.Values(codes)), []int{200, 409, 409}) {
			t.Fatalf("%s: statuses %v", request, codes)
		}
		return slices.Index(codes, 200)
	}
	winner("POST /v1/namespaces", func(int) string { return `{"namespace":["db"]}` })
	winner("POST "+tables, func(int) string { return table("t") })

	const rounds = 12
	base := instances[0].table("GET "+tables+"/t", "").Metadata
	for round := range rounds {
		if round == rounds/2 {
			cluster.Stop(1)
		}
		id := func(i int) int64 { return int64(10*round + i + 1) }
		won := winner("POST "+tables+"/t", func(i int) string { return appendTo(base, id(i)) })
		for _, c := range instances {
			base = c.table("GET "+tables+"/t", "").Metadata
			if base.Head("").ID != id(won) {
				t.Fatalf("round %d: an instance serves snapshot %d, want %d", round, base.Head("").ID, id(won))
			}
		}
	}
	if n := len(metadataFiles(t, base)); n != rounds+1 {
		t.Errorf("%d metadata files, want %d", n, rounds+1)
	}

	// Commits that do not conflict all succeed, and none overwrites another.
	codes := race("POST "+tables+"/t", func(i int) string { return setProperty(fmt.Sprint("k", i), "v") })
	instances[0].expect("GET "+tables+"/t", "", 200, `"k0":"v","k1":"v","k2":"v"`)
	if !slices.Equal(codes, []int{200, 200, 200}) {
		t.Errorf("statuses %v", codes)
	}
}

// An outage cuts a client off at its next EndTxn request.
type outage struct {
	deliver bool // the request itself still arrives
	armed   atomic.Bool
	down    atomic.Bool
}

type outageConn struct {
	net.Conn
	*outage
}

func (o *outage) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	return outageConn{conn, o}, err
}

func (c outageConn) Write(request []byte) (int, error) {
	const keyAt = 4
	if kmsg.Key(binary.BigEndian.Uint16(request[keyAt:])) == kmsg.EndTxn && c.armed.Swap(false) {
		if c.deliver {
			_, _ = c.Conn.Write(request)
			_, _ = c.Conn.Read(make([]byte, 1)) // the response has been sent
		}
		c.down.Store(true)
	}
	if c.down.Load() {
		return 0, errors.Join(net.ErrClosed, c.Close())
	}
	return c.Conn.Write(request)
}

func TestALostResponseIsNeverAConflict(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		deliver, recovers bool
		code              int
		exception         string
	}{
		"committed":                 {deliver: true, recovers: true, code: 200},
		"not committed":             {recovers: true, code: 409, exception: "CommitFailedException"},
		"committed and cut off":     {deliver: true, code: 500, exception: "CommitStateUnknownException"},
		"not committed and cut off": {code: 500, exception: "CommitStateUnknownException"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := configFor(t.TempDir(), newCluster(t).Bootstrap()...)
			healthy := startWithTable(t, cfg)
			base := healthy.table("GET "+tables+"/t", "").Metadata
			fault := &outage{deliver: c.deliver}
			cfg.ClientOptions = append(cfg.ClientOptions, kgo.Dialer(fault.dial))
			faulty := start(t, cfg)
			check(t, faulty.Check(t.Context()))

			fault.armed.Store(true)
			ctx, giveUp := context.WithCancel(t.Context())
			defer giveUp()
			response := make(chan *httptest.ResponseRecorder, 1)
			go func() { response <- faulty.send(ctx, "POST "+tables+"/t", appendTo(base, 1)) }()
			wait.Until(t, "the commit is requested", fault.down.Load)

			// Another writer moves the table on, so that the first commit's requirement no longer holds.
			if c.deliver {
				wait.Until(t, "the commit is visible", func() bool {
					base = healthy.table("GET "+tables+"/t", "").Metadata
					return base.Head("") != nil
				})
			}
			healthy.expect("POST "+tables+"/t", appendTo(base, 2), 200, "")
			fault.down.Store(!c.recovers)
			if !c.recovers {
				giveUp()
			}
			w := <-response
			fault.down.Store(false)
			if w.Code != c.code || !strings.Contains(w.Body.String(), c.exception) {
				t.Fatalf("got %d %.300s, want %d %s", w.Code, w.Body, c.code, c.exception)
			}
			final := faulty.table("GET "+tables+"/t", "").Metadata
			if (final.SnapshotByID(1) != nil) != c.deliver || final.Head("").ID != 2 {
				t.Errorf("the table has the snapshots %+v", final.Snapshots)
			}
			if files := metadataFiles(t, final); c.code != 409 && len(files) != 3 {
				t.Errorf("the files of a commit that may have succeeded must stay: %q", files)
			}
		})
	}
}

func deleteRecordsBefore(t *testing.T, admin *kadm.Client, offset int64) {
	t.Helper()
	setPolicy := func(policy string) {
		_, err := admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "cleanup.policy", Value: &policy}},
			topic)
		check(t, err)
	}
	setPolicy("compact,delete")
	wait.Until(t, "the records are deleted", func() bool {
		deleted, err := admin.DeleteRecords(t.Context(), kadm.Offsets{topic: {0: {Topic: topic, At: offset}}})
		return err == nil && deleted.Error() == nil
	})
	setPolicy("compact")
}

func TestALossStopsTheCatalog(t *testing.T) {
	t.Parallel()
	deleteTopic := func(t *testing.T, admin *kadm.Client) { _, _ = admin.DeleteTopic(t.Context(), topic) }
	for name, lose := range map[string]func(*testing.T, *kadm.Client){
		"deleted topic": deleteTopic,
		"all records":   func(t *testing.T, admin *kadm.Client) { deleteRecordsBefore(t, admin, -1) },
		// The namespace is at offset 2, after the first header and its transaction's marker.
		"first records": func(t *testing.T, admin *kadm.Client) { deleteRecordsBefore(t, admin, 3) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			servers := newCluster(t).Bootstrap()
			admin := newAdmin(t, servers...)
			dir := t.TempDir()
			running := startWithTable(t, configFor(dir, servers...))
			last := running.table("GET "+tables+"/t", "").MetadataLocation
			running.expect("GET /health", "", 200, "healthy")

			lose(t, admin)
			wait.Until(t, "the loss is noticed", func() bool {
				return strings.Contains(running.send(t.Context(), "GET /health", "").Body.String(), "has lost records")
			})
			if running.Problem() == nil {
				t.Error("the node would report no condition")
			}
			for _, c := range []instance{running, start(t, configFor(dir, servers...))} {
				c.expect("GET "+tables+"/t", "", 503, "register each table")
				c.expect("POST /v1/namespaces", `{"namespace":["db"]}`, 503, "has lost records")
			}

			deleteTopic(t, admin)
			check(t, os.Remove(dir+"/_catalog/checkpoint.json"))
			wait.Until(t, "the catalog starts again", func() bool { return running.Check(t.Context()) == nil })
			running.expect("POST /v1/namespaces", `{"namespace":["db"]}`, 200, "")
			running.expect("POST /v1/namespaces/db/register", register("t", last), 200, "")
		})
	}
}

func TestATopicThatLacksItsLastChangesIsNotServed(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	backup := t.TempDir()
	dir := t.TempDir()
	run := func(data string, use func(Config) instance) {
		cluster := newCluster(t, ottlatest.Dir(data))
		check(t, use(configFor(dir, cluster.Bootstrap()...)).Close(t.Context()))
		cluster.Close()
	}
	run(data, func(cfg Config) instance { return startWithTable(t, cfg) })
	check(t, os.CopyFS(backup, os.DirFS(data)))
	run(data, func(cfg Config) instance {
		c := start(t, cfg)
		c.expect("POST "+tables+"/t", setProperty("k", "v"), 200, "")
		return c
	})
	run(backup, func(cfg Config) instance {
		c := start(t, cfg)
		c.expect("GET "+tables+"/t", "", 503, "ends at change 3, but there were 4")
		check(t, os.Remove(dir+"/_catalog/checkpoint.json")) // accepts the earlier state
		c.expect("GET "+tables+"/t", "", 200, "")
		return c
	})
}

func TestAllInstancesMustShareTheWarehouse(t *testing.T) {
	t.Parallel()
	servers := newCluster(t).Bootstrap()
	dir := t.TempDir()
	startWithTable(t, configFor(dir, servers...))
	start(t, configFor(t.TempDir(), servers...)).
		expect("GET "+tables, "", 503, "the cluster's catalog is in file://"+dir)

	otherMachine := configFor(dir, servers...)
	otherMachine.Storage.FS = vfs.NewMem()
	start(t, otherMachine).expect("POST "+tables, table("u"), 503, "must share the warehouse")

	otherCluster := configFor(dir, newCluster(t).Bootstrap()...)
	start(t, otherCluster).expect("GET /v1/config", "", 503, "belongs to another cluster")
}
