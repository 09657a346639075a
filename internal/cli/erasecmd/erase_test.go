package erasecmd_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
)

func TestPlanEraseAndReceipt(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		r.c.CreateTopic("orders", 2, nil)
		r.write("orders", 0, "42=a", "421=b", "42=c")
		r.write("orders", 1, "7=d")
		r.write("orders", 1, "42=e") // the last batch loses its only record

		r.expect("erase orders --key 42", 0, "topic\torders\t5\t3\t3\t0\t0\n", "dry run")
		r.expect("erase orders --key 43 --execute", 0, "nothing to erase")
		if listed := r.expect("erase --list", 0); listed != "" {
			t.Fatalf("something was erased: %s", listed)
		}

		id := r.erase("erase orders --key 42", "erased 3 records")
		r.has("orders", "0:1:421", "1:0:7")
		r.expect("erase --list", 0, id, "\t3\torders\n")
		r.expect("erase --receipt "+id, 3, "disks\tbroker 1\tpending")
		r.expect("erase --wait --receipt "+id, 0, id+"\tcomplete\t3\torders", "disks\tbroker 1\tdone")
		r.expect("erase orders --key 42 --execute", 0, "nothing to erase")

		// Ottla's readers pass over the rewritten batches too.
		r.has("orders", "0:1:421", "1:0:7")
		source := fetch.NewTopic(fetch.Via(r.c.Client()), "orders")
		for from, want := range []int{1, 0} {
			got := 0
			bounds := fetch.Range{From: fetch.At(int64(from)), To: 2}
			r.check(fetch.ReadRange(r.t.Context(), source, 1, bounds, fetch.Config{}, func(*kgo.Record) error {
				got++
				return nil
			}))
			if got != want {
				t.Errorf("ReadRange from offset %d returned %d records, want %d", from, got, want)
			}
		}
	})
}

func TestErasesInEveryLeaderEpochWhileABrokerIsDown(t *testing.T) {
	inBubble(t, 3, memcluster.Props{"default.replication.factor": "3"}, func(r *rig) {
		r.c.CreateTopic("orders", 1, nil)
		r.write("orders", 0, "42=a", "7=b")
		former := r.c.Leader("orders", 0)
		r.c.Stop(former)
		r.server = r.c.Leader("orders", 0).BrokerAddr()
		r.write("orders", 0, "42=c", "7=d")

		id := r.erase("erase orders --key 42", "erased 2 records", "these brokers are down")
		r.has("orders", "0:1:7", "0:3:7")
		r.expect("erase --receipt "+id, 3, "the broker is down")
		r.c.Start(former)
		r.expect("erase --wait --receipt "+id, 0, "complete")
	})
}

func TestFailsWhileACutOffBrokerServesTheRecords(t *testing.T) {
	inBubble(t, 3, memcluster.Props{"default.replication.factor": "3"}, func(r *rig) {
		r.c.CreateTopic("orders", 1, nil)
		r.write("orders", 0, "42=a", "7=b")
		former := r.c.Leader("orders", 0)
		cut := func(isCut bool) {
			for _, n := range r.c.Nodes {
				if n != former {
					r.c.Net.Cut(former.Host, n.Host, isCut)
					r.server = n.BrokerAddr()
				}
			}
			bubble.Elapse(time.Minute)
		}
		cut(true)
		serving := fmt.Sprint("still serve erased records: ", former.ID)
		r.expect("erase orders --key 42 --execute", 1, "erased 1 record", serving)
		r.has("orders", "0:1:7")
		r.expect("erase orders --key 42 --execute", 1, "nothing to erase", serving)
		cut(false)
		r.expect("erase orders --key 42 --execute", 0, "nothing to erase")
	})
}

func TestErasesMoreRangesThanFitOneRequest(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		r.c.CreateTopic("clicks", 1, nil)
		var pairs []string
		for range erasure.MaxRanges + 1 {
			pairs = append(pairs, "42=a", "7=b")
		}
		r.write("clicks", 0, pairs...)
		r.erase("erase clicks --key 42", fmt.Sprintf(`"records":%d`, erasure.MaxRanges+1))
		r.expect("erase clicks --key 42", 0, fmt.Sprintf("clicks\t%d\t0\t", erasure.MaxRanges+1))
	})
}

func TestErasesAbortedOpenAndLateRecords(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		r.c.CreateTopic("orders", 1, nil)
		r.begin("orders", "42=aborted")(kgo.TryAbort)
		commit := r.begin("orders", "42=open")
		r.onOutput = func() { r.write("orders", 0, "42=late", "7=other") }
		r.expect("erase orders --key 42 --execute", 0,
			"a transaction is open in orders", "1 more matching record after the plan", "erased 3 records")
		commit(kgo.TryCommit)
		r.has("orders", "0:4:7")
	})
}

func TestDoubtfulSearchesEraseNothing(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		r.c.CreateTopic("orders", 1, nil)
		r.c.CreateTopic("mixed", 1, nil)
		r.c.CreateTopic("keyless", 1, nil)
		r.write("orders", 0, `a={"customer":42}`, `b={"customer":7}`)
		r.write("mixed", 0, `a={"customer":42}`, "b=\xff\xfe\xfd")
		keyless := &kgo.Record{Topic: "keyless", Value: []byte("{}")}
		r.check(r.producer.ProduceSync(r.t.Context(), keyless).FirstErr())

		for line, want := range map[string]string{
			"orders --where value.custmer=42":  "no record has the field value.custmer",
			"orders --where value.customer>0":  "matches every record; add --yes",
			"mixed --where value.customer=42":  "1 record of mixed could not be checked, and may match; the first is in",
			"keyless --key 42":                 "no record has a key",
			"orders missing --key a":           "topic missing does not exist",
			"--pattern order --key a":          "--pattern matches none",
			"orders --key a --where value.x=1": "no record has the field value.x",
		} {
			r.expect("erase --execute "+line, 1, want)
		}
		for _, line := range []string{
			"orders", "--key a", "orders --pattern orders --key a", "orders --key '' --where value.customer=42",
			"orders --key a --export ''", "orders --key a --export f", "orders --where 'value.a=('",
			"--pattern 'a)|(b' --key a", "orders --key a --key-as xml", "--receipt 42", "--list",
			"orders --where a=1 --where b=2", "--pattern a --pattern orders --key a", "orders --key a --key ''",
			"orders --key a --as-table other", "orders --key a --skip-topic orders",
		} {
			r.expect("erase --execute "+line, 2)
		}
		r.expect("erase orders --key a --key b", 0, "orders\t2\t2\t")
		r.expect("erase orders --where key=A", 0, "case-sensitive", "lower(")
		r.expect("erase orders --where 42", 0, "finds text anywhere")
		if listed := r.expect("erase --list", 0); listed != "" {
			t.Fatalf("something was erased: %s", listed)
		}

		r.erase("erase mixed keyless --where value.customer=42 --skip-unchecked",
			"erased 1 record", "could not be checked", "no record of keyless has the field value.customer")
		r.erase("erase orders --where value.customer>0 --yes", "erased 2 records", "matches every record of orders")
	})
}

func TestInternalDeletedAndDeadLetterTopics(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		for _, name := range []string{"orders", "old", "connect-offsets", "__dlq.orders"} {
			r.c.CreateTopic(name, 1, nil)
			r.write(name, 0, "42=a")
		}
		_, err := r.c.Admin().DeleteTopic(r.t.Context(), "old")
		r.check(err)
		bubble.Elapse(time.Second)

		r.expect("erase connect-offsets --key 42 --execute", 1, "connect-offsets is an internal topic")
		r.expect("erase orders --key 42", 0, "topic\t__dlq.orders\t1\t1\t")
		r.erase("erase --pattern .* --key 42",
			"skipping internal topics: connect-offsets", "the deleted topic old is not searched", "erased 2 records")
		r.has("connect-offsets", "0:0:42")
	})
}

func TestMissingRightsAreNamedBeforeAnythingIsErased(t *testing.T) {
	props := memcluster.Props{
		"authorizer.class.name": config.StandardAuthorizer, "allow.everyone.if.no.acl.found": "true",
	}
	inBubble(t, 1, props, func(r *rig) {
		for name, ops := range map[string][]kadm.ACLOperation{
			"free":      nil,
			"readonly":  {kadm.OpRead, kadm.OpDescribeConfigs},
			"writeonly": {kadm.OpDelete, kadm.OpDescribeConfigs},
			"table":     {kadm.OpRead, kadm.OpDelete, kadm.OpDescribeConfigs},
		} {
			r.c.CreateTopic(name, 1, compacted())
			r.write(name, 0, "42=a")
			if ops != nil {
				acl := kadm.NewACLs().Allow("User:*").Topics(name).ResourcePatternType(kadm.ACLPatternLiteral)
				_, err := r.c.Admin().CreateACLs(r.t.Context(), acl.Operations(ops...))
				r.check(err)
			}
		}
		bubble.Elapse(time.Second)
		r.expect("erase --pattern .* --key 42 --execute", 1, "read on writeonly; delete on readonly")
		r.expect("erase free table --key 42 --execute", 1, "write on table")
		r.has("free", "0:0:42")
		r.expect("erase readonly --key 42 --export "+filepath.Join(t.TempDir(), "out"), 0, "exported 1 record")
	})
}

func TestExport(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		r.c.CreateTopic("people", 1, compacted())
		r.write("people", 0, `k={"name": "old"}`, `other={"name":"bob"}`)
		last := record("people", 0, "k={\n\"name\": \"ann\"}")
		last.Headers = []kgo.RecordHeader{{Key: "via", Value: []byte("web")}}
		r.check(r.producer.ProduceSync(r.t.Context(), last).FirstErr())

		file := filepath.Join(t.TempDir(), "ann.jsonl")
		r.expect("erase people --where value.nam=ann --export "+file, 1, "no record has the field")
		r.expect("erase people --where value.name=ann --export "+file, 0,
			"exported 1 record", "would also remove 1 further record")
		r.expect("erase people --where value.name=bob --export "+file, 1, "needs a new file")
		data, err := os.ReadFile(file)
		r.check(err)
		lines := strings.Split(string(data), "\n")
		const start = `{"topic":"people","partition":0,"offset":2,"timestamp":"2000-`
		const end = `"key":"k","value":{"name":"ann"},"headers":[{"key":"via","value":"web"}]}`
		if len(lines) != 2 || !strings.HasPrefix(lines[0], start) || !strings.HasSuffix(lines[0], end) {
			t.Errorf("the file has:\n%s", data)
		}
		if info, err := os.Stat(file); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("others may read the file: %v, %v", info, err)
		}
		r.has("people", "0:0:k", "0:1:other", "0:2:k")
	})
}

func TestSchemaFiles(t *testing.T) {
	dir := t.TempDir()
	inBubble(t, 1, nil, func(r *rig) {
		for _, c := range []struct{ topic, format, schema, of42, of7 string }{
			{"avro", "avro:%s", `{"type":"record","name":"P","fields":[{"name":"id","type":"long"}]}`, "\x54", "\x0e"},
			{"proto", "protobuf:%s:P", `syntax = "proto3"; message P { int32 id = 1; }`, "\x08\x2a", "\x08\x07"},
		} {
			file := filepath.Join(dir, "p."+c.topic)
			r.check(os.WriteFile(file, []byte(c.schema), 0o600))
			format := fmt.Sprintf(c.format, file)
			r.c.CreateTopic(c.topic, 1, nil)
			r.write(c.topic, 0, c.of42+"="+c.of42, c.of7+"="+c.of7)
			r.expect("erase "+c.topic+" --key 42 --key-as "+format, 0, c.topic+"\t2\t1\t1\t0\t0")
			r.expect("erase "+c.topic+" --where value.id=7 --value-as "+format, 0, c.topic+"\t2\t1\t1\t0\t0")
		}
	})
}

func TestAGroupCommitsTheEndAfterErasedRecords(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		r.c.CreateTopic("orders", 3, nil)
		r.write("orders", 0, "7=a")
		r.begin("orders", "42=b")(kgo.TryCommit)
		r.write("orders", 1, "7=c", "42=d")
		r.write("orders", 2, "42=e")
		r.erase("erase orders --key 42")
		r.expect("consume orders --group g --end", 0, "a\n", "c\n")
		offsets, err := r.c.Admin().FetchOffsets(r.t.Context(), "g")
		r.check(err)
		for partition, want := range []int64{3, 2, 1} {
			if got := offsets["orders"][int32(partition)].At; got != want {
				t.Errorf("partition %d: the group is at %d, want %d", partition, got, want)
			}
		}
	})
}

func TestAReceiptWaitsForATopicThatWasDeletedAfterTheErasure(t *testing.T) {
	inBubble(t, 1, memcluster.Props{"ottla.topic.undelete.ms": "600000"}, func(r *rig) {
		for _, name := range []string{"a", "b"} {
			r.c.CreateTopic(name, 1, nil)
			r.write(name, 0, "42=x", "7=y")
		}
		id := r.erase("erase a b --key 42")
		for _, name := range []string{"a", "b"} {
			_, err := r.c.Admin().DeleteTopic(r.t.Context(), name)
			r.check(err)
			bubble.Elapse(4 * time.Minute)
			r.expect("erase --receipt "+id, 3, "pending\t2\t", "deleted topic\t"+name+"\tpending")
		}
		r.expect("erase --wait --receipt "+id, 0, "complete\t2\t", "cannot check the tables")
	})
}
