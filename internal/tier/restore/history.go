package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/tier/point"
)

// This file chooses the point to restore. The newest point in the store can be the wrong choice: after a disaster, the
// nodes may have come up on empty disks and backed up an empty cluster, or a trial restore may have written backups of
// its own.
//
// So points are grouped by history, one incarnation of a cluster from its format or restore on. Choose decides by
// itself only if one history clearly is the current one, because each other history was replaced through a restore, or
// retired (given up) by the user. Otherwise it lists the histories, and the user must name one.

// ErrAmbiguous means that a Selector could mean more than one history.
var ErrAmbiguous = errors.New("the store has backups of several histories")

// Selector chooses a restore point. The zero value chooses the newest point, if the history is unambiguous.
type Selector struct {
	Cluster model.ClusterID // "" for any
	History history.ID      // "" for any
	At      time.Time       // the newest point that is not later; zero for no limit
}

// Covers reports whether a point is of the selected cluster and history.
func (sel Selector) Covers(p *point.Point) bool {
	return (sel.Cluster == "" || p.Cluster == sel.Cluster) && (sel.History == "" || p.History.ID == sel.History)
}

// newestPoints has the newest point of each history.
type newestPoints map[history.ID]*point.Point

// newestOf returns the newest point of each history. It compares sequence numbers, since a clock may be wrong.
func newestOf(points []*point.Point) newestPoints {
	last := newestPoints{}
	for _, p := range points {
		if other := last[p.History.ID]; other == nil || p.ID.Sequence() >= other.ID.Sequence() {
			last[p.History.ID] = p
		}
	}
	return last
}

// clustersOf returns the distinct cluster IDs of points.
func clustersOf(points []*point.Point) (clusters []model.ClusterID) {
	for _, p := range points {
		clusters = append(clusters, p.Cluster)
	}
	slices.Sort(clusters)
	return slices.Compact(clusters)
}

// readHistoryNotes finds out which histories are retired, and which went on running after one of their points was
// restored.
func (s *Inventory) readHistoryNotes(ctx context.Context, store objstore.Store) (err error) {
	s.retired = make(map[history.ID]bool)
	last := newestOf(s.Points)
	for id, p := range last {
		if s.retired[id], err = point.HasNote(ctx, store, point.RetiredName(p.Cluster, p.ID)); err != nil {
			return err
		}
	}
	for _, t := range s.attempts {
		if last[history.ID(t.Cluster)] == nil {
			continue // the restored cluster has no points, so it cannot be chosen
		}
		name := point.SurvivedName(t.Source, t.parent(), t.Cluster)
		if t.parentSurvived, err = point.HasNote(ctx, store, name); err != nil {
			return err
		}
	}
	return nil
}

// findHidden finds the histories whose manifests are all unreadable, from the separate objects that name the owner of
// each point. Choose must not pass over such a history silently.
func (s *Inventory) findHidden(ctx context.Context, store objstore.Store, clusters []model.ClusterID) error {
	s.hidden = make(map[history.ID]model.ClusterID)
	readable := newestOf(s.Points)
	for _, cluster := range clusters {
		ids, err := point.IDs(ctx, store, cluster)
		if err != nil {
			return err
		}
		owners, err := point.Owners(ctx, store, cluster)
		if err != nil {
			return err
		}
		newest := make(map[history.ID]point.ID)
		for _, id := range ids {
			if !slices.ContainsFunc(s.Points, func(p *point.Point) bool { return p.Cluster == cluster && p.ID == id }) {
				newest[cmp.Or(owners[id], history.Unrecorded(cluster).ID)] = id
			}
		}
		for owner, id := range newest {
			retired, err := point.HasNote(ctx, store, point.RetiredName(cluster, id))
			if err != nil {
				return err
			}
			if readable[owner] == nil && !retired {
				s.hidden[owner] = cluster
			}
		}
	}
	return nil
}

// describeHidden describes, in the format of describe, the histories without a readable point that a selector may mean
// instead of the chosen history.
func (s *Inventory) describeHidden(sel Selector, chosen history.History) string {
	if sel.History != "" {
		return ""
	}
	rivals := maps.Clone(s.hidden)
	// The histories from which the chosen history descends through restores do not compete with it.
	ancestor := chosen.Parent
	delete(rivals, ancestor)
	for _, t := range slices.Backward(s.attempts) {
		if history.ID(t.Cluster) == ancestor {
			ancestor = t.parent()
			delete(rivals, ancestor)
		}
	}
	var text strings.Builder
	for _, id := range slices.Sorted(maps.Keys(rivals)) {
		if sel.Cluster == "" || sel.Cluster == rivals[id] {
			fmt.Fprintf(&text, "\n  history %s\n    cluster %s; none of its backups can be read", id, rivals[id])
		}
	}
	return text.String()
}

// Choose returns the point that a selector names, or ErrAmbiguous if the selector could mean several histories.
func (s *Inventory) Choose(sel Selector) (*point.Point, error) {
	points := slices.DeleteFunc(slices.Clone(s.Points), func(p *point.Point) bool { return !sel.Covers(p) })
	if len(points) == 0 {
		return nil, fmt.Errorf("the store has no backup of %s; it has:%s", sel.name(), s.Histories())
	}
	// Retired histories count only if the selector matches nothing else.
	isRetired := func(p *point.Point) bool { return s.retired[p.History.ID] }
	if wanted := slices.DeleteFunc(slices.Clone(points), isRetired); len(wanted) > 0 {
		points = wanted
	}
	candidates := newestOf(slices.DeleteFunc(slices.Clone(points), func(p *point.Point) bool {
		// Times are shown in whole seconds, and a time that was shown must select its point.
		return !sel.At.IsZero() && p.Time.Truncate(time.Second).After(sel.At)
	}))
	if len(candidates) == 0 {
		return nil, fmt.Errorf("no backup is as old as %s; the oldest is from %s",
			timeText(sel.At), timeText(points[0].Time))
	}

	// Each history has one candidate. Drop the histories that a restore has replaced; exactly one must remain.
	var current []*point.Point
	for _, p := range candidates {
		if !s.superseded(p, candidates) {
			current = append(current, p)
		}
	}
	all := newestOf(points)
	if len(current) == 1 && !ranBeside(current[0], all, candidates) {
		if hidden := s.describeHidden(sel, current[0].History); hidden != "" {
			return nil, fmt.Errorf("%w; choose one with --history:%s%s", ErrAmbiguous, s.describe(all), hidden)
		}
		return current[0], nil
	}
	how := "--cluster or --history"
	if len(clustersOf(points)) < len(all) {
		how = "--history, since --cluster cannot tell them apart"
	}
	return nil, fmt.Errorf("%w; choose one with %s:%s", ErrAmbiguous, how, s.describe(all))
}

func (sel Selector) name() string {
	var names []string
	if sel.History != "" {
		names = append(names, "history "+string(sel.History))
	}
	if sel.Cluster != "" {
		names = append(names, "cluster "+string(sel.Cluster))
	}
	return strings.Join(names, " of ")
}

// ranBeside reports whether another history existed at the time of the chosen point, but has no candidate, for example
// because its points of that time have expired. The chosen point may then be the leftover of a trial restore, and must
// not be taken without asking.
func ranBeside(chosen *point.Point, all, candidates newestPoints) bool {
	for id, p := range all {
		created := p.History.Created
		existed := id == chosen.History.Parent || (!created.IsZero() && created.Before(chosen.Time))
		if existed && candidates[id] == nil {
			return true
		}
	}
	return false
}

// superseded reports whether the history that ends with the point last was replaced: all topics of that point were
// restored, nothing suggests a trial, and the restored cluster has a candidate of its own.
func (s *Inventory) superseded(last *point.Point, candidates newestPoints) bool {
	return slices.ContainsFunc(s.attempts, func(t *attempt) bool {
		continues := t.Source == last.Cluster && t.Point == last.ID && len(t.Topics) == 0
		mayBeTrial := t.Rehearsal || t.Elsewhere || t.parentSurvived
		return continues && !mayBeTrial && candidates[history.ID(t.Cluster)] != nil
	})
}

// NumHistories returns the number of histories that have points.
func (s *Inventory) NumHistories() int { return len(newestOf(s.Points)) }

// Histories describes the histories in indented lines, each of which starts with a line break.
func (s *Inventory) Histories() string { return s.describe(newestOf(s.Points)) }

func (s *Inventory) describe(last newestPoints) string {
	var text strings.Builder
	byAge := func(a, b *point.Point) int {
		return cmp.Or(a.History.Created.Compare(b.History.Created), cmp.Compare(a.History.ID, b.History.ID))
	}
	for _, p := range slices.SortedFunc(maps.Values(last), byAge) {
		fmt.Fprintf(&text, "\n  history %s\n    cluster %s; newest backup %s of %s, with %s and %d bytes",
			DescribeHistory(p.History), p.Cluster, p.ID, timeText(p.Time),
			human.Count(p.Topics, "topic", "topics"), p.Bytes+p.TieredBytes)
		if s.retired[p.History.ID] {
			text.WriteString("; retired")
		}
	}
	return text.String()
}

// DescribeHistory returns the ID of a history and how it began.
func DescribeHistory(h history.History) string {
	switch {
	case h.Parent != "":
		return fmt.Sprintf("%s, restored at %s from point %s of history %s",
			h.ID, timeText(h.Created), h.Branch, h.Parent)
	case h.StartedEmpty():
		return fmt.Sprintf("%s, formatted at %s", h.ID, timeText(h.Created))
	}
	return fmt.Sprintf("%s, whose start is not recorded", h.ID)
}

// Retire gives up the history whose newest point is last. Restores then prefer other histories, and a cluster that has
// started empty in its place no longer reports it. The history's points stay in the store.
func Retire(ctx context.Context, store objstore.Store, last *point.Point) error {
	return point.PutNote(ctx, store, point.RetiredName(last.Cluster, last.ID), []byte(last.History.ID))
}

// parent returns the history of the restored point.
func (a *Agreement) parent() history.ID { return cmp.Or(a.Parent, history.Unrecorded(a.Source).ID) }

// historyRecords returns the records that start the history of the new cluster. Its ID is the new cluster ID, which is
// random.
func (a *Agreement) historyRecords() []record.Metadata {
	h := history.History{
		ID:      history.ID(a.Cluster),
		Created: a.Created.UTC().Truncate(time.Millisecond),
		Parent:  a.Parent,
		Branch:  string(a.Point),
	}
	if a.Rehearsal {
		return []record.Metadata{h.Record(), history.StartRehearsal()}
	}
	return []record.Metadata{h.Record()}
}

// sharesAddress reports whether the two layouts have a controller address in common.
func (l Layout) sharesAddress(other Layout) bool {
	for _, c := range l.Controllers {
		sameAddress := func(o Controller) bool { return o.Host == c.Host && o.Port == c.Port }
		if slices.ContainsFunc(other.Controllers, sameAddress) {
			return true
		}
	}
	return false
}
