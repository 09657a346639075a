package erasecmd_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/data/schema/lookup"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest/registrytest"
)

// hookedConn lets a test stand in for the network between the command and a broker.
type hookedConn struct {
	net.Conn
	write func(net.Conn, []byte) (int, error)
}

func (c hookedConn) Write(b []byte) (int, error) { return c.write(c.Conn, b) }

func (r *rig) hookWrites(write func(net.Conn, []byte) (int, error)) {
	dial := r.dial
	r.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return hookedConn{conn, write}, nil
	}
}

func TestABrokerWithoutErasuresCanOnlyExport(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		r.c.CreateTopic("people", 1, compacted())
		r.write("people", 0, "42=a")
		r.hookWrites(func(conn net.Conn, b []byte) (int, error) { // Apache Kafka knows neither name
			return conn.Write(bytes.ReplaceAll(b, []byte(`"erasure.`), []byte(`"unknown.`)))
		})
		r.expect("erase people --key 42 --execute", 1, "needs Ottla on every node", "--export works")
		r.expect("erase --list", 1, "needs Ottla on every node")
		r.expect("erase people --key 42 --export "+filepath.Join(t.TempDir(), "out"), 0, "exported 1 record")
		r.has("people", "0:0:42")
	})
}

func TestALostResponseRepeatsTheSameErasure(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		r.c.CreateTopic("orders", 1, nil)
		r.write("orders", 0, "42=a", "7=b")
		var requests atomic.Int32
		r.hookWrites(func(conn net.Conn, b []byte) (int, error) {
			n, err := conn.Write(b)
			if bytes.Contains(b, []byte(erasure.AddOperation)) && requests.Add(1) == 1 {
				bubble.Elapse(time.Second)
				conn.Close()
			}
			return n, err
		})
		id := r.erase("erase orders --key 42")
		if listed := r.expect("erase --list -o {erasure}:{records}", 0); listed != id+":1\n" || requests.Load() != 2 {
			t.Errorf("after %d requests, the erasures are %s", requests.Load(), listed)
		}
	})
}

func TestSearchesTieredHistory(t *testing.T) {
	props := memcluster.Props{
		"remote.log.storage.system.enable": "true",
		"ottla.tier.url":                   "s3://bucket",
		"log.retention.check.interval.ms":  "10000",
	}
	inBubble(t, 1, props, func(r *rig) {
		r.c.CreateTopic("orders", 1, memcluster.Props{
			"remote.storage.enable": "true", "segment.ms": "60000", "local.retention.ms": "1000",
		})
		r.write("orders", 0, "42=a", "7=b")
		bubble.Elapse(2 * time.Minute)
		r.write("orders", 0, "42=c")
		bubble.Elapse(10 * time.Minute)
		local, err := r.c.Admin().ListLocalLogStartOffsets(r.t.Context(), "orders")
		if err != nil || local["orders"][0].Offset < 2 {
			t.Fatalf("the first records are still local: %v, %v", local, err)
		}
		r.erase("erase orders --key 42", "erased 2 records")
		r.has("orders", "0:1:7")
	})
}

// encoder registers a schema, and returns a function from JSON to its wire format.
func (r *rig) encoder(registry, subject, kind, schema string) func(string) []byte {
	body, err := json.Marshal(map[string]string{"schemaType": kind, "schema": schema})
	r.check(err)
	resp, err := http.Post(registry+"/subjects/"+subject+"/versions", "application/json", bytes.NewReader(body))
	r.check(err)
	resp.Body.Close()
	client := rest.RegistryClient(command.Endpoint{URL: registry, Timeout: wait.Limit})
	encode, _, err := lookup.Registry(client.GetSchema).Encoder(r.t.Context(), subject)
	r.check(err)
	return func(text string) []byte {
		data, err := encode([]byte(text))
		r.check(err)
		return data
	}
}

func TestFormatsOfTheRegistry(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	c := registrytest.NewCluster(t)
	registry := c.RegistryURL()
	r := &rig{t: t, server: c.Bootstrap()[0]}
	producer, err := kgo.NewClient(kgo.SeedBrokers(r.server))
	r.check(err)
	defer producer.Close()

	for kind, schema := range map[string]string{
		"AVRO":     `{"type":"record","name":"Customer","fields":[{"name":"id","type":"long"}]}`,
		"PROTOBUF": `syntax = "proto3"; message Customer { int64 id = 1; }`,
		"JSON":     `{"type":"object","properties":{"id":{"type":"integer"}}}`,
	} {
		_, err := kadm.NewClient(producer).CreateTopic(t.Context(), 1, 1, nil, kind)
		r.check(err)
		key := r.encoder(registry, kind+"-key", kind, schema)
		value := r.encoder(registry, kind+"-value", kind, schema)
		for _, id := range []int{42, 7, 100_000} { // the last Avro key has the eight bytes of a long
			text := fmt.Sprintf(`{"id":%d}`, id)
			encoded := &kgo.Record{Topic: kind, Key: key(text), Value: value(text)}
			r.check(producer.ProduceSync(t.Context(), encoded).FirstErr())
		}
	}

	search := "erase AVRO PROTOBUF JSON --registry " + registry
	file := filepath.Join(t.TempDir(), "out")
	r.expect(search+" --key 100000 --export "+file, 0, "exported 3 records")
	if data, _ := os.ReadFile(file); strings.Count(string(data), `"value":{"id":100000}`) != 3 {
		t.Errorf("the file has:\n%s", data)
	}
	r.erase(search+" --key 100000", "erased 3 records")
	r.erase(search+" --where value.id=42", "erased 3 records")
	r.expect(search+" --where value.id=7", 0, "AVRO\t1\t1\t", "JSON\t1\t1\t", "PROTOBUF\t1\t1\t")
}
