package disaster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

// A batch has up to two records, and a segment two such batches.
const (
	valueBytes   = 200
	batchBytes   = 600
	segmentBytes = 1024
	// burstRecords fill enough segments for an index object.
	burstRecords = 140
)

// step does something random with a running cluster.
func (w *world) step(c *cluster) {
	steps := []struct {
		weight int
		take   func(*cluster)
	}{
		{20, w.write},
		{8, w.transact},
		{16, w.backUp},
		{6, w.changeDuringBackup},
		{12, w.pause},
		{8, w.switchTiering},
		{6, w.deleteRecords},
		{3, w.replaceTopic},
		{2, w.registerSchema},
		{3, w.crash},
		{10, w.damageObject},
		{6, func(*cluster) { w.startOutage() }},
	}
	const totalWeight = 100
	choice := w.rng.IntN(totalWeight)
	for _, s := range steps {
		if choice -= s.weight; choice < 0 {
			s.take(c)
			break
		}
	}
	bubble.Elapse(w.upTo(time.Second))
}

// pause leaves time for local retention, compaction and sweeps.
func (w *world) pause(*cluster) {
	if w.oneIn(50) && !slices.ContainsFunc(w.histories, (*cluster).isBusyWhenIdle) {
		w.pauseLong()
		return
	}
	bubble.Elapse(w.upTo(pick(w, 4*time.Second, 4*time.Second, 30*time.Second)))
}

// pauseLong outlasts the markers of dead backups, and the time between regular sweeps.
func (w *world) pauseLong() {
	for _, c := range w.histories {
		w.endTransaction(c) // it would time out
	}
	w.note("a long pause")
	w.count(longPauses)
	bubble.Elapse(13 * time.Minute)
}

type topicKind int

const (
	plainTopic topicKind = iota
	tieredTopic
	compactedTopic
)

func (w *world) createTopic(c *cluster, name string, kind topicKind) {
	configs := tiertest.Props{
		"internal.segment.bytes": fmt.Sprint(segmentBytes),
		"retention.ms":           "-1",
		"file.delete.delay.ms":   pick(w, "0", "1000"),
		"local.retention.ms":     pick(w, "500", "3000", "15000"),
	}
	switch kind {
	case tieredTopic:
		configs["remote.storage.enable"] = "true"
	case compactedTopic:
		configs["cleanup.policy"] = "compact"
	}
	partitions := pick[int32](w, 1, 1, 2)
	w.note("%s creates %s with %d partitions: %v", c.name, name, partitions, configs)
	c.change(func(next *state) {
		c.CreateTopic(name, partitions, configs)
		for index := range partitions {
			tp := model.TopicPartition{Topic: name, Partition: index}
			next.partitions[tp] = partition{compacted: kind == compactedTopic}
		}
	})
}

// replaceTopic creates a topic, and deletes another. The name is new, because any new topic starts at offset 0.
func (w *world) replaceTopic(c *cluster) {
	w.endTransaction(c)
	old := pick(w, c.state().names()...).Topic
	w.createTopic(c, w.newName("topic"), pick(w, plainTopic, tieredTopic, compactedTopic))
	w.note("%s deletes %s", c.name, old)
	c.change(func(next *state) {
		_, err := c.admin.DeleteTopic(c.Context(), old)
		w.check(err, "deleting "+old)
		for _, tp := range next.names() {
			if tp.Topic == old {
				delete(next.partitions, tp)
			}
		}
	})
	c.client.PurgeTopicsFromClient(old)
}

// produce writes records to a partition, and checks their offsets and producer ID.
func (w *world) produce(c *cluster, client *kgo.Client, producer string, tp model.TopicPartition, n int) []record {
	records := make([]*kgo.Record, n)
	for i := range records {
		name := w.newName("record")
		records[i] = &kgo.Record{
			Topic:     tp.Topic,
			Partition: tp.Partition,
			Key:       []byte(pick(w, "a", "b", "c", "d", "e", "f")),
			Value:     []byte(name + strings.Repeat(".", valueBytes-len(name))),
		}
	}
	w.check(client.ProduceSync(c.Context(), records...).FirstErr(), "producing")
	w.note("%s: %s writes %s, offsets %d to %d", c.name, producer, tp, records[0].Offset, records[n-1].Offset)
	written := make([]record, n)
	for i, r := range records {
		written[i] = recordOf(r)
		w.assign(c, offsetsOf(tp), r.Offset, written[i].name)
		w.assign(c, producerIDs, r.ProducerID, producer)
	}
	return written
}

func recordOf(r *kgo.Record) record {
	name := strings.TrimRight(string(r.Value), ".")
	return record{offset: r.Offset, key: string(r.Key), name: name, producerID: r.ProducerID}
}

func (w *world) write(c *cluster) {
	tp := pick(w, c.state().names()...)
	n := 1 + w.rng.IntN(16)
	if w.oneIn(12) {
		n = burstRecords
	}
	c.change(func(next *state) {
		for _, r := range w.produce(c, c.client, "the producer", tp, n) {
			next.order++
			next.add(tp, r)
		}
	})
}

type transaction struct {
	client  *kgo.Client
	records map[model.TopicPartition][]record
}

// transact ends the open transaction, and starts another. Each cluster uses the same transactional ID.
func (w *world) transact(c *cluster) {
	w.endTransaction(c)
	client := c.newClient(kgo.TransactionalID("payments"), kgo.TransactionTimeout(15*time.Minute))
	c.transaction = &transaction{client: client, records: map[model.TopicPartition][]record{}}
	w.check(client.BeginTransaction(), "beginning a transaction")
	for range 2 {
		tp := pick(w, c.state().names()...)
		written := w.produce(c, client, "the transactional producer", tp, 1+w.rng.IntN(6))
		c.transaction.records[tp] = append(c.transaction.records[tp], written...)
	}
	if w.oneIn(2) {
		w.endTransaction(c)
	}
}

func (w *world) endTransaction(c *cluster) {
	txn := c.transaction
	if txn == nil {
		return
	}
	c.transaction = nil
	defer txn.client.Close()
	commits := !w.oneIn(3)
	w.note("%s ends its transaction; commit: %v", c.name, commits)
	c.change(func(next *state) {
		w.check(clienttest.End(c.Context(), txn.client, kgo.TransactionEndTry(commits)), "ending a transaction")
		if !commits {
			return
		}
		next.order++
		for tp, records := range txn.records {
			for _, r := range records {
				next.add(tp, r)
			}
		}
	})
}

func (w *world) deleteRecords(c *cluster) {
	tp := pick(w, c.state().names()...)
	p := c.state().partitions[tp]
	if p.compacted || len(p.records) == 0 {
		return
	}
	below := pick(w, p.records...).offset + 1
	if below <= p.keptFrom {
		return
	}
	w.note("%s deletes the records of %s below offset %d", c.name, tp, below)
	c.change(func(next *state) {
		var offsets kadm.Offsets
		offsets.AddOffset(tp.Topic, tp.Partition, below, -1)
		wait.For(w.t, "DeleteRecords", func() error {
			deleted, err := c.admin.DeleteRecords(c.Context(), offsets)
			if err != nil {
				return err
			}
			return deleted.Error()
		})
		p.deletedBelow = below
		p.keptFrom = below
		next.partitions[tp] = p
	})
}

// switchTiering switches tiering on or off. Off deletes the records that the leader does not have on its disk.
func (w *world) switchTiering(c *cluster) {
	chosen := pick(w, c.state().names()...)
	if c.state().partitions[chosen].compacted {
		return
	}
	const key = "remote.storage.enable"
	on := c.Running().Image().Config(image.ConfigResource{Type: image.TopicConfig, Name: chosen.Topic})[key] != "true"
	configs := []kadm.AlterConfig{
		{Name: key, Value: new(fmt.Sprint(on))},
		{Name: "remote.log.delete.on.disable", Value: new("true")},
	}
	w.note("%s switches the tiering of %s; on: %v", c.name, chosen.Topic, on)
	c.change(func(next *state) {
		altered, err := c.admin.AlterTopicConfigs(c.Context(), configs, chosen.Topic)
		w.check(err, "switching tiering")
		w.check(altered[0].Err, "switching tiering")
		if on {
			w.count(switchedOn)
			return
		}
		w.count(switchedOff)
		for tp, p := range next.partitions {
			if tp.Topic == chosen.Topic {
				p.keptFrom = max(p.keptFrom, c.Offset(tp.Topic, tp.Partition, tiertest.EarliestLocal))
				next.partitions[tp] = p
				w.note("%s must keep the offsets from %d on", tp, p.keptFrom)
			}
		}
	})
}

// registerSchema starts a registry, and has it assign an ID.
func (w *world) registerSchema(c *cluster) {
	name := w.newName("Schema")
	id, err := register(c, name)
	w.note("%s registers %s: ID %d, error %v", c.name, name, id, err)
	if err != nil && c.lostSchemas {
		return // the registry rejects changes until an operator has accepted the loss
	}
	w.check(err, "registering a schema")
	w.assign(c, schemaIDs, id, name)
	if c.parent != nil {
		w.count(restoredSchemaIDs)
	}
}

func register(c *cluster, name string) (id int64, _ error) {
	r, err := registry.Open(c.Context(), registry.Config{
		Properties:    map[string]string{"kafkastore.bootstrap.servers": c.Nodes[0].BrokerAddr()},
		ClientOptions: []kgo.Opt{kgo.Dialer(c.Net.Dialer(memcluster.ClientHost))},
	})
	if err != nil {
		return 0, err
	}
	defer r.Close(c.Context())
	body := fmt.Sprintf(`{"schema": %q}`, fmt.Sprintf(`{"type": "fixed", "size": 1, "name": %q}`, name))
	request := httptest.NewRequest(http.MethodPost, "/subjects/"+name+"/versions", strings.NewReader(body))
	request.Header.Set("Content-Type", "application/json")
	response := httptest.NewRecorder()
	r.Handler().ServeHTTP(response, request)
	if response.Code != http.StatusOK {
		return 0, fmt.Errorf("status %d: %s", response.Code, response.Body)
	}
	var assigned struct{ ID int64 }
	err = json.Unmarshal(response.Body.Bytes(), &assigned)
	return assigned.ID, err
}

// backUp requests a point. The ledger sees whether one is stored.
func (w *world) backUp(c *cluster) {
	calm := w.isCalm()
	if err := w.tryBackup(c.Context(), c); err != nil && calm && !c.flagged {
		w.fatal("a backup of %s fails although the store works: %v", c.name, err)
	}
}

func (w *world) tryBackup(ctx context.Context, c *cluster) error {
	_, err := backupop.Run(ctx, c.client, nil)
	if err != nil && !c.flagged {
		w.note("a backup of %s fails: %v", c.name, err)
		w.count(failedBackups)
	}
	return err
}

// duringBackup does something at a random moment of a slow backup.
func (w *world) duringBackup(c *cluster, do func()) {
	const latency = 40 * time.Millisecond
	remove := func() {}
	if time.Now().After(w.outageEnd) { // the later rule would hide the outage
		remove = w.ledger.store.Inject(memstore.Rule{Delay: latency})
	}
	ctx, cancel := context.WithCancel(c.Context())
	done := make(chan struct{})
	defer func() {
		if c.view.dead.Load() || w.t.Failed() {
			cancel()
		}
		<-done
		cancel()
		remove()
		bubble.Elapse(latency)
	}()
	w.note("%s starts a slow backup", c.name)
	go func() {
		defer close(done)
		_ = w.tryBackup(ctx, c)
	}()
	bubble.Elapse(w.upTo(20 * latency))
	do()
}

func (w *world) changeDuringBackup(c *cluster) {
	w.duringBackup(c, func() {
		for range 2 {
			pick(w, w.write, w.transact, w.deleteRecords, w.switchTiering, w.replaceTopic, w.crash)(c)
			w.count(changesInBackups)
		}
	})
}
