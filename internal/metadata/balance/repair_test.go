package balance

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/kafka/model"
)

// fileSystems simulates the disks of brokers, some of which share a file system.
type fileSystems struct {
	of    []int   // the file system of each broker
	other []int64 // the bytes of other files on each file system
	sizes []int64 // by the index of the partition
}

const capacity = 10_000

func (f fileSystems) measure(parts []Placement) (disks []Disk) {
	used := slices.Clone(f.other)
	for id := range f.of {
		disks = append(disks, Disk{Broker: model.NodeID(id), Total: capacity, Sizes: map[string]map[int32]int64{}})
	}
	for i, p := range parts {
		for _, id := range p.Replicas {
			used[f.of[id]] += f.sizes[i]
			if disks[id].Sizes[p.Topic] == nil {
				disks[id].Sizes[p.Topic] = map[int32]int64{}
			}
			disks[id].Sizes[p.Topic][p.Partition] = f.sizes[i]
		}
	}
	for id := range disks {
		disks[id].Used = used[f.of[id]]
	}
	return disks
}

// Repairs end, even if a disk that was filling once is relieved for ever. They move only unpinned partitions,
// never cost a rack, never overfill a file system, and never move a replica within one for space.
func TestRepairsKeepTheirRules(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		brokers, parts := drawCluster(t)
		n := len(brokers)
		f := fileSystems{
			of:    rapid.SliceOfN(rapid.IntRange(0, n-1), n, n).Draw(t, "file systems"),
			other: rapid.SliceOfN(rapid.SampledFrom([]int64{0, 4000, 7000, 8500}), n, n).Draw(t, "other files"),
			sizes: rapid.SliceOfN(rapid.Int64Range(0, 3000), len(parts), len(parts)).Draw(t, "sizes"),
		}
		for i := range parts {
			parts[i].Pin = rapid.SampledFrom([]Pin{Unpinned, Unpinned, Unpinned, Inherited, Pinned}).Draw(t, "pin")
		}
		relieving := make([]bool, n)
		for range 4*len(parts) + 1 {
			disks := f.measure(parts)
			for i := range disks {
				relieving[i] = relieving[i] || disks[i].Filling()
				disks[i].Relieve = relieving[i]
			}
			repairs := PlanRepairs(brokers, parts, disks, 3)
			if len(repairs) == 0 {
				return
			}
			for _, r := range repairs {
				at := slices.IndexFunc(parts, func(p Placement) bool { return p.TopicPartition == r.TopicPartition })
				was := parts[at]
				if was.Fixed || was.Pin != Unpinned || !slices.Equal(was.Replicas, r.From) || hasDuplicates(r.To) {
					t.Fatalf("%+v moves %+v", r, was)
				}
				parts = carryOut(parts, []Move{r.Move})
				gained := racksOf(brokers, r.To) - racksOf(brokers, r.From)
				usage := f.measure(parts)[r.Broker].usageWith(0)
				valid := gained == 1 && usage <= criticalUsage
				if r.Reason == ForSpace {
					valid = gained >= 0 && usage <= targetUsage && f.of[without(r.From, r.To...)[0]] != f.of[r.Broker]
				}
				if !valid || !brokers[r.Broker].takes() {
					t.Fatalf("%+v gains %d racks, and fills its disk to %.2f", r, gained, usage)
				}
			}
		}
		t.Fatal("the repairs do not end")
	})
}

func TestWhenAReplicaLeavesAFillingDisk(t *testing.T) {
	for _, c := range []struct {
		name  string
		other []int64
		size  int64
		moves int
	}{
		{"another disk has space", []int64{8000, 2000}, 1000, 1},
		{"all disks are filling", []int64{9000, 8600}, 200, 0},
		{"the replica would fill the other disk", []int64{0, 0}, 9000, 0},
		{"other files have filled the disk", []int64{9000, 0}, 20, 0},
	} {
		parts := []Placement{{Replicas: []model.NodeID{0}}}
		disks := fileSystems{of: []int{0, 1}, other: c.other, sizes: []int64{c.size}}.measure(parts)
		disks[0].Relieve = true
		brokers := []Broker{{ID: 0, Open: true}, {ID: 1, Open: true}}
		if got := PlanRepairs(brokers, parts, disks, 5); len(got) != c.moves {
			t.Errorf("%s: the moves are %+v", c.name, got)
		}
	}
}
