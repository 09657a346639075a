package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// Selector chooses a restore point. The zero value chooses the newest.
type Selector struct {
	Cluster model.ClusterID // "" if the store must leave no doubt
	At      time.Time       // the newest point that is not later; zero for no limit
}

// Survey is what a store holds.
type Survey struct {
	Points []*point.Point // oldest first
	Pins   []point.Pin
	// Unreadable describes the points that were skipped because their manifests cannot be read, or is nil.
	Unreadable error

	attempts []*attempt
}

// NewSurvey lists the restore points in a store. It returns an error if there is none.
func NewSurvey(ctx context.Context, store objstore.Store) (*Survey, error) {
	points, err := point.List(ctx, store)
	if err != nil && (len(points) == 0 || !point.Unreadable(err)) {
		return nil, err
	}
	if len(points) == 0 {
		return nil, errors.New("the store has no restore point; " +
			"the URL must be the ottla.tier.url of a cluster on which `ottla cluster backup` has run")
	}
	s := &Survey{Points: points, Unreadable: err}
	slices.SortStableFunc(s.Points, func(a, b *point.Point) int { return a.Time.Compare(b.Time) })
	for cluster := range newest(s.Points) {
		attempts, err := listAttempts(ctx, store, cluster)
		if err != nil {
			return nil, err
		}
		s.attempts = append(s.attempts, attempts...)
		pins, err := point.Pins(ctx, store, cluster)
		if err != nil {
			return nil, err
		}
		s.Pins = append(s.Pins, pins...)
	}
	slices.SortFunc(s.attempts, func(a, b *attempt) int { return a.Created.Compare(b.Created) })
	return s, nil
}

// newest returns the newest point of each cluster. Sequence numbers decide, since a clock may be wrong.
func newest(points []*point.Point) map[model.ClusterID]*point.Point {
	last := map[model.ClusterID]*point.Point{}
	for _, p := range points {
		if other := last[p.Cluster]; other == nil || p.ID.Sequence() >= other.ID.Sequence() {
			last[p.Cluster] = p
		}
	}
	return last
}

// Choose returns the point that a selector names. It does not simply take the newest point of all
// clusters: nodes that were started on empty disks form a new cluster, whose points hold nothing.
func (s *Survey) Choose(sel Selector) (*point.Point, error) {
	points := slices.DeleteFunc(slices.Clone(s.Points), func(p *point.Point) bool {
		return sel.Cluster != "" && p.Cluster != sel.Cluster
	})
	if len(points) == 0 {
		return nil, fmt.Errorf("the store has no restore point of cluster %s; it has:%s",
			sel.Cluster, describeClusters(newest(s.Points)))
	}
	oldest := points[0].Time
	points = slices.DeleteFunc(points, func(p *point.Point) bool {
		// Times are shown in whole seconds, and a time that was shown must select its point.
		return !sel.At.IsZero() && p.Time.Truncate(time.Second).After(sel.At)
	})
	if len(points) == 0 {
		return nil, fmt.Errorf("no restore point is as old as %s; the oldest is from %s",
			timeText(sel.At), timeText(oldest))
	}
	candidates := newest(points)
	var current []*point.Point
	for _, p := range candidates {
		if !s.superseded(p, candidates) {
			current = append(current, p)
		}
	}
	if len(current) != 1 {
		return nil, fmt.Errorf("the store has restore points of several clusters; choose one with --cluster:%s",
			describeClusters(candidates))
	}
	return current[0], nil
}

// superseded reports whether a cluster's last point was followed by a restore whose result has points.
func (s *Survey) superseded(last *point.Point, candidates map[model.ClusterID]*point.Point) bool {
	return slices.ContainsFunc(s.attempts, func(t *attempt) bool {
		_, backedUp := candidates[t.Cluster]
		whole := len(t.Topics) == 0
		return t.Source == last.Cluster && backedUp && whole && !last.Time.After(t.Created)
	})
}

func describeClusters(last map[model.ClusterID]*point.Point) string {
	var lines []string
	for cluster, p := range last {
		lines = append(lines, fmt.Sprintf("\n  %s  topics: %d, newest point: %s", cluster, p.Topics, timeText(p.Time)))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

func timeText(t time.Time) string { return t.UTC().Format(time.RFC3339) }
