package task

import (
	"fmt"
	"hash/crc32"
	"math/bits"
	"strings"
	"sync/atomic"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/kafka/keyhash"
)

// Say a Java producer has written the key "a" to partition 0, and a librdkafka producer writes it to partition 1, of the
// same topic or of a joined one. Neither task has all records of the key, and neither can see that. But if one
// partitioner explains every key of these topics, no key is in two partitions.
//
// So the tasks of an instance share the set of partitioners that explain all keys so far, and test each record before
// they process it. A record that would leave none stops the application. Each task commits the set with its offsets.

// Partitioners is a set of the partitioners of keyhash.Common, with a bit for each position. The bits are stored.
type Partitioners uint32

// Murmur2 is the set with only the partitioner of repartition topics.
const Murmur2 Partitioners = 1

// AllPartitioners returns the set of all common partitioners.
func AllPartitioners() Partitioners { return 1<<len(keyhash.Common()) - 1 }

// Fitting returns the partitioners that explain all keys of the sample.
func (p Placement) Fitting() (fitting Partitioners) {
	for i, by := range keyhash.Common() {
		if p.fitsFrom(by, 0) {
			fitting |= 1 << i
		}
	}
	return fitting
}

// A KeyGroup tests the keys of the inputs with one topology.Input.KeyGroup. It is safe for concurrent use.
type KeyGroup struct {
	// Topics are the user topics whose keys are tested.
	Topics []string

	layout  *topology.Layout
	common  []keyhash.Partitioner
	fitting atomic.Uint32 // Partitioners
}

// NewKeyGroup returns a group whose keys have so far fitted some partitioners. With none, the producers are taken to
// have their own partitioner, and the group tests nothing.
func NewKeyGroup(layout *topology.Layout, topics []string, fitting Partitioners) *KeyGroup {
	g := &KeyGroup{Topics: topics, layout: layout, common: keyhash.Common()}
	g.fitting.Store(uint32(fitting))
	return g
}

// Fitting returns the partitioners that explain all keys so far.
func (g *KeyGroup) Fitting() Partitioners { return Partitioners(g.fitting.Load()) }

// Narrow keeps the partitioners that also explain some keys of a topic. If there are none, it fails and changes nothing.
func (g *KeyGroup) Narrow(topic string, fitting Partitioners) error {
	for {
		old := g.Fitting()
		switch {
		case old&fitting == old:
			return nil
		case old&fitting == 0:
			return g.mismatch(topic, fitting, old)
		case g.fitting.CompareAndSwap(uint32(old), uint32(old&fitting)):
			return nil
		}
	}
}

func (g *KeyGroup) mismatch(topic string, found, others Partitioners) error {
	name := func(set Partitioners) string { return g.common[bits.TrailingZeros32(uint32(set))].Name }
	finding := "no common partitioner explains its keys, as after partitions were added"
	if found != 0 {
		finding = fmt.Sprintf("it has keys that fit %s, while other keys of the same step fit %s",
			name(found), name(others))
	}
	var advice, entries []string
	for _, topic := range g.Topics {
		advice = append(advice, g.layout.RegroupAdvice(topic))
		entries = append(entries, fmt.Sprintf("%q", topic+":partitions"))
	}
	return fmt.Errorf("topic %q is not partitioned by key: %s, so a step would miss records of a key; %s; if the "+
		"producers keep each key in one partition by a rule of their own, or separate state in each partition is "+
		"right, add %s to Config.AcceptChanges",
		topic, finding, strings.Join(advice, "; also "), strings.Join(entries, " and "))
}

// placing returns those of some partitioners that put a key into a partition.
func (g *KeyGroup) placing(among Partitioners, key []byte, partition, count int32) (fitting Partitioners) {
	for i, by := range g.common {
		if among&(1<<i) != 0 && by.Partition(key, count) == partition {
			fitting |= 1 << i
		}
	}
	return fitting
}

// openKeyGroups adds the committed sets of the task, which another instance may have narrowed, to its groups.
func (t *Task) openKeyGroups() error {
	stored := decodeDescriptions(t.state.descriptions)
	for i := range t.inputs {
		in := &t.inputs[i]
		in.keyGroup = t.cfg.KeyGroups[in.topic.Name]
		if fitting, _ := StoredPartitioners(stored, in.topic.Name); in.keyGroup != nil && fitting != 0 {
			if err := in.keyGroup.Narrow(in.topic.Name, fitting); err != nil {
				return err
			}
		}
	}
	return nil
}

// skipPlaced returns the number of first records that need no further test. After a few keys only one partitioner is left,
// so this loop is what an ordinary record costs.
func (g *KeyGroup) skipPlaced(in *input, partition int32, batch []topology.Record) int {
	if g.Fitting() != Murmur2 {
		return 0
	}
	count := in.topic.Partitions
	for i := range batch {
		if keyhash.Murmur2(in.spec.HashedPart(batch[i].Key), count) != partition {
			return i
		}
	}
	return len(batch)
}

// checkKeys fails if a record of a batch is not in the partition that has the other records of its key.
func (t *Task) checkKeys(in *input, batch []topology.Record) error {
	g := in.keyGroup
	if g == nil || g.Fitting() == 0 {
		return nil
	}
	for i := g.skipPlaced(in, t.cfg.Partition, batch); i < len(batch); i++ {
		key := in.spec.HashedPart(batch[i].Key)
		among := g.Fitting()
		if len(key) == 0 || g.placing(among, key, t.cfg.Partition, in.topic.Partitions) == among {
			continue
		}
		fitting := g.placing(AllPartitioners(), key, t.cfg.Partition, in.topic.Partitions)
		if err := g.Narrow(in.topic.Name, fitting); err != nil {
			return fmt.Errorf("partition %d, offset %d: %w", t.cfg.Partition, batch[i].Offset, err)
		}
	}
	if in.described != g.Fitting() {
		t.describe()
	}
	return nil
}

// describePartitioners appends the set of each input with a KeyGroup to b, and deletes the earlier sets from stored.
func (t *Task) describePartitioners(b []byte, stored map[uint32][]byte) []byte {
	for i := range t.inputs {
		in := &t.inputs[i]
		id := PartitionersID(in.topic.Name)
		delete(stored, id)
		if in.keyGroup != nil {
			in.described = in.keyGroup.Fitting()
			b = appendDescription(b, id, appendInts(nil, int64(in.described)))
		}
	}
	return b
}

// PartitionersID returns the number that identifies the set of a topic in offset metadata.
func PartitionersID(topic string) uint32 { return crc32.ChecksumIEEE([]byte(topic + ":partitioners")) }

// StoredPartitioners returns the set that a task has committed for a topic.
func StoredPartitioners(descriptions map[uint32][]byte, topic string) (fitting Partitioners, found bool) {
	data, found := descriptions[PartitionersID(topic)]
	d := decoder{b: data}
	return Partitioners(d.int()), found
}
