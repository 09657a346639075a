package balance

import (
	"math"

	"ottla.dev/ottla/internal/kafka/model"
)

// Two brokers can have equally many replicas while one disk is 90% full and the other 40%. Kafka's metadata has no
// sizes, so each broker periodically sends the active controller a Report of its disks. This file defines that
// exchange, and the thresholds by which PlanRepairs (repair.go) moves replicas off a full disk.

// MaxReported is how many replicas of a disk a Report lists. It bounds the controller's work.
const MaxReported = 1000

// These limits are fractions of a disk's capacity.
const (
	// fillingUsage is the usage from which replicas move off a disk.
	fillingUsage = 0.85
	// targetUsage is the usage up to which replicas move onto a disk. It is below fillingUsage, so that
	// a move does not cause the next one.
	targetUsage = 0.80
	// criticalUsage is the highest usage that a move may cause, even if it gives a partition a missing rack.
	criticalUsage = 0.95
	// minGain is how much emptier a replica's new disk must be afterwards than its old disk was. The
	// reverse move would need the opposite, so replicas do not move back and forth.
	minGain = 0.05
	// minMovable is how much the replicas that can leave a disk must add up to. If other files have filled
	// the disk, moving its small replicas would only concentrate the load on the other brokers.
	minMovable = 0.01
	// sameUsage is how far two measurements of one file system are assumed to differ.
	sameUsage = 0.02
)

// A Report is a broker's periodic description of its disks, for the active controller.
type Report struct {
	Offset model.Offset `json:"offset"` // of the metadata that the broker had applied before it measured
	// Copying is set while a replica moves between the broker's log directories.
	Copying bool `json:"copying,omitempty"`
	// Sized is set if the disks have their Sizes.
	Sized bool   `json:"sized,omitempty"`
	Disks []Disk `json:"disks"`
	// Sample is set in one report of each minute.
	Sample *Sample `json:"sample,omitempty"`
}

// Orders is the controller's response to a Report.
type Orders struct {
	// Soon asks for the next report early, because further moves wait for it.
	Soon bool `json:"soon,omitempty"`
	// Sizes asks for the replicas' sizes in the next report. They are sent only on request, because collecting them
	// costs the broker time for each replica.
	Sizes bool      `json:"sizes,omitempty"`
	Moves []DirMove `json:"moves,omitempty"`
	// Finding is an overload that the broker should report to health.
	Finding *Finding `json:"finding,omitempty"`
	// Relief is set once when the controller has planned to move load off the broker by itself.
	Relief *Relief `json:"relief,omitempty"`
}

// A DirMove moves a replica to another log directory of its broker.
type DirMove struct {
	Topic     string     `json:"topic"`
	Partition int32      `json:"partition"`
	Dir       model.UUID `json:"dir"`
}

// A Disk is a log directory and the file system that it is on.
type Disk struct {
	Broker model.NodeID `json:"-"`
	Dir    model.UUID   `json:"dir"`
	Total  int64        `json:"total"` // bytes; 0 if unknown
	Used   int64        `json:"used"`
	// Freeing is the part of Used that belongs to removed replicas, until file.delete.delay.ms has passed.
	Freeing int64 `json:"freeing,omitempty"`
	// Closed is set if the directory takes no new replicas.
	Closed bool `json:"closed,omitempty"`
	// Sizes has the bytes of the largest replicas that the balancer may move, by topic and partition.
	Sizes map[string]map[int32]int64 `json:"sizes,omitempty"`

	// Relieve is set by the controller if replicas should move off the disk.
	Relieve bool `json:"-"`
}

// Filling reports whether the disk is so full that replicas should move off it.
func (d *Disk) Filling() bool { return d.usageWithout(0) >= fillingUsage }

// usageWithout returns the usage that remains once a replica of the given size and all removed replicas are deleted.
func (d *Disk) usageWithout(bytes int64) float64 { return d.fraction(d.Used - d.Freeing - bytes) }

// usageWith returns the usage with another replica, which may arrive before any space is freed.
func (d *Disk) usageWith(bytes int64) float64 { return d.fraction(d.Used + bytes) }

func (d *Disk) fraction(bytes int64) float64 {
	if d.Total <= 0 {
		return 0
	}
	return float64(bytes) / float64(d.Total)
}

// spaceLimit returns the highest usage that a move for racks or load may cause on its target. Even if all disks are
// above targetUsage, such moves should go on. So the target may become about as full as the disk that the replica leaves.
func spaceLimit(sourceUsage float64) float64 {
	return max(targetUsage, min(sourceUsage+sameUsage, criticalUsage))
}

// resembles reports whether two log directories may be on one file system. Containers and network file
// systems hide that, so it is judged by their size and usage.
func (d *Disk) resembles(other *Disk) bool {
	return d.Total == other.Total && math.Abs(d.usageWith(0)-other.usageWith(0)) <= sameUsage
}
