package copier_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// allocated counts the bytes that franz-go reads, for which it allocates buffers.
type allocated struct{ atomic.Int64 }

func (a *allocated) OnBrokerRead(_ kgo.BrokerMetadata, _ int16, size int, _, _ time.Duration, _ error) {
	a.Add(int64(size))
}

func TestBacklogIsReadIntoTheLanesBuffer(t *testing.T) {
	test := func(r *rig) {
		var read allocated
		r.options = append(r.options, kgo.WithHooks(&read))
		const size = 300_000
		for i := range model.Offset(12) { // for several responses
			r.src.write(records(i, fmt.Sprint(i, strings.Repeat("x", size/2))))
		}
		r.start()
		r.awaitCopy()
		r.wantEqual()
		if read.Load() > size {
			r.t.Errorf("franz-go has read %d bytes", read.Load())
		}
	}
	t.Run("current", func(t *testing.T) { withRig(t, nil, test) })
	t.Run("without tagged fields", func(t *testing.T) { withOldSource(t, true, test) })
}

func TestFetchesOfALaneShareOneBuffer(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.src.write(records(0, "a"))
		r.create()
		def, _ := mirror.Find(r.dst.Running().Image(), standby)
		role := r.src.leader().Role()
		fetchOnce := r.copiers[1].BacklogFetcher(r.t, def, int32(role.Leader))
		addressOfBatch := func() *byte {
			cursor := fetch.NewCursor(topic, topicID, 0, fetch.At(0))
			got := fetchOnce(r.dst.Context(), fetch.Request{Cursor: cursor, LeaderEpoch: int32(role.Epoch)})
			if got.Err != nil || len(got.Batches) != 1 {
				r.t.Fatalf("the result is %+v", got)
			}
			return &got.Batches[0].Data[0]
		}
		earlier := addressOfBatch()
		if addressOfBatch() != earlier {
			r.t.Error("the second response is in another buffer")
		}
	})
}
