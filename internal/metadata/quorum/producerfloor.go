package quorum

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A history of the metadata that is given up has allocated producer IDs, which remain in partition logs and in running
// clients. If the remaining history gave such an ID to a new producer, a broker could drop its first batch as a
// duplicate. A node that gives up metadata therefore stores a floor for the next producer ID. Its History carries the
// floor to the leader, which raises the cluster's counter.

const (
	// producerFloorName is the file in __cluster_metadata-0 that holds the floor, in decimal.
	producerFloorName = "ottla-next-producer-id"
	// producerLeap is how far the floor lies above the node's own counter. It covers the blocks that the node has not
	// heard of, and is large enough that running brokers discard their blocks (leapedIDs in package broker).
	producerLeap = 1 << 33
)

// writeProducerFloor stores the floor for a history whose next producer ID is next. It never lowers the floor.
func writeProducerFloor(fsys vfs.FS, dir string, next int64) error {
	old, err := readProducerFloor(fsys, dir)
	if err != nil {
		return err
	}
	return vfs.WriteFileSync(fsys, join(dir, producerFloorName), fmt.Appendln(nil, max(old, next+producerLeap)), 0o644)
}

// readProducerFloor returns the stored floor, or 0 if there is none.
func readProducerFloor(fsys vfs.FS, dir string) (int64, error) {
	name := join(dir, producerFloorName)
	text, err := vfs.ReadFile(fsys, name, 1<<10)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	floor, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%w: delete %s: %w", ErrCorrupt, name, err)
	}
	return floor, nil
}

// raiseProducerFloor records a node's floor. Any goroutine may call it.
func (q *Quorum) raiseProducerFloor(floor int64) {
	for old := q.producerFloor.Load(); floor > old; old = q.producerFloor.Load() {
		if q.producerFloor.CompareAndSwap(old, floor) {
			q.inbox.ready.Raise()
		}
	}
}

// skipProducerIDs makes an active leader raise the next producer ID to the highest floor that it knows.
func (q *Quorum) skipProducerIDs() error {
	floor := q.producerFloor.Load()
	if floor <= q.core.leading.img.NextProducerID() {
		return nil
	}
	skip := &record.ProducerIdsRecord{BrokerID: -1, BrokerEpoch: -1, NextProducerID: floor}
	return q.proposeResults([]controller.Result{{Records: []record.Metadata{skip}}}, nil)
}
