package standbyctl

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// log is a partition in memory.
type log []*kgo.Record

func (l *log) skip() { *l = (*l)[1:] }

func (l *log) peek(context.Context) (r *kgo.Record, _ error) {
	if len(*l) > 0 {
		r = (*l)[0]
	}
	return r, nil
}

// parseLog takes a word for each offset: its value, or "-" if it has no record. "|" begins a leader epoch. "7:a" is a
// record in a transaction of producer 7, and "7!" is that producer's marker.
func parseLog(text string) *log {
	var l log
	var offset int64
	var epoch int32
	for word := range strings.FieldsSeq(text) {
		if word == "|" {
			epoch++
			continue
		}
		r := &kgo.Record{Offset: offset, LeaderEpoch: epoch, Value: []byte(word), ProducerID: -1}
		offset++
		if at := strings.IndexAny(word, ":!"); at >= 0 {
			r.ProducerID, _ = strconv.ParseInt(word[:at], 10, 64)
			r.Attrs = kgo.NewRecordAttrs(kgo.RecordAttrsOpts{Transactional: true, Control: word[at] == '!'})
		}
		if word != "-" {
			l = append(l, r)
		}
	}
	return &l
}

func TestTheComparisonFindsWhereTheSourceHasLostRecords(t *testing.T) {
	equal := comparison{anchored: true}
	differsAt := func(offset int64) comparison { return comparison{anchored: true, differs: true, offset: offset} }
	for name, c := range map[string]struct {
		there, here string
		want        comparison
	}{
		"equal":                           {"a b | c", "a b c", equal},
		"replaced":                        {"a | x y", "a b c", differsAt(1)},
		"equal again after a difference":  {"a | x c", "a b c", differsAt(1)},
		"different from the start":        {"x y", "a b", comparison{differs: true}},
		"compacted on either side":        {"a - c | d e", "- b c - e", equal},
		"the tail is compacted here":      {"a b c", "a - -", equal},
		"replaced, and compacted here":    {"a b | x y", "a - - d", differsAt(2)},
		"a new epoch that is lacking":     {"a b | x", "a - -", differsAt(2)},
		"the tail is lacking there":       {"a - -", "a b c", differsAt(1)},
		"nothing is left here to compare": {"a b", "- -", comparison{differs: true}},
	} {
		if got, _ := compareRange(t.Context(), parseLog(c.there), parseLog(c.here), lastCopied{}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestARecordOfTheLastCopiedEpochNeedsNoEqualOne(t *testing.T) {
	at := func(offset model.Offset, epoch model.Epoch) lastCopied {
		return lastCopied{SourcePosition: standbyop.SourcePosition{Offset: offset, LeaderEpoch: epoch}}
	}
	older := at(3, 2)
	older.checkpoint = older.checkpoint.Add(-time.Second)
	for name, c := range map[string]struct {
		copied    lastCopied
		differsAt int64 // 0 if the logs agree
	}{
		"the last epoch":                {copied: at(3, 2)},
		"an earlier epoch":              {copied: at(2, 1), differsAt: 2},
		"an epoch that the source lost": {copied: at(4, 3), differsAt: 1},
		"the epoch ended before":        {copied: at(2, 2), differsAt: 1},
		"written after the checkpoint":  {copied: older, differsAt: 1},
	} {
		got, _ := compareRange(t.Context(), parseLog("a | b | c d"), parseLog("a - - -"), c.copied)
		if want := (comparison{anchored: true, differs: c.differsAt > 0, offset: c.differsAt}); got != want {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
}

func TestTheFileHasTheCommittedRecordsThatOnlyTheSourceHas(t *testing.T) {
	for name, c := range map[string]struct {
		there, here string // what a read_committed consumer sees
		agreed      int64
		want        []string
	}{
		"after the handover":           {"a b c 1:d 1!", "a b", 2, []string{"c", "1:d"}},
		"aborted by the failover":      {"1:a 2:b c 1:d 1! 2!", "- - c", 3, []string{"1:a", "2:b", "1:d"}},
		"committed by the failover":    {"1:a 2:b 1! 2!", "1:a -", 2, []string{"2:b"}},
		"ended before, then compacted": {"1:a 1! b 1:c 1!", "- 1! - -", 4, []string{"1:c"}},
		"nothing":                      {"a b", "a b", 2, nil},
	} {
		var got []string
		err := saveRange(t.Context(), parseLog(c.there), parseLog(c.here), c.agreed, func(r *kgo.Record) error {
			got = append(got, string(r.Value))
			return nil
		})
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}

// One leader has lacked the offsets from 80 on, and its successor, which never followed it, those from 95 on.
func TestAStoredLossCountsAlthoughALaterLeaderHasSomeOfItsRecords(t *testing.T) {
	l := &sourceLog{handover: mirror.Handover{End: 100, Lost: 20}}
	agreed, err := new(Pair).withoutLost(t.Context(), l, 100, &reader{passed: 100}, &reader{passed: 95})
	if err != nil || agreed != 80 {
		t.Errorf("got %d, %v; want 80", agreed, err)
	}
}
