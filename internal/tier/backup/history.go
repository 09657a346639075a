package backup

import (
	"context"
	"errors"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// history reads the cluster's points. It caches their summaries, since manifests never change.
type history struct {
	store   objstore.Store
	cluster model.ClusterID

	mu    sync.Mutex
	known map[point.ID]summary
}

type summary struct {
	backupop.Point
	base point.ID
}

func summarize(p *point.Point) summary {
	secrets := backupop.SecretsNone
	switch {
	case p.Secrets.Count() == 0:
	case p.Secrets.Key == nil:
		secrets = backupop.SecretsLeftOut
	default:
		secrets = backupop.SecretsEncrypted
	}
	return summary{base: p.Base, Point: backupop.Point{
		ID:          string(p.ID),
		Cluster:     string(p.Cluster),
		Time:        p.Time,
		Topics:      p.Topics,
		Excluded:    len(p.Excluded),
		Partitions:  p.Partitions,
		Bytes:       p.Bytes,
		NewBytes:    p.NewBytes,
		TieredBytes: p.TieredBytes,
		Secrets:     secrets,
		SecretCount: p.Secrets.Count(),
	}}
}

// ids lists the points, oldest first, and forgets the expired ones.
func (h *history) ids(ctx context.Context) ([]point.ID, error) {
	ids, err := point.IDs(ctx, h.store, h.cluster)
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	known := make(map[point.ID]summary)
	for _, id := range ids {
		if s, ok := h.known[id]; ok {
			known[id] = s
		}
	}
	h.known = known
	return ids, nil
}

// summary returns the summary of a point that ids has returned.
func (h *history) summary(ctx context.Context, id point.ID) (summary, error) {
	h.mu.Lock()
	s, ok := h.known[id]
	h.mu.Unlock()
	if ok {
		return s, nil
	}
	p, err := h.load(ctx, id)
	if err != nil {
		return summary{}, err
	}
	s = summarize(p)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.known[id] = s
	return s, nil
}

func (h *history) load(ctx context.Context, id point.ID) (*point.Point, error) {
	return point.Load(ctx, h.store, h.cluster, id)
}

// newest returns the newest of the points whose manifest is readable, or nil.
func (h *history) newest(ctx context.Context, ids []point.ID) (*point.Point, error) {
	for _, id := range slices.Backward(ids) {
		if p, err := h.load(ctx, id); !point.Unreadable(err) && !errors.Is(err, objstore.ErrNotFound) {
			return p, err
		}
	}
	return nil, nil
}

// listing is the state of the store's markers and manifests.
type listing struct {
	points, begun []point.ID
}

// list lists the markers first: a backup whose marker is gone by then has already stored its manifest.
func (h *history) list(ctx context.Context) (l listing, err error) {
	if l.begun, err = point.Begun(ctx, h.store, h.cluster); err != nil {
		return listing{}, err
	}
	l.points, err = h.ids(ctx)
	return l, err
}

// unfinished reports whether a backup may be running. It may then come to name any object.
func (l listing) unfinished() bool {
	return slices.ContainsFunc(l.begun, func(id point.ID) bool { return !slices.Contains(l.points, id) })
}

// nextSequence returns a sequence number above those of all points and markers.
func (l listing) nextSequence() int64 {
	highest := int64(0)
	for _, id := range slices.Concat(l.points, l.begun) {
		highest = max(highest, id.Sequence())
	}
	return highest + 1
}
