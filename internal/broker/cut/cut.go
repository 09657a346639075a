// Package cut takes the offsets of many partitions at one instant, for backups and for standbys.
//
// One broker coordinates. It has each of the [Brokers] start a [Freeze] of the partitions that it leads, which stops
// their acknowledgements and high watermarks. Once all have done so, it has them thaw. At some instant in between, all
// were frozen. Nothing that a client knew then is above the offsets, and nothing below them depends on anything above.
//
// That holds only if no other leader has accepted writes meanwhile, which [Check] shows. A freeze ends by itself after
// [Lease], in case the coordinator fails. Cuts may overlap. After an error, another attempt may succeed.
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

// Brokers returns those that take part in a cut: the unfenced ones, in ascending order.
func Brokers(img *image.Image) (ids []model.NodeID) {
	for b := range img.Brokers() {
		if !b.Fenced {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// Report is what a broker knows after its thaw.
type Report struct {
	Broker         model.NodeID
	MetadataOffset model.Offset
	// Led has the leader epochs of the partitions that the broker has led throughout its freeze.
	Led map[model.TopicIDPartition]model.Epoch
}

// Check returns the metadata of a cut, or an error unless the brokers have frozen all partitions of the needed topics,
// each as its leader. The metadata is at least as new as any broker's at its thaw, so it shows every leader that could
// have accepted writes during the freeze.
func Check(
	ctx context.Context, b *broker.Broker, reports []Report, needed func(img *image.Image, topic string) bool,
) (*image.Image, error) {
	for _, r := range reports {
		for b.Image().Offset() < r.MetadataOffset {
			if retry.Sleep(ctx, metadataPoll) != nil {
				return nil, fmt.Errorf("the metadata of broker %d is behind", b.NodeID())
			}
		}
	}
	img := b.Image()
	return img, checkLeaders(img, reports, needed)
}

func checkLeaders(img *image.Image, reports []Report, needed func(*image.Image, string) bool) error {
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
