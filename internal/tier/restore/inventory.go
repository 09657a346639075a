package restore

import (
	"context"
	"errors"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// Survey is what a store holds.
type Inventory struct {
	Points []*point.Point // oldest first
	Pins   []point.Pin
	// Unreadable describes the points that were skipped because their manifests cannot be read, or is nil.
	Unreadable error

	attempts []*attempt
	retired  map[history.ID]bool
	// hidden has the cluster of each history that is not retired, and has manifests of which none can be read.
	hidden map[history.ID]model.ClusterID
}

// NewSurvey lists the restore points in a store. It returns an error if there is none. The points of the known
// clusters are found even if the store's list of clusters has lost them.
func NewInventory(ctx context.Context, store objstore.Store, known ...model.ClusterID) (*Inventory, error) {
	clusters, err := point.Clusters(ctx, store)
	if err != nil {
		return nil, err
	}
	for _, cluster := range known {
		if objstore.CheckKey(string(cluster)) == nil && !slices.Contains(clusters, cluster) {
			clusters = append(clusters, cluster)
		}
	}
	points, err := point.List(ctx, store, clusters...)
	if err != nil && (len(points) == 0 || !point.Unreadable(err)) {
		return nil, err
	}
	if len(points) == 0 {
		return nil, errors.New("the store has no restore point; " +
			"the URL must be the ottla.tier.url of a cluster on which `ottla backup` has run. " +
			"If the store has lost _clusters/, name the cluster with --cluster")
	}
	s := &Inventory{Points: points, Unreadable: err}
	slices.SortStableFunc(s.Points, func(a, b *point.Point) int { return a.Time.Compare(b.Time) })
	for _, cluster := range clusters { // also one without a readable point has been restored from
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
	if err := s.readHistoryNotes(ctx, store); err != nil || s.Unreadable == nil {
		return s, err
	}
	return s, s.findHidden(ctx, store, clusters)
}

func timeText(t time.Time) string { return t.UTC().Format(time.RFC3339) }
