package checkpoint

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/client/errclass"
)

// Azure Event Hubs lists a consumer group only while it has members, but keeps its offsets. So a reading also requests
// the offsets of the groups that it knows from earlier. A group counts as deleted only when it has none left.

// denialAge is how long a group's offsets are not requested again after a denial. The source logs each denial.
const denialAge = time.Minute

// SeenGroups has the consumer groups that the readers of one standby have listed, which may not be in a checkpoint yet.
// The zero value is empty, and it is safe for concurrent use.
type SeenGroups struct{ names sync.Map }

// Recall makes the reader also read the groups that it or another reader has seen, and the groups of the stored
// checkpoint, which last returns or nil. The call must precede the first reading.
func (r *Reader) Recall(seen *SeenGroups, last func() *Checkpoint) {
	r.seen = seen
	r.last = last
}

// DeniedGroups returns the groups whose offsets the source no longer lets the login read, sorted. They have the offsets
// of the previous checkpoint. The checkpoint may be nil.
func (c *Checkpoint) DeniedGroups() []string {
	if c == nil {
		return nil
	}
	return c.denied
}

// unlistedGroups notes the listed consumer groups, and returns the known groups that the listing lacks.
func (r *readRun) unlistedGroups(listed []string) []string {
	for _, name := range listed {
		r.seen.names.Store(name, true)
	}
	known := map[string]bool{}
	for name := range r.seen.names.Range {
		known[name.(string)] = true
	}
	for name, g := range r.storedGroups() {
		if !g.Share {
			known[name] = true
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(known)), func(name string) bool {
		_, isListed := r.active[name]
		return isListed || !r.selected(name)
	})
}

func (r *readRun) storedGroups() map[string]Group {
	if last := r.last(); last != nil {
		return last.Groups
	}
	return nil
}

// readUnlisted adds the offsets of groups that the source has not listed.
func (r *readRun) readUnlisted(ctx context.Context, groups []string, c *Checkpoint) error {
	maps.DeleteFunc(r.deniedAt, func(_ string, at time.Time) bool { return time.Since(at) > denialAge })
	isDenied := func(name string) bool { return !r.deniedAt[name].IsZero() }
	if err := r.readPermitted(ctx, slices.DeleteFunc(slices.Clone(groups), isDenied), c.Groups); err != nil {
		return err
	}
	for _, name := range groups {
		if isDenied(name) {
			r.keepStoredOffsets(name, c)
		}
		// A switch-over may read only some topics, and so cannot tell that a group has no offsets.
		if _, hasOffsets := c.Groups[name]; !hasOffsets && r.cuts {
			r.seen.names.Delete(name)
		}
	}
	return nil
}

// readPermitted is readStable for groups that may be unlisted because the login has lost its right to describe them.
// One denial fails the whole request, so it halves the list until it has found the denied groups.
func (r *readRun) readPermitted(ctx context.Context, groups []string, into groupOffsets) error {
	err := r.readStable(ctx, groups, into)
	if !errclass.Denied(err) {
		return err
	}
	if len(groups) == 1 {
		r.deniedAt[groups[0]] = time.Now()
		return nil
	}
	half := len(groups) / 2
	if err := r.readPermitted(ctx, groups[:half], into); err != nil {
		return err
	}
	return r.readPermitted(ctx, groups[half:], into)
}

// keepStoredOffsets gives a denied group its offsets from the stored checkpoint. With them it repeats some records,
// whereas without offsets it could skip to the end.
func (r *readRun) keepStoredOffsets(group string, c *Checkpoint) {
	for id, offset := range r.storedGroups()[group].Offsets {
		if _, isRead := c.epochs[id]; isRead {
			groupOffsets(c.Groups).set(group, false, id, offset)
		}
	}
	if _, hasOffsets := c.Groups[group]; hasOffsets {
		c.denied = append(c.denied, group)
	}
}
