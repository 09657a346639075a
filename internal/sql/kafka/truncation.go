package kafka

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var errTruncated = errors.New("log truncation")

// lastRecord is the last record that was read from a partition.
type lastRecord struct {
	end       int64 // the offset after it; 0 if there is none
	epoch     int32 // of the leader that wrote it
	confirmed int32 // the latest epoch whose leader is known to have it
}

// checkTruncation asks a new leader whether it has the records that were read (KIP-320), and sets
// the error of each partition for which it does not confirm that.
func checkTruncation(ctx context.Context, leader kmsg.Requestor, topic string, partitions []*partition) error {
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	byID := map[int32]*partition{}
	req.ReplicaID = -1
	req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: topic}}
	for _, p := range partitions {
		if p.last.end > 0 && p.last.epoch >= 0 && p.epoch > p.last.confirmed {
			rp := kmsg.OffsetForLeaderEpochRequestTopicPartition{
				Partition:          p.id,
				CurrentLeaderEpoch: p.epoch,
				LeaderEpoch:        p.last.epoch,
			}
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, rp)
			byID[p.id] = p
		}
	}
	if len(byID) == 0 {
		return nil
	}
	resp, err := req.RequestWith(ctx, leader)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, got := range t.Partitions {
			switch p := byID[got.Partition]; {
			case p == nil:
			case got.ErrorCode != 0:
				p.err = kerr.ErrorForCode(got.ErrorCode)
			case got.EndOffset >= 0 && got.EndOffset < p.last.end:
				p.err = fmt.Errorf(
					"%w: the new leader does not have offsets %d to %d, which the query has read; run the query again",
					errTruncated,
					got.EndOffset,
					p.last.end-1,
				)
			default:
				p.last.confirmed = p.epoch
			}
		}
	}
	return nil
}
