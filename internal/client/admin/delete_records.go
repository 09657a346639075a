package admin

import (
	"context"
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/text/timetext"
)

// PlanDeleteRecords returns the new log start offsets for a DeleteRecords request. before is the first
// record to keep: an offset, a time in RFC 3339 format, or "latest" to keep none. Errors call it label, such as
// "--before".
func PlanDeleteRecords(
	ctx context.Context, adm *kadm.Client, scope kadm.TopicsSet, before, label string,
) (kadm.Offsets, error) {
	at, number := strconv.ParseInt(before, 10, 64)
	t, timed := timetext.Time(before)
	var places kadm.ListedOffsets
	var err error
	switch {
	case before == "latest", number == nil && at >= 0:
		places, err = awaitOffsets(ctx, adm.ListEndOffsets, scope)
	case timed == nil:
		places, err = awaitOffsets(ctx, OffsetsAt(adm, t), scope)
	default:
		return nil, ArgumentError{
			fmt.Errorf("invalid %s %q: expected an offset, latest, or a time such as 2026-11-01T00:00:00Z",
				label, before),
		}
	}
	if err != nil {
		return nil, err
	}
	var cut kadm.Offsets
	last := int64(-1)
	for _, t := range scope.Sorted() {
		for _, p := range t.Partitions {
			offset, err := OffsetOf(places, t.Topic, p)
			if err != nil {
				return nil, err
			}
			last = max(last, offset)
			if number == nil {
				offset = min(at, offset)
			}
			cut.Add(kadm.Offset{Topic: t.Topic, Partition: p, At: offset})
		}
	}
	if number == nil && at > last { // probably a mistake, and it would delete every record
		return nil, ArgumentError{
			fmt.Errorf("%s %d is beyond the highest end offset, %d; "+
				"write a time as 2026-11-01T00:00:00Z, or use latest to delete all records", label, at, last),
		}
	}
	return cut, nil
}
