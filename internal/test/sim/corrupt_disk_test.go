package sim

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/integrity"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Disk corruption (invariant S9). The simulation destroys a batch only if another replica has it on
// disk at that moment, and never destroys that copy, so every acknowledged record must survive.
// Corruption always starts below the recorded durable offset, because a loss above it cannot be
// told apart from a torn write.

// corruptions tracks the corruption that has been injected into the disks.
type corruptions struct {
	ranges map[part][]corruptRange

	// replicated is set once a fault may make a node write acknowledged records to a deleted file;
	// from then on, records must reach two replicas. single is set once min.insync.replicas has
	// been set to 1.
	replicated, single bool

	waiting map[part]time.Time // when each partition started to wait for the operator
}

// corruptRange is a range of offsets, [from, to), that only the given host may lose.
type corruptRange struct {
	host     *host
	from, to int64
}

// stored is a valid batch in a segment file.
type stored struct {
	file string
	pos  int
	batch.Batch
}

// corrupted reports whether any replica of the partition has been corrupted in this run.
func (w *world) corrupted(p part) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.corruptions.ranges[p]) > 0
}

// partition returns the newest metadata of a partition among the running nodes.
func (w *world) partition(p part) (newest *image.Partition) {
	for _, h := range w.hosts {
		if n := h.node.Load(); n != nil {
			if t, ok := n.Image().Topic(p.topic); ok {
				if got, ok := t.Partition(p.p); ok && (newest == nil || got.PartitionEpoch > newest.PartitionEpoch) {
					newest = got
				}
			}
		}
	}
	return newest
}

func (w *world) host(id model.NodeID) *host {
	return w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool { return h.id == int(id) })]
}

// corrupt corrupts one or several replicas of a partition: while they run, after a clean stop,
// after a power failure, or when the replica is the last member of the ISR.
func (w *world) corrupt() {
	parts := append(w.parts(), part{model.OffsetsTopic, int32(w.rng.IntN(2))},
		part{model.TxnTopic, int32(w.rng.IntN(2))})
	p := parts[w.rng.IntN(len(parts))]
	meta := w.partition(p)
	if meta == nil || len(meta.Adding)+len(meta.Removing) > 0 {
		return
	}
	var hosts []*host
	for _, i := range w.rng.Perm(len(meta.Replicas)) {
		hosts = append(hosts, w.host(meta.Replicas[i]))
	}
	i := slices.IndexFunc(hosts, func(h *host) bool { return h.id == int(meta.Leader) })
	if i > 0 && w.rng.IntN(2) == 0 {
		hosts[0], hosts[i] = hosts[i], hosts[0]
	}
	victims := hosts[:1]
	how := w.rng.IntN(5)
	if w.rng.IntN(4) == 0 {
		victims = hosts
	}
	if how == 4 {
		w.note("the other replicas of %s stop, then node %d", p, hosts[0].id)
		for _, h := range hosts[1:] {
			h.stop()
		}
		how = 2 + w.rng.IntN(2)
	}
	limits := map[*host]int64{}
	for _, h := range victims {
		limits[h] = h.durableOffset(p)
	}
	if how < 2 {
		w.watchFor(1100 * time.Millisecond) // reads of the newest records are not verified
	}
	for _, h := range victims {
		switch how {
		case 2:
			h.stop()
		case 3:
			h.crash(w.crashRand())
		}
		w.corruptReplica(h, p, hosts, min(limits[h], h.durableOffset(p)), len(victims) > 1)
	}
	if hosts[0].node.Load() == nil {
		hosts[0].open(startLimit) // start it first, so that it has a chance to become the leader
	}
}

// durableOffset returns the durable offset that the host has checkpointed for a partition.
func (h *host) durableOffset(p part) (offset int64) {
	for _, dir := range strings.Split(h.w.props["log.dirs"], ",") {
		text, _ := vfs.ReadFile(h.disk, path.Join(dir, ".ottla_durable"), 1<<20)
		if _, err := h.disk.Stat(path.Join(dir, p.String())); err != nil {
			continue
		}
		for line := range strings.Lines(string(text)) {
			if f := strings.Fields(line); len(f) > 3 && f[0] == p.String() {
				offset, _ = strconv.ParseInt(f[3], 10, 64)
			}
		}
	}
	return offset
}

// batches returns the valid, non-empty batches of a partition on a disk.
func (w *world) batches(disk *vfs.Mem, p part) (all []stored) {
	for _, dir := range strings.Split(w.props["log.dirs"], ",") {
		entries, _ := disk.ReadDir(path.Join(dir, p.String()))
		for _, e := range entries {
			if path.Ext(e.Name()) != ".log" {
				continue
			}
			all = append(all, batchesIn(disk, path.Join(dir, p.String(), e.Name()))...)
		}
	}
	return all
}

// batchesIn returns the valid, non-empty batches of a segment file.
func batchesIn(disk *vfs.Mem, file string) []stored {
	text, _ := vfs.ReadFile(disk, file, 1<<30)
	return batchesOf(file, text)
}

// batchesOf is batchesIn for a file or an object that has been read.
func batchesOf(file string, text []byte) (all []stored) {
	for pos := 0; ; {
		n, err := batch.Peek(text[pos:])
		if err != nil || n > len(text)-pos {
			return all
		}
		if b := batch.Batch(text[pos : pos+n]); b.Check() == nil && b.Count() > 0 {
			all = append(all, stored{file, pos, b})
		}
		pos += n
	}
}

// corruptReplica injects one fault into a replica: it corrupts a batch below the offset limit, or
// the segment or directory that holds it. If local is set, at most one segment is affected.
func (w *world) corruptReplica(h *host, p part, replicas []*host, limit int64, local bool) {
	all := w.batches(h.disk, p)
	n := slices.IndexFunc(all, func(b stored) bool { return int64(b.NextOffset()) > limit })
	if n < 0 {
		n = len(all)
	}
	if n == 0 {
		return
	}
	i := []int{w.rng.IntN(n), w.rng.IntN(n), n - 1}[w.rng.IntN(3)]
	b := all[i]
	running := h.node.Load() != nil
	first := slices.IndexFunc(all, func(x stored) bool { return x.file == b.file })
	last := i
	for last+1 < len(all) && all[last+1].file == b.file {
		last++
	}
	kind := w.rng.IntN(12)
	if local && kind == 8 {
		kind = 0
	}
	var lost []stored
	switch {
	case kind < 4:
		lost = all[i : i+1]
	case kind < 6:
		lost = all[i : last+1]
	case kind < 8:
		lost = all[first : last+1]
	case kind == 8:
		lost = all
	default:
		w.corruptDerived(h, p, b.file)
		return
	}
	r := corruptRange{h, int64(lost[0].BaseOffset()), int64(lost[len(lost)-1].NextOffset())}
	open := kind >= 4 && running && r.to == int64(all[len(all)-1].NextOffset()) // the node's next writes are lost too
	if open {
		r.to = math.MaxInt64
	}
	if open && w.corruptions.single || !w.reserve(p, r, lost, replicas) {
		return
	}
	w.corruptions.replicated = w.corruptions.replicated || open
	what := w.destroy(h, b, kind)
	w.note("CORRUPTION on node %d (running: %t): %s, %s, offsets %d to %d", h.id, running, b.file, what, r.from, r.to-1)
}

// reserve claims a range for corruption on one host. It returns false if the range overlaps a claim
// for another host, or if no other replica has the batches durably on disk.
func (w *world) reserve(p part, r corruptRange, lost []stored, replicas []*host) bool {
	if slices.ContainsFunc(w.corruptions.ranges[p], func(o corruptRange) bool {
		return o.host != r.host && o.from < r.to && r.from < o.to
	}) {
		return false
	}
	if !slices.ContainsFunc(replicas, func(h *host) bool {
		if h == r.host {
			return false
		}
		has := map[string]bool{}
		for _, b := range w.batches(h.disk.CrashClone(nil), p) {
			has[string(b.Batch)] = true
		}
		return !slices.ContainsFunc(lost, func(b stored) bool { return !has[string(b.Batch)] })
	}) {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.corruptions.ranges[p] = append(w.corruptions.ranges[p], r)
	return true
}

func (w *world) destroy(h *host, b stored, kind int) (what string) {
	switch kind {
	case 0, 1, 2, 3:
		at := []int{
			w.rng.IntN(len(b.Batch)), w.rng.IntN(8), 8 + w.rng.IntN(4), 12 + w.rng.IntN(batch.HeaderSize-12),
		}[kind]
		h.edit(b.file, func(text []byte) []byte {
			text[b.pos+at] ^= byte(1 + w.rng.IntN(255))
			return text
		})
		return fmt.Sprintf("byte %d of the batch at %d is changed", at, b.pos)
	case 4:
		size := b.pos + w.rng.IntN(2)*w.rng.IntN(len(b.Batch))
		h.edit(b.file, func(text []byte) []byte { return text[:size] })
		return fmt.Sprint("truncated to ", size)
	case 5:
		h.edit(b.file, func(text []byte) []byte {
			clear(text[b.pos:])
			return text
		})
		return fmt.Sprint("zeroed from ", b.pos)
	case 6:
		h.edit(b.file, func([]byte) []byte { return nil })
		return "emptied"
	case 7:
		h.delete(b.file)
		return "deleted"
	}
	h.delete(path.Dir(b.file))
	return "deleted with its directory"
}

// corruptDerived corrupts a file that holds no records: a segment's index or producer snapshot, or
// a checkpoint.
func (w *world) corruptDerived(h *host, p part, segment string) {
	stem := strings.TrimSuffix(segment, ".log")
	dir := path.Dir(segment)
	files := []string{
		stem + ".index",
		stem + ".timeindex",
		stem + ".snapshot",
		dir + "/leader-epoch-checkpoint",
		dir + "/partition.metadata",
		path.Dir(dir) + "/recovery-point-offset-checkpoint", path.Dir(dir) + "/log-start-offset-checkpoint",
	}
	file := files[w.rng.IntN(len(files))]
	what := w.rng.IntN(3)
	if info, err := h.disk.Stat(file); err != nil || info.Size() == 0 {
		return
	}
	w.mu.Lock()
	w.corruptions.ranges[p] = append(w.corruptions.ranges[p], corruptRange{host: h})
	w.mu.Unlock()
	w.note("CORRUPTION on node %d: %s is %s", h.id, file, []string{"changed", "zeroed", "deleted"}[what])
	switch what {
	case 0:
		h.edit(file, func(text []byte) []byte {
			text[w.rng.IntN(len(text))] ^= 1 << w.rng.IntN(3)
			return text
		})
	case 1:
		h.edit(file, func(text []byte) []byte {
			clear(text)
			return text
		})
	case 2:
		h.delete(file)
	}
}

// edit modifies a file in place and syncs it. change must not make the contents longer.
func (h *host) edit(file string, change func([]byte) []byte) {
	text, err := vfs.ReadFile(h.disk, file, 1<<30)
	if err != nil {
		return
	}
	f, err := h.disk.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		return
	}
	defer f.Close()
	size := len(text)
	if text = change(text); len(text) < size {
		err = f.Truncate(int64(len(text)))
	} else {
		_, err = f.WriteAt(text, 0)
	}
	if err != nil || f.Sync() != nil {
		h.w.note("corrupting %s failed: %v", file, err)
	}
}

func (h *host) delete(name string) {
	if err := h.disk.RemoveAll(name); err != nil || h.disk.SyncDir(path.Dir(name)) != nil {
		h.w.note("deleting %s failed: %v", name, err)
	}
}

// operate simulates an operator: if a partition keeps waiting for a complete replica although all
// nodes are running, it accepts the data loss, as `ottla topic accept-loss` would. The invariant
// checks then show whether a record was lost.
func (w *world) operate(p part, meta *image.Partition) {
	if meta.Leader != model.NoNode || !w.corrupted(p) && !slices.Contains(meta.Dirs, model.DirLost) {
		return
	}
	key := part{fmt.Sprint(p, " in ", meta.LeaderEpoch), 0}
	if since, ok := w.corruptions.waiting[key]; !ok {
		w.corruptions.waiting[key] = time.Now()
		return
	} else if time.Since(since) < 10*time.Second {
		return
	}
	w.corruptions.waiting[key] = time.Now().Add(-9 * time.Second)
	var reports []integrity.Report
	for _, id := range meta.Replicas {
		in, ok := w.integrity(w.host(id), p)
		if !ok {
			return
		}
		reports = append(reports, in)
	}
	best := integrity.MostComplete(reports)
	h := w.host(meta.Replicas[best])
	w.note("OPERATOR accepts the loss of %s on node %d: %+v", p, h.id, reports)
	if len(reports[best].Lost) > 0 {
		w.requestAcceptance(p, h)
		return
	}
	w.electUnclean(p, h)
}

// integrity requests a broker's integrity report for its replica of a partition.
func (w *world) integrity(h *host, p part) (in integrity.Report, ok bool) {
	req := kmsg.NewPtrDescribeLogDirsRequest()
	req.UnknownTags.Set(ottlatag.Integrity, nil)
	req.Topics = []kmsg.DescribeLogDirsRequestTopic{{Topic: p.topic, Partitions: []int32{p.p}}}
	resp, err := one[*kmsg.DescribeLogDirsResponse](w.admin, h.name+":9092", 4, req)
	if err != nil {
		return in, false
	}
	for _, d := range resp.Dirs {
		for _, t := range d.Topics {
			t.Partitions[0].UnknownTags.Each(func(_ uint32, value []byte) { ok = json.Unmarshal(value, &in) == nil })
		}
	}
	return in, ok
}

// scrubAll restarts the corrupted nodes, so that the scrub finds corruption that no read has hit.
// The scrub runs one second after startup.
func (w *world) scrubAll() {
	victims := map[*host]bool{}
	for _, ranges := range w.corruptions.ranges {
		for _, r := range ranges {
			victims[r.host] = true
		}
	}
	if len(victims) == 0 {
		return
	}
	w.note("restarting the corrupted nodes to run a scrub")
	for _, h := range w.hosts {
		if victims[h] {
			h.stop()
		}
	}
	w.ensureRunning()
	w.watchFor(2 * time.Second)
	w.within(time.Minute, "all in sync after the scrub", w.inSync)
}
