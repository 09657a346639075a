package broker

import (
	"context"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/test/wait"
)

// isrProposals is a Controller that passes on the ISR of each AlterPartition request, and changes no metadata.
type isrProposals chan []int32

func (c isrProposals) Do(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	var isr []int32
	for _, member := range req.(*kmsg.AlterPartitionRequest).Topics[0].Partitions[0].NewEpochISR {
		isr = append(isr, member.BrokerID)
	}
	select {
	case c <- isr:
		return req.ResponseKind(), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Until the controller has committed the smaller ISR, it could still elect the lagging follower.
func TestALaggingFollowerIsAwaitedUntilTheMetadataRemovesIt(t *testing.T) {
	withReplica(t, []int32{1, 2}, func(t *testing.T, r *replicaRig) {
		proposals := make(isrProposals)
		r.b.cfg.Controller = proposals
		go r.b.WatchFollowers(t.Context())
		w := r.produce(AcksAll, plainBatch())
		proposals.want(t, 1)
		r.wantResult(w, errUnfinished)
		r.setISR(1)
		r.wantResult(w, nil)
	})
}

// The controller may have committed the larger ISR before the leader learns of it.
func TestACaughtUpFollowerIsAwaitedOnceItIsProposed(t *testing.T) {
	withReplica(t, []int32{1, 2}, func(t *testing.T, r *replicaRig) {
		proposals := make(isrProposals)
		r.b.cfg.Controller = proposals
		r.apply(&record.RegisterBrokerRecord{BrokerID: 2})
		r.setISR(1)
		r.wantResult(r.produce(AcksAll, plainBatch()), nil)

		r.fetch(followerRead(2, 1))
		proposals.want(t, 1, 2)
		w := r.produce(AcksAll, plainBatch())
		r.wantResult(w, errUnfinished)
		r.fetch(followerRead(2, 2))
		r.wantResult(w, nil)
	})
}

// want waits for the next proposal, and checks its ISR.
func (c isrProposals) want(t *testing.T, isr ...int32) {
	t.Helper()
	var got []int32
	wait.Until(t, "an AlterPartition request", func() bool {
		select {
		case got = <-c:
			return true
		default:
			return false
		}
	})
	if !slices.Equal(got, isr) {
		t.Errorf("the leader proposes the ISR %v, want %v", got, isr)
	}
}
