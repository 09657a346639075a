package copier_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/copier"
)

// withLargeLastBatch starts with equal logs that end at offset 2, and a source that sends digests.
func withLargeLastBatch(t *testing.T, test func(r *rig, large string)) {
	withRig(t, nil, func(r *rig) {
		source := r.src.Running()
		copier.ServeDigests(source.Operations(), source.Broker())
		large := strings.Repeat("x", 100_000)
		r.src.write(records(0, "a"), transaction(1, 1, large))
		r.dst.write(records(0, "a"), transaction(mirror.CopiedProducerID(1), 1, large))
		test(r, large)
	})
}

func TestEqualLastBatchIsNotFetchedFromOttla(t *testing.T) {
	withLargeLastBatch(t, func(r *rig, large string) {
		r.src.write(marker(1, 2, true))
		r.start()
		r.awaitCopy()
		r.wantEqual()
		if size := r.received.Load(); size >= int64(len(large)) {
			r.t.Errorf("%d bytes were fetched", size)
		}
	})
}

func TestOtherDigestStopsTheCopy(t *testing.T) {
	withLargeLastBatch(t, func(r *rig, large string) {
		r.src.rewind(1)
		r.src.write(transaction(1, 1, large[1:]+"y"), marker(1, 2, true))
		r.start()
		r.awaitStop(mirror.Truncated, 1)
	})
}

func TestBatchThatIsLostAfterItsDigestStopsTheCopy(t *testing.T) {
	withLargeLastBatch(t, func(r *rig, _ string) {
		// The batch is lost before any fetch, so only the digest's epoch can show that.
		digested := make(chan struct{})
		rewritten := make(chan struct{})
		stall := responseStall{key: kmsg.DescribeCluster, next: make(chan func(), 1)}
		stall.next <- func() {
			close(digested)
			<-rewritten
		}
		r.options = append(r.options, kgo.WithHooks(stall))
		r.start()
		<-digested
		r.src.rewind(1)
		r.src.write(records(1, "other"), records(2, "more"))
		close(rewritten)
		r.awaitStop(mirror.Truncated, 1)
	})
}
