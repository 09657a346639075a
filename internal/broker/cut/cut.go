// Package cut reads the offsets of many partitions as of one instant. Such a set of offsets is called a cut. Backups
// use cuts, and so do standbys, the clusters that keep a copy of this cluster.
//
// Reading the offsets one after another is not enough. Say we read the end of the topic orders. An application then
// writes an order and, once that is acknowledged, its payment. If we read the end of payments now, the backup has a
// payment without its order.
//
// So one broker, the coordinator, has each of the [Brokers] start a [Freeze] of the partitions that it leads, which
// stops their acknowledgements and high watermarks. Once all brokers have done so, the coordinator has them thaw. At
// some instant in between, all partitions were frozen. Every record that had been committed by then is
// inside the cut, and no record inside the cut depends on a record outside it.
//
// That holds only if no other leader has accepted writes meanwhile, which [Check] verifies. A freeze ends by itself
// after [Lease], in case the coordinator fails. Cuts may overlap. After an error, another attempt may succeed.
package cut

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/retry"
)

// metadataPoll is how often Check tests whether the metadata has caught up.
const metadataPoll = 5 * time.Millisecond

// Brokers returns the IDs of the brokers that take part in a cut, in ascending order. These are all unfenced brokers.
func Brokers(img *image.Image) (ids []model.NodeID) {
	for b := range img.Brokers() {
		if !b.Fenced {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// Report describes one broker's freeze. Its MetadataOffset is the offset of that broker's metadata after the thaw.
type Report struct {
	Broker         model.NodeID
	MetadataOffset model.Offset
	// Led has the leader epochs of the partitions that the broker has led throughout its freeze.
	Led map[model.TopicIDPartition]model.Epoch
}

// Check validates a cut, and returns the metadata image against which it did so. It returns an error unless every
// partition of the needed topics was frozen by its current leader, in its current leader epoch.
func Check(
	ctx context.Context, b *broker.Broker, reports []Report, needed func(img *image.Image, topic string) bool,
) (*image.Image, error) {
	// Wait until this broker's metadata is at least as new as any broker's at its thaw. It then shows every leader that
	// could have accepted writes during the freeze.
	for _, r := range reports {
		if !retry.Every(metadataPoll).Until(ctx, func() bool { return b.Image().Offset() >= r.MetadataOffset }) {
			return nil, fmt.Errorf("the metadata of broker %d is behind", b.NodeID())
		}
	}
	img := b.Image()
	return img, checkLeaders(img, reports, needed)
}

func checkLeaders(img *image.Image, reports []Report, needed func(*image.Image, string) bool) error {
	// Each broker must still lead the partitions that it has frozen. Comparing the epochs also detects a leadership
	// that has moved away and back.
	frozen := make(map[model.TopicIDPartition]bool)
	for _, r := range reports {
		for id, epoch := range r.Led {
			t, ok := img.TopicByID(id.ID)
			if !ok {
				return errors.New("a topic was deleted during the cut")
			}
			p, ok := t.Partition(id.Partition)
			if !ok || p.Leader != r.Broker || p.LeaderEpoch != epoch {
				return fmt.Errorf("the leader of %s-%d changed during the cut", t.Name, id.Partition)
			}
			frozen[id] = true
		}
	}

	// No needed partition may be missing from the reports.
	for t := range img.Topics() {
		if !needed(img, t.Name) {
			continue
		}
		for index := range t.Partitions() {
			if !frozen[model.TopicIDPartition{ID: t.ID, Partition: index}] {
				return fmt.Errorf("partition %s-%d had no working leader during the cut", t.Name, index)
			}
		}
	}
	return nil
}
