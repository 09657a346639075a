package mongodb

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// mirror runs capture on a real worker, and replays its topics as a consumer that knows no truncate events.
type mirror struct {
	*database
	worker   *workertest.Worker
	consumer *kgo.Client
	topics   map[string]map[string]string // the documents by collection and ID
}

func newMirror(d *database) *mirror {
	bootstrap := ottlatest.NewCluster(d.T, ottlatest.Property("group.initial.rebalance.delay.ms", "0")).Bootstrap()[0]
	consumer, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeRegex(), kgo.ConsumeTopics(`^p\.`),
		kgo.MetadataMinAge(50*time.Millisecond), kgo.MetadataMaxAge(100*time.Millisecond),
		kgo.FetchMaxWait(100*time.Millisecond))
	d.check(err)
	d.Cleanup(consumer.Close)
	worker := workertest.Start(d.T, testbed.WorkerProperties(bootstrap, "connect"), Plugins())
	return &mirror{database: d, worker: worker, consumer: consumer, topics: map[string]map[string]string{}}
}

func (m *mirror) configure(more properties) {
	m.worker.Put("capture", m.captureConfig(more, properties{
		"connector.class":                captureClass,
		"key.converter":                  "JsonConverter",
		"key.converter.schemas.enable":   "false",
		"value.converter":                "JsonConverter",
		"value.converter.schemas.enable": "false",
	}))
}

func (m *mirror) poll() {
	ctx, cancel := context.WithTimeout(m.Context(), 20*time.Millisecond)
	defer cancel()
	for _, r := range m.consumer.PollFetches(ctx).Records() {
		var key struct{ ID string }
		var value struct{ Op, After string }
		m.check(json.Unmarshal(r.Key, &key))
		name := strings.TrimPrefix(r.Topic, "p."+m.name+".")
		if m.topics[name] == nil {
			m.topics[name] = map[string]string{}
		}
		delete(m.topics[name], key.ID)
		if r.Value != nil && json.Unmarshal(r.Value, &value) == nil && value.After != "" {
			m.topics[name][key.ID] = canonical(m.parse(value.After))
		}
	}
}

func (m *mirror) status() string {
	text, err := json.Marshal(m.worker.Status("capture").Tasks)
	m.check(err)
	return string(text)
}

// expectEqual waits until the topics of collections have the same documents as they.
func (m *mirror) expectEqual(collections ...string) {
	m.Helper()
	wait.For(m, "the topics equal their collections", func() error {
		m.poll()
		for _, name := range collections {
			want := map[string]string{}
			for _, doc := range m.documents(name) {
				want[bsondoc.Format{}.Value(doc.Lookup("_id"))] = canonical(doc)
			}
			if !maps.Equal(m.topics[name], want) {
				return fmt.Errorf("%s has %.99v, want %.99v; status: %s", name, m.topics[name], want, m.status())
			}
		}
		return nil
	})
}

func (m *mirror) awaitStatus(text string, present bool) {
	m.Helper()
	wait.For(m, "the status has changed", func() error {
		if status := m.status(); strings.Contains(status, text) != present {
			return errors.New(status)
		}
		return nil
	})
}

// awaitRepairs waits until the status shows neither a repair nor a warning.
func (m *mirror) awaitRepairs() {
	m.Helper()
	m.awaitStatus(`"tables":[{`, false)
	m.awaitStatus(`"warnings":`, false)
}

func (m *mirror) snapshot(collection string) {
	request := map[string]any{"tables": []string{m.name + "." + collection}}
	m.worker.Do("POST", "/connectors/capture/snapshot", request, nil)
}

func (d *database) admin(text string) {
	d.Helper()
	d.check(d.server.Client.Database("admin").RunCommand(d.Context(), d.parse(text)).Err())
}

func TestRepairs(t *testing.T) {
	scenarios(t, mongobed.Start(t, 1), map[string]func(*database){
		"commands":  commandsAreRepaired,
		"included":  includedCollectionIsRepaired,
		"manual":    manualRepair,
		"shared":    secondCollectionGetsItsOwnTopic,
		"suspended": onlyOneCollectionStops,
		"verified":  wrongRecordsAreFoundAndRepaired,
	})
}

func commandsAreRepaired(d *database) {
	names := []string{"out", "target", "staging", "moved", "restored", "dropped", "capped"}
	for _, name := range names {
		d.insert(name, "{_id: 1, of: '"+name+"'}", "{_id: '"+name+"', s: '"+strings.Repeat("x", 3000)+"'}")
	}
	d.insert("capped", "{_id: 2, s: '"+strings.Repeat("x", 3000)+"'}")
	(&database{T: d.T, server: d.server, name: "outside"}).insert("c", "{_id: 2}")
	m := newMirror(d)
	m.configure(nil)
	m.expectEqual(names...)

	d.command("{aggregate: 'staging', pipeline: [{$out: 'out'}], cursor: {}}")
	d.check(d.rename("staging", "target"))
	d.admin("{renameCollection: 'outside.c', to: 'commands.moved', dropTarget: true}")
	d.command("{drop: 'restored'}") // as mongorestore --drop does
	d.insert("restored", "{_id: 1, restored: true}")
	d.command("{drop: 'dropped'}")
	d.command("{convertToCapped: 'capped', size: 4096}")
	m.expectEqual(names...)
	m.awaitRepairs()

	d.command("{dropDatabase: 1}")
	d.insert("out", "{_id: 3}")
	m.expectEqual(names...)
	m.awaitRepairs()
}

// A document is deleted while its collection is not captured.
func includedCollectionIsRepaired(d *database) {
	d.insert("a", "{_id: 1}", "{_id: 2}")
	m := newMirror(d)
	m.configure(properties{"collection.include.list": "included.a"})
	m.expectEqual("a")
	d.insert("b", "{_id: 1}")
	m.configure(properties{"collection.include.list": "included.b"})
	m.expectEqual("b")
	d.delete("a", 1)
	d.insert("b", "{_id: 2}")
	m.expectEqual("b")
	m.configure(properties{"collection.include.list": "included.a,included.b"})
	m.expectEqual("a")

	d.insert("c", "{_id: 1}")
	m.configure(properties{"collection.include.list": "included.*", "ottla.table.exclude.list": "included.a"})
	m.expectEqual("c")
	d.delete("a", 2)
	d.insert("c", "{_id: 2}")
	m.expectEqual("c")
	if m.topics["a"]["2"] == "" {
		d.Error("the removed collection is still captured")
	}
	m.configure(properties{"collection.include.list": "included.*", "ottla.table.exclude.list": ""})
	m.expectEqual("a")
}

func manualRepair(d *database) {
	d.insert("c", "{_id: 1}")
	m := newMirror(d)
	m.configure(properties{"ottla.repair.mode": "manual"})
	m.expectEqual("c")
	d.command("{drop: 'c'}")
	m.awaitStatus("ottla connect snapshot capture manual.c", true)
	m.snapshot("c")
	m.expectEqual("c")
	m.awaitStatus("manual.c was dropped", false)
}

func onlyOneCollectionStops(d *database) {
	d.insert("good", "{_id: 1}")
	d.insert("early", "{_id: 1, s: '"+strings.Repeat("x", 2<<20)+"'}", "{_id: 2}") // for the initial snapshot
	m := newMirror(d)
	m.configure(properties{"field.renames": "suspended.renamed.a:b"})
	m.expectEqual("good")
	m.awaitStatus("streaming", true)
	d.insert("large", "{_id: 1, s: '"+strings.Repeat("x", 2<<20)+"'}", "{_id: 2}")
	d.insert("renamed", "{_id: 1, a: 1, b: 1}", "{_id: 2}")
	d.insert("good", "{_id: 2}")
	m.expectEqual("good")
	for _, name := range []string{"early", "large", "renamed"} {
		m.awaitStatus(`"table":"suspended.`+name+`","state":"suspended"`, true)
		d.delete(name, 1)
		d.insert("good", "{_id: '"+name+"'}")
		m.expectEqual("good")
		m.snapshot(name)
		m.expectEqual(name)
	}
	m.awaitRepairs()
}

func secondCollectionGetsItsOwnTopic(d *database) {
	d.insert("a b", "{_id: 1, of: 'second'}")
	d.insert("a_b", "{_id: 1, of: 'first'}")
	m := newMirror(d)
	m.configure(nil)
	m.expectEqual("a_b")
	d.delete("a b", 1)
	d.insert("a_b", "{_id: 2}")
	wait.Until(m, "the later insert", func() bool {
		m.poll()
		return m.topics["a_b"]["2"] != "" && m.topics["a_b-355fded3"] != nil
	})
	m.expectEqual("a_b")
	m.awaitRepairs()
}

func TestRepairOfShardedCollection(t *testing.T) {
	suite.Slow(t)
	d := &database{T: t, server: startSharded(t), name: "shop"}
	shard := func() {
		d.admin("{shardCollection: 'shop.c', key: {k: 'hashed'}}")
	}
	fill := func(first, step int) {
		var docs []string
		for i := first; i < 300; i += step {
			docs = append(docs, fmt.Sprintf("{_id: %d, k: %[1]d}, {_id: 's%[1]d', k: %[1]d}", i))
		}
		d.command("{insert: 'c', documents: [" + strings.Join(docs, ",") + "]}")
	}
	shard()
	fill(0, 1)
	m := newMirror(d)
	m.configure(properties{"incremental.snapshot.chunk.size": "2"})
	m.expectEqual("c")
	d.command("{drop: 'c'}")
	shard()
	fill(1, 2)
	m.expectEqual("c")
	m.awaitRepairs()
}

// startSharded starts a cluster of two shards, one of which is also the config server.
func startSharded(t *testing.T) *mongobed.ReplicaSet {
	testbed.Require(t)
	bin := filepath.Join(testbed.Conda(t, "mongodb=8"), "bin")
	start := func(program string, arguments ...string) (*database, string) {
		addr := testbed.FreeAddr(t)
		host, port, _ := net.SplitHostPort(addr)
		arguments = append(arguments, "--bind_ip="+host, "--port="+port, "--nounixsocket", "--quiet")
		p := testbed.Start(t, exec.Command(filepath.Join(bin, program), arguments...))
		server := &mongobed.ReplicaSet{URI: "mongodb://" + addr + "/?directConnection=true"}
		var err error
		server.Client, err = mongo.Connect(options.Client().ApplyURI(server.URI))
		d := &database{T: t, server: server}
		d.check(err)
		t.Cleanup(func() { _ = server.Client.Disconnect(t.Context()) })
		p.Await(t, "MongoDB accepts connections", func() error { return server.Client.Ping(t.Context(), nil) })
		return d, addr
	}
	member := func(role string) string {
		d, addr := start("mongod", "--"+role, "--replSet="+role, "--dbpath="+t.TempDir(),
			"--setParameter=periodicNoopIntervalSecs=1")
		d.admin(fmt.Sprintf("{replSetInitiate: {_id: '%s', members: [{_id: 0, host: '%s'}]}}", role, addr))
		return role + "/" + addr
	}
	shard := member("shardsvr")
	router, _ := start("mongos", "--configdb="+member("configsvr"))
	router.admin("{addShard: '" + shard + "'}")
	router.admin("{transitionFromDedicatedConfigServer: 1}")
	return router.server
}
