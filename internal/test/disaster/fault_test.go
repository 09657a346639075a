package disaster

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/tier/segment"
)

const (
	longestOutage = 25 * time.Second
	// settleTime is more than the longest pause between two attempts of a call to the store.
	settleTime = 5 * time.Second
)

type outage struct {
	name string
	rule memstore.Rule
}

func outages() []outage {
	const changes = memstore.OpPut | memstore.OpDelete
	return []outage{
		{"down", memstore.Rule{Err: memstore.ErrDown}},
		{"silent", memstore.Rule{Stall: true}},
		{"broken transfers", memstore.Rule{Op: memstore.OpGet, Err: memstore.ErrDown, InBody: true}},
		{"lost replies", memstore.Rule{Op: changes, LostReply: true}},
		{"late effects", memstore.Rule{Op: changes, Late: 2 * time.Second}},
		{"no deletions", memstore.Rule{Op: memstore.OpDelete, Err: objstore.ErrLocked}},
	}
}

// startOutage makes the store fail for a while, after a few more calls. The next steps do not wait for its end.
func (w *world) startOutage() {
	if time.Now().Before(w.outageEnd) {
		return
	}
	o := pick(w, outages()...)
	o.rule.After = w.rng.IntN(20)
	length := w.upTo(longestOutage)
	time.AfterFunc(length, w.ledger.store.Inject(o.rule))
	w.outageEnd = time.Now().Add(length)
	w.calmFrom = w.outageEnd.Add(settleTime)
	w.note("outage for %v: %s", length, o.name)
	w.count(outageOf(o.name))
}

func (w *world) awaitStore() { bubble.Elapse(time.Until(w.outageEnd)) }

// isCalm reports whether every call to the store is answered at once.
func (w *world) isCalm() bool { return time.Now().After(w.calmFrom) }

// crash cuts the power of a node, and starts it again.
func (w *world) crash(c *cluster) {
	n := pick(w, c.Nodes...)
	w.note("node %d of %s crashes", n.ID, c.name)
	w.count(crashes)
	n.Crash(rand.New(rand.NewPCG(w.rng.Uint64(), 0)))
	c.Start(n)
}

// The ways to damage an object.
const (
	dropped   = "dropped"
	truncated = "truncated"
	flipped   = "a byte flipped"
)

type damage struct {
	how      string
	at       int // on the ledger's clock
	original []byte
	// keptBy is a cluster that had the object's records on its disk then, or nil.
	keptBy *cluster
}

type objectKind struct {
	name        string
	dir, suffix string
	weight      int
}

func objectKinds() []objectKind {
	return []objectKind{
		{"remote segments", segmentsDir, segment.LogSuffix, 6},
		{"metadata of segments", segmentsDir, segment.MetaSuffix, 2},
		{"indexes of segments", segmentsDir, segment.IndexSuffix, 4},
		{"pieces", dataDir, ".batches", 5},
		{"parts", dataDir, ".part", 1},
		{"metadata of points", dataDir, "/metadata", 1},
		{"manifests", manifestsDir, "", 2},
		{"owners", ownersDir, "", 1},
	}
}

// damageObject damages an object, most often one that the given cluster wrote.
func (w *world) damageObject(c *cluster) {
	var weighted []objectKind
	for _, kind := range objectKinds() {
		weighted = append(weighted, slices.Repeat([]objectKind{kind}, kind.weight)...)
	}
	kind := pick(w, weighted...)
	how := pick(w, dropped, truncated, flipped)
	anyWriter := w.oneIn(3)
	// These choices take the same numbers from the generator whatever the store has.
	which := w.rng.Float64()
	where := w.rng.Float64()

	synctest.Wait()
	keys := slices.DeleteFunc(w.ledger.intactObjects(kind), func(key string) bool {
		return !anyWriter && !strings.HasPrefix(key, string(c.clusterID))
	})
	if len(keys) == 0 {
		return
	}
	// The later keys are those of the newer points and segments.
	key := keys[len(keys)-1-int(which*which*float64(len(keys)))]
	d := damage{how: how}
	if w.hasOnDisk(c, key) {
		d.keptBy = c
	}
	if w.ledger.damage(key, d, where) {
		w.note("%s is %s at %.3f of its size; on a disk: %v", key, how, where, d.keptBy != nil)
		w.count(damageOf(kind.name, how))
	}
}

// hasOnDisk reports whether a single node has all records of a remote object, and is not about to delete them.
func (w *world) hasOnDisk(c *cluster, object string) bool {
	entry, _ := segment.EntryKey(object)
	name, isRemote := segment.ParseKey(entry)
	if !isRemote || c.view.dead.Load() || len(c.Nodes) > 1 || !w.isCalm() {
		return false
	}
	topic, exists := c.Running().Image().TopicByID(name.Partition.ID)
	if !exists || name.Cluster != c.clusterID {
		return false
	}
	// A cluster with the ID of a lost one has other topics, so this one wrote the object.
	localStart := c.Offset(topic.Name, name.Partition.Partition, tiertest.EarliestLocal)
	return localStart <= int64(name.Start)
}

func (l *ledger) intactObjects(kind objectKind) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(l.store.Keys(""), func(key string) bool {
		_, damaged := l.damaged[key]
		return damaged || !strings.Contains(key, kind.dir) || !strings.HasSuffix(key, kind.suffix)
	})
}

// damage damages an object at a share of its size, and reports whether it still existed.
func (l *ledger) damage(key string, d damage, where float64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if d.original, _ = l.store.Bytes(key); len(d.original) == 0 {
		return false
	}
	position := int64(where * float64(len(d.original)))
	switch d.how {
	case dropped:
		l.store.Drop(key)
	case truncated:
		l.store.Set(key, d.original[:position])
	case flipped:
		l.store.Corrupt(key, position)
	}
	l.clock++
	d.at = l.clock
	l.damaged[key] = d
	l.everDamaged[key] = true
	return true
}

// damageTo returns the damage of an object that has not been written again since.
func (l *ledger) damageTo(key string) (_ damage, damaged bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	d, damaged := l.damaged[key]
	return d, damaged
}

// wasDamaged reports whether an object has been damaged at any time. A restore may have read it before its repair.
func (l *ledger) wasDamaged(key string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.everDamaged[key]
}

// hasDamageIn reports whether a remote object of a topic is damaged.
func (l *ledger) hasDamageIn(topic model.UUID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key := range l.damaged {
		if strings.Contains(key, topic.String()) {
			return true
		}
	}
	return false
}

// repair puts an object back, as from a copy of the bucket.
func (l *ledger) repair(key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if d, damaged := l.damaged[key]; damaged {
		l.store.Set(key, d.original)
		delete(l.damaged, key)
		l.note("%s is put back", key)
	}
}
