package s3

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	s3client "ottla.dev/ottla/internal/sys/objstore/s3"
)

// This file keeps Wallclock directories from repeating records. Say a task uploads hour=13/t+0+0000000100.json, and
// crashes before it commits the offset. At 14:00 its successor would write the same records to hour=14, where no object
// is in the way. So a task first lists the objects that start at or after its partition's first record, and directs
// their records to their directories. There it adopts the objects as with any other partitioner.

const (
	// timestampSlack is how far a producer's clock may be ahead of the worker's.
	timestampSlack = 2 * time.Hour
	// Up to maxListings directories are listed one by one, and up to maxPeriods by the common start of their names.
	maxListings = 200
	maxPeriods  = 10_000
)

// redirect moves an entry to the directory of an existing object that has its record.
func (s *sink) redirect(ctx context.Context, p *partition, e *entry, r *connect.SinkRecord, now time.Time) error {
	if s.names.extractor != "Wallclock" || e.period == "" || !s.bucket.conditional {
		return nil
	}
	if p.earlier == nil {
		if err := s.listEarlier(ctx, p, r, now); err != nil {
			return err
		}
	}
	if len(p.earlier) == 0 && len(p.replayed) == 0 {
		return nil
	}
	// The period is the only part of a location that depends on the clock.
	timeless := location{r.Topic, s.names.withSchema("", r.ValueSchema)}
	for _, directory := range p.earlier[r.Origin.Offset] {
		l := location{r.Topic, directory}
		found, err := s.bucket.stat(ctx, s.names.name(l, r.Origin)+s.formats[0].extension)
		if err != nil {
			return err
		}
		// An object of an earlier topic with this name has the offset too, but another timestamp.
		if found.stamp.first == r.Origin && found.stamp.timestamp == r.Timestamp.UnixMilli() {
			p.replayed[timeless] = replay{l, found.stamp.last}
			delete(s.caughtUp, chain{r.Origin.TopicPartition, l})
		}
	}
	delete(p.earlier, r.Origin.Offset)
	if object, ok := p.replayed[timeless]; ok && r.Origin.Offset <= object.last {
		e.location = object.location
		e.period = ""
	} else {
		delete(p.replayed, timeless)
	}
	return nil
}

// A replay is an existing object whose records are being delivered again.
type replay struct {
	location location
	last     int64
}

// listEarlier fills p.earlier with the objects of r's partition that start at r or later.
func (s *sink) listEarlier(ctx context.Context, p *partition, r *connect.SinkRecord, now time.Time) error {
	n := s.names
	root := n.prefix + r.Topic + n.delim
	base := fmt.Sprintf("%s%s%s%d%[3]s", n.delim, r.Topic, n.fileDelim, r.Origin.Partition)
	earlier := map[int64][]string{}
	add := func(o listed) error {
		name, isValues := strings.CutSuffix(strings.TrimPrefix(o.name, root), s.formats[0].extension)
		if i := strings.LastIndex(name, base); isValues && i >= 0 {
			if first, err := strconv.ParseInt(name[i+len(base):], 10, 64); err == nil && first >= r.Origin.Offset {
				earlier[first] = append(earlier[first], name[:i])
			}
		}
		return nil
	}
	for _, prefix := range n.possibleStarts(base, r.Timestamp, now) {
		err := s.bucket.list(ctx, root+prefix, add)
		if s3client.Response(err).Code == "AccessDenied" { // a policy may allow s3:ListBucket for some prefixes only
			s.mayNotList = true
			break
		} else if err != nil {
			return err
		}
	}
	p.earlier = earlier
	p.replayed = map[location]replay{}
	return nil
}

// possibleStarts returns prefixes, below the topic's directory, of all objects to which a task can have written a record
// with the given timestamp. base is the part of an object's name between its directory and its offset.
func (p *partitioner) possibleStarts(base string, timestamp, now time.Time) []string {
	from := timestamp.Add(-timestampSlack)
	period := time.Duration(p.duration) * time.Millisecond
	if p.affix == "PREFIX" || from.After(now) || now.Sub(from)/period > maxPeriods {
		return []string{""}
	}
	if p.affix == "SUFFIX" {
		base = p.delim
	}
	starts := []string{p.timeDirectory(now) + base}
	// The step is half a period, because a change of the zone's offset can shorten one.
	for t := from; t.Before(now); t = t.Add(period / 2) {
		starts = append(starts, p.timeDirectory(t)+base)
	}
	slices.Sort(starts)
	if starts = slices.Compact(starts); len(starts) <= maxListings {
		return starts
	}
	common := starts[0]
	for !strings.HasPrefix(starts[len(starts)-1], common) {
		common = common[:len(common)-1]
	}
	return []string{strings.ToValidUTF8(common, "")}
}
