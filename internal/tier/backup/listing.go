package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// Before anything is deleted from the store, the broker must know who may still need it. This file lists four kinds of
// objects for that:
//
//   - Markers, which announce running backups.
//   - Manifests, which are the complete restore points.
//   - Owners, which assign a point's ID to a history. A cluster that is formatted again with the same ID starts a new
//     history, and must not delete its predecessor's backups.
//   - Holds, with which running restores protect their points.
//
// The four listings are not atomic, so their order matters. If manifests were listed before markers, a backup could
// store its manifest and lose its marker in between, and its data would look unused.

// listing describes the backups under the cluster ID, as seen by the history self. Points without an owner belong to
// the history unrecorded, which stands for a cluster without a stored history. Lists of IDs are oldest first.
type listing struct {
	self, unrecorded history.ID
	owners           map[point.ID]history.ID

	all    []point.ID // the points of all histories
	stored map[point.ID]bool
	points []point.ID // the points of this history

	begun    []point.ID        // this history's markers that have no manifest
	marked   map[point.ID]bool // the IDs that still have an object of a marker or a hold
	held     map[point.ID]bool // by restores
	obsolete []string          // keys of this history's markers and holds that no longer mean anything
}

// list returns the current listing.
func (h *archive) list(ctx context.Context) (l listing, err error) {
	l = listing{
		self:       h.self().ID,
		unrecorded: history.Unrecorded(h.cluster).ID,
		stored:     make(map[point.ID]bool),
		marked:     make(map[point.ID]bool),
		held:       make(map[point.ID]bool),
	}
	// Markers come first: a successful backup whose marker is already deleted has stored its manifest.
	markers, ended, err := point.Notes(ctx, h.store, point.BegunPrefix(h.cluster))
	if err != nil {
		return l, fmt.Errorf("listing backups: %w", err)
	}
	if l.all, err = h.ids(ctx); err != nil {
		return l, err
	}
	// An owner is written before the marker and the manifest, so this finds the owner of every ID listed above.
	if l.owners, err = h.owners(ctx, l.all); err != nil {
		return l, err
	}
	for _, id := range l.all {
		l.stored[id] = true
		if l.owns(id) {
			l.points = append(l.points, id)
		}
	}
	for i, marker := range slices.Concat(markers, ended) {
		id := point.ID(strings.TrimPrefix(marker.Name, point.BegunPrefix(h.cluster)))
		l.marked[id] = true
		switch hasEnded := i >= len(markers); {
		case !l.owns(id):
		case hasEnded || l.stored[id]:
			l.obsolete = append(l.obsolete, marker.Key)
		default:
			l.begun = append(l.begun, id)
		}
	}
	// Holds come last. A restore writes its hold and then checks its manifest, so if a manifest was missing above,
	// either the hold is listed here or the restore gives up.
	err = h.listHolds(ctx, &l)
	return l, err
}

// owners returns the history of each point ID. An ID that is not in the result belongs to the unrecorded history.
func (h *archive) owners(ctx context.Context, ids []point.ID) (map[point.ID]history.ID, error) {
	owners, err := point.Owners(ctx, h.store, h.cluster)
	if err != nil {
		return nil, err
	}
	unrecorded := history.Unrecorded(h.cluster).ID
	if len(owners) == 0 && h.self().ID == unrecorded {
		return owners, nil // there is no other history, so no manifest needs to be read
	}
	for _, id := range ids {
		if _, known := owners[id]; known {
			continue
		}
		// The object that names the owner may have been lost, but the manifest has the history too.
		switch s, err := h.summary(ctx, id); {
		case point.Unreadable(err) || errors.Is(err, objstore.ErrNotFound):
		case err != nil:
			return nil, err
		case s.history.ID != unrecorded:
			owners[id] = s.history.ID
		}
	}
	return owners, nil
}

// listHolds adds the holds of restores to a listing.
func (h *archive) listHolds(ctx context.Context, l *listing) error {
	live, ended, err := point.Notes(ctx, h.store, point.HoldsPrefix(h.cluster))
	if err != nil {
		return fmt.Errorf("listing the holds on backups: %w", err)
	}
	for i, note := range slices.Concat(live, ended) {
		hold, ok := point.ParseHold(h.cluster, note.Name)
		if !ok || !l.owns(hold.Point) {
			continue
		}
		l.marked[hold.Point] = true
		if hasEnded := i >= len(live); hasEnded || lapsed(note, hold, h.now()) {
			l.obsolete = append(l.obsolete, note.Key)
		} else {
			l.held[hold.Point] = true
		}
	}
	return nil
}

func lapsed(note point.Note, hold point.Hold, now time.Time) bool {
	return now.Sub(note.Modified) > hold.Lease
}

func (l listing) owner(id point.ID) history.ID {
	if owner, ok := l.owners[id]; ok {
		return owner
	}
	return l.unrecorded
}

// owns reports whether the objects with an ID belong to this history. A history deletes only objects that it owns.
func (l listing) owns(id point.ID) bool { return id.Sequence() > 0 && l.owner(id) == l.self }

// mayIgnore reports whether deletions go on although reading a point has failed with err. An unreadable point of
// another history may never expire, and would otherwise stop deletions for ever.
func (l listing) mayIgnore(id point.ID, err error) bool {
	return !l.owns(id) && (point.Unreadable(err) || errors.Is(err, objstore.ErrNotFound))
}

// blocksDeletion reports whether objects may be needed that no manifest names: a backup may be running, or a point has
// expired just as a restore placed its hold.
func (l listing) blocksDeletion() bool {
	for id := range l.held {
		if !l.stored[id] {
			return true
		}
	}
	return len(l.begun) > 0
}

// nextSequence returns a sequence number above the numbers of all points and markers.
func (l listing) nextSequence() int64 {
	highest := int64(0)
	for _, id := range slices.AppendSeq(slices.Clone(l.all), maps.Keys(l.marked)) {
		highest = max(highest, id.Sequence())
	}
	return highest + 1
}
