package tier

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// history turns pairs of an epoch and its start offset into a list.
func history(pairs ...int) (epochs []chain.EpochStart) {
	for i := 0; i < len(pairs); i += 2 {
		epochs = append(epochs, chain.EpochStart{Epoch: model.Epoch(pairs[i]), Start: model.Offset(pairs[i+1])})
	}
	return epochs
}

func TestAChainIsCutOnlyWhereTheLogDiverges(t *testing.T) {
	entry := chain.Entry{Key: "a", Start: 20, End: 100, Epochs: history(3, 20, 5, 50)}
	c := chain.Chain{LeaderEpoch: 6, Start: 20, End: 100, Entries: []chain.Entry{entry}}
	for name, x := range map[string]struct {
		log  localLog
		want model.Offset
	}{
		"the same history":               {localLog{0, 150, history(3, 0, 5, 50, 7, 120)}, 100},
		"only the end of the chain":      {localLog{90, 150, history(5, 90)}, 100},
		"nothing of the chain":           {localLog{100, 150, history(7, 100)}, 100},
		"empty at the end of the chain":  {localLog{100, 100, nil}, 100},
		"holes, so no earlier epochs":    {localLog{0, 150, nil}, 100},
		"holes, and written to since":    {localLog{0, 150, history(7, 120)}, 100},
		"shorter":                        {localLog{0, 70, history(3, 0, 5, 50)}, 70},
		"shorter, and written to since":  {localLog{0, 150, history(3, 0, 5, 50, 7, 70)}, 70},
		"an epoch that the chain lacks":  {localLog{0, 150, history(3, 0, 4, 40)}, 40},
		"an epoch that lasted longer":    {localLog{0, 150, history(3, 0)}, 50},
		"new records below the start":    {localLog{0, 150, history(3, 0, 7, 10)}, 10},
		"no common epoch":                {localLog{0, 150, history(4, 0)}, 20},
		"diverged below the local start": {localLog{70, 150, history(3, 70)}, 70},
	} {
		if got := commonEnd(c, x.log); got != x.want {
			t.Errorf("%s: cut at %d, want %d", name, got, x.want)
		}
	}
}

func TestRetentionCountsEachByteOnce(t *testing.T) {
	c := chain.Chain{End: 30, Entries: []chain.Entry{
		{Start: 0, End: 10, Bytes: 100, MaxTime: 1000},
		{Start: 10, End: 20, Bytes: 100, MaxTime: -1, Uploaded: 5000},
		{Start: 20, End: 30, Bytes: 100, MaxTime: 2000},
	}}
	local := []storage.SegmentInfo{{Base: 0, End: 25, Size: 250}, {Base: 25, End: 35, Size: 100}, {Base: 35, Size: 50}}
	for _, x := range []struct {
		ms, bytes int64
		want      model.Offset
	}{{-1, -1, 0}, {-1, 251, 0}, {-1, 250, 10}, {-1, 0, 30}, {9000, -1, 0}, {6000, -1, 10}, {4000, -1, 30}} {
		settings := new(broker.Settings)
		settings.RetentionMs = x.ms
		settings.RetentionBytes = x.bytes
		if got := remoteExpired(c, local, settings, 10_000); got != x.want {
			t.Errorf("%+v: the log starts at %d", x, got)
		}
	}
}

func TestEitherCopyLagAllowsAnUpload(t *testing.T) {
	for _, x := range []struct {
		lagMs, lagBytes, localMs, localBytes int64
		want                                 bool
	}{
		{0, -1, -1, 9999, true},
		{5000, 0, -1, -1, true},
		{5000, -1, -1, -1, false},
		{1000, -1, -1, -1, true},
		{5000, 100, -1, -1, true},
		{5000, 101, -1, -1, false},
		{-1, -1, 5000, 101, false},
		{-1, -1, 1000, 101, true},
		{-1, -1, 5000, 100, true},
		{-1, -1, -1, -1, true},
	} {
		settings := new(broker.Settings)
		settings.RemoteCopyLagMs = x.lagMs
		settings.RemoteCopyLagBytes = x.lagBytes
		settings.LocalRetentionMs = x.localMs
		settings.LocalRetentionBytes = x.localBytes
		if got := copyLagReached(settings, time.Second, 100); got != x.want {
			t.Errorf("%+v: got %v", x, got)
		}
	}
}

// shapedChain applies the decisions of reshape to a chain, with the index objects in a map.
type shapedChain struct {
	chain.Chain
	indexes map[string][]chain.Entry
}

func (s *shapedChain) apply(t *testing.T, next chain.Chain, err error) {
	for ; err == nil; next.Dropped = nil {
		if run := nextSpill(next.Entries); run != nil {
			key := fmt.Sprint("index", len(s.indexes))
			s.indexes[key] = run
			next, err = next.Replace(chain.Summarize(key, run))
		} else if len(next.Entries) > 0 && next.Entries[0].Level > 0 {
			next, err = next.Unspill(next.Entries[0], s.indexes[next.Entries[0].Key], 0)
		} else {
			s.Chain = next
			s.Dropped = nil
			return
		}
	}
	t.Fatal(err)
}

func TestAChainStaysSmallAndIsNotRewritten(t *testing.T) {
	const segments = 6000
	for _, retained := range []model.Offset{20, 33, 40, 600, segments} {
		random := rand.New(rand.NewPCG(1, uint64(retained)))
		s := shapedChain{indexes: map[string][]chain.Entry{}}
		for end := range model.Offset(segments) {
			next, err := s.Append(chain.Entry{Key: fmt.Sprint(end), Start: end, End: end + 1})
			s.apply(t, next, err)
			if random.IntN(3) == 0 {
				s.apply(t, s.Advance(end-retained, 0), nil)
			}
			if n := len(s.Entries); n > 6*fanOut || s.Entries[n-1].Level > 0 || s.Segments() != int64(s.End-s.Start) {
				t.Fatalf("retaining %d: %d entries for the offsets %d to %d", retained, n, s.Start, s.End)
			}
		}
		if len(s.indexes) > 2*segments/fanOut {
			t.Errorf("retaining %d: %d index objects for %d segments", retained, len(s.indexes), segments)
		}
	}
}
