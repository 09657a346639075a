package sim

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/status"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/tier/segment"
)

// trimmedPart is the tiered partition whose records are deleted while it is written.
var trimmedPart = part{"z", 0}

// TestTieredClusters is TestClusters with tiered topics, whose replicas keep little locally, and with an
// object store that fails too.
func TestTieredClusters(t *testing.T) {
	n := 8
	regressions := []uint64{
		49, 117, 295, // a replica forgot the producers' batches that were only in the store
		780, 1724, // a new leader reported a log start offset below that of its chain
		1417, // retention in a partition whose directory was deleted failed the log directory
	}
	if !suite.Full() || suite.Race {
		n = 1
	}
	if suite.Race {
		regressions = nil
	}
	covered := coverage{}
	seeds := seed.Each(n, regressions...)
	runSeeds(t, seeds, func(w *world) {
		w.enableTiering()
		w.simulate()
		counts := w.store.Counts()
		covered["uploads"] += counts.Puts
		covered["remote reads"] += counts.Gets
		covered["deletions"] += counts.Deletes
		covered["sweeps"] += counts.Aborts
		covered["index objects"] += strings.Count(strings.Join(w.store.Keys(""), " "), segment.IndexSuffix)
	})
	t.Logf("exercised in %d seeds: %v", len(seeds), covered)
	const seedsForCoverage = 100
	for situation, count := range covered {
		if count == 0 && len(seeds) >= seedsForCoverage {
			t.Errorf("never exercised: %s", situation)
		}
	}
}

// enableTiering gives the cluster an object store, and makes the workload's topics tiered.
func (w *world) enableTiering() {
	rng := w.stream("tiering")
	pick := func(of ...string) string { return of[rng.IntN(len(of))] }
	w.store = w.cluster.Store
	props := map[string]string{
		"ottla.tier.url":                           "s3://tier",
		"remote.log.storage.system.enable":         "true",
		"remote.log.manager.task.interval.ms":      pick("100", "300", "1000"),
		"log.retention.check.interval.ms":          pick("300", "2000"),
		"ottla.tier.roll.ms":                       pick("200", "2000", "900000"),
		"ottla.tier.cache.bytes":                   pick("0", "100000"),
		"ottla.topic.undelete.ms":                  pick("0", "3000"),
		"follower.fetch.last.tiered.offset.enable": pick("true", "true", "false"),
	}
	maps.Copy(w.props, props)
	w.topicConfigs = []string{"remote.storage.enable=true", "local.retention.bytes=" + pick("0", "1", "4000")}
	w.note("tiering: %v, %v", props, w.topicConfigs)
}

// disturbStore injects one fault of the store after another until ctx ends.
func (w *world) disturbStore(ctx context.Context) {
	rng := w.stream("store faults")
	rules := []memstore.Rule{
		{Err: memstore.ErrDown},
		{Stall: true},
		{Delay: 300 * time.Millisecond},
		{Op: memstore.OpPut | memstore.OpDelete, LostReply: true},
		{Op: memstore.OpPut | memstore.OpDelete, Late: 3 * time.Second},
		{Op: memstore.OpPut, Contains: segment.MetaSuffix, Err: objstore.Permanent(memstore.ErrDown)},
		{Op: memstore.OpGet, InBody: true, Err: memstore.ErrDown},
	}
	pause := func(most time.Duration) {
		select {
		case <-time.After(time.Duration(rng.Int64N(int64(most)))):
		case <-ctx.Done():
		}
	}
	for pause(2 * maxQuietTime); ctx.Err() == nil; pause(2 * maxQuietTime) {
		rule := rules[rng.IntN(len(rules))]
		w.note("the store gets the fault %+v", rule)
		remove := w.store.Inject(rule)
		pause(2 * maxQuietTime)
		remove()
		w.note("the store is healed")
	}
}

// trimmer deletes the oldest records of trimmedPart from time to time, and checks its log start offset
// (invariant S18).
type trimmer struct {
	w *world
	progress

	c *client
	// asked is the highest offset that was sent. known is the highest that was acknowledged or reported, in
	// the leader epoch knownIn.
	asked, known int64
	knownIn      int32
}

func (x *trimmer) run(ctx context.Context) {
	x.c = x.w.client(ctx, "host-of-trimmer")
	defer x.c.close()
	for x.c.pause(time.Second) {
		end, ok := x.c.end(trimmedPart)
		if ok && x.c.rng.IntN(3) == 0 && end.end > x.asked {
			x.deleteRecords(x.asked + 1 + x.c.rng.Int64N(end.end-x.asked))
		}
		if _, ok := x.start(x.c); ok {
			x.advance()
		} else {
			x.stuck(x.c.lastErr)
		}
	}
}

func (x *trimmer) deleteRecords(to int64) {
	l, ok := x.c.leader(trimmedPart)
	if !ok {
		return
	}
	x.asked = to
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.TimeoutMillis = 1000
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{
		Topic:      trimmedPart.topic,
		Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: trimmedPart.p, Offset: to}},
	}}
	resp, err := one[*kmsg.DeleteRecordsResponse](x.c, l.addr, 2, req)
	if err == nil && resp.Topics[0].Partitions[0].ErrorCode == 0 {
		x.known = to
		x.knownIn = max(x.knownIn, l.epoch)
	}
}

// start returns the log start offset that the leader reports.
func (x *trimmer) start(c *client) (int64, bool) {
	const earliest = -2
	got, ok := c.listOffset(trimmedPart, earliest)
	if !ok || got.epoch < x.knownIn {
		return 0, false
	}
	if got.end < x.known || got.end > x.asked {
		x.w.violation("S18: %s starts at %d, want %d to %d", trimmedPart, got.end, x.known, x.asked)
	}
	x.known = got.end
	x.knownIn = got.epoch
	return got.end, true
}

// verify checks that every acknowledged record from the log start offset on can be read.
func (x *trimmer) verify() {
	w := x.w
	w.within(time.Minute, fmt.Sprint("to read ", trimmedPart), func() string {
		start, ok := x.start(w.admin)
		if !ok {
			return w.admin.lastErr
		}
		all, ok := w.admin.readFrom(trimmedPart, start, false)
		if !ok {
			return w.admin.lastErr
		}
		maps.DeleteFunc(w.history.acked[trimmedPart], func(offset int64, _ string) bool { return offset < start })
		w.history.verify(trimmedPart, all, nil)
		return ""
	})
}

// brokerOf sends operations to one broker. It implements kmsg.Requestor.
type brokerOf struct {
	c    *client
	addr string
}

func (b brokerOf) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	return one[kmsg.Response](b.c, b.addr, 0, req)
}

// checkUploads checks invariant S17: the uploads catch up, and the store has all that the chains name.
func (w *world) checkUploads() {
	const segmentBytes = 3000 // except in letterTopic
	ctx := context.Background()
	for _, h := range w.brokers() {
		to := brokerOf{w.admin, h.name + ":9092"}
		w.within(time.Minute, fmt.Sprint("S17: the uploads of node ", h.id), func() string {
			resp, err := operation.Call[status.Response](ctx, to, status.Describe, status.Request{})
			behind := slices.IndexFunc(resp.Partitions, func(p status.Partition) bool {
				return !p.Loaded || p.Stalled || p.PendingBytes > segmentBytes && p.Topic != letterTopic
			})
			if behind >= 0 {
				return fmt.Sprintf("%+v", resp.Partitions[behind])
			}
			check, checkErr := operation.Call[status.CheckResponse](ctx, to, status.Check, status.Request{})
			if err != nil || checkErr != nil || check.ProbeError != "" || check.Unchecked+check.MissingCount > 0 {
				return fmt.Sprintf("%v, %v, %+v", err, checkErr, check)
			}
			return ""
		})
	}
}

// compareTiered checks invariant S7 for a tiered partition, whose replicas start at different offsets: all
// copies of a batch, on the disks and in the store, are identical. This includes the objects of failed
// uploads, since only committed records are ever uploaded.
func (w *world) compareTiered(p part, topicID string) {
	first := map[int64][]byte{}
	compare := func(where string, data []byte, start model.Offset) {
		for len(data) > 0 {
			size, err := batch.Peek(data)
			if err != nil || size > len(data) {
				w.violation("S7: %s: %s ends inside a batch: %v", p, where, err)
				return
			}
			b := batch.Batch(data[:size])
			data = data[size:]
			if b.Count() == 0 && b.NextOffset() <= start {
				continue // stands for corrupt records that a repair has left to the store
			}
			offset := int64(b.BaseOffset())
			if other, ok := first[offset]; ok && !bytes.Equal(other, b) {
				w.violation("S7: %s: %s has another batch at offset %d", p, where, offset)
			}
			first[offset] = b
		}
	}
	for _, key := range w.store.Keys("") {
		if strings.Contains(key, fmt.Sprintf("/%s/%d/", topicID, p.p)) && strings.HasSuffix(key, segment.LogSuffix) {
			data, _ := w.store.Bytes(key)
			compare(key, data, 0)
		}
	}
	for _, h := range w.hosts {
		data, _ := h.bytes(p)
		compare(h.name, data, h.savedStart(p))
	}
}

// savedStart returns the local start of a partition that the checkpoints of a stopped node have, or 0.
func (h *host) savedStart(p part) (start model.Offset) {
	const maxCheckpoint = 1 << 20
	for dir := range strings.SplitSeq(h.w.props["log.dirs"], ",") {
		text, err := vfs.ReadFile(h.disk, path.Join(dir, format.StartName), maxCheckpoint)
		if err != nil {
			continue
		}
		if starts, err := format.ParseOffsets(text); err == nil {
			start = max(start, starts[model.TopicPartition{Topic: p.topic, Partition: p.p}])
		}
	}
	return start
}

// verifyTiering stops all nodes, after the checks that need them.
func (w *world) verifyTiering(workers []worker) {
	for _, x := range workers {
		if x, ok := x.(*trimmer); ok {
			x.verify()
		}
	}
	w.checkUploads()
	img := w.brokers()[0].node.Load().Image()
	for _, h := range w.hosts {
		h.stop()
	}
	for _, p := range w.parts() {
		topic, _ := img.Topic(p.topic)
		w.compareTiered(p, topic.ID.String())
	}
}
