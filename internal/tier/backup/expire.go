package backup

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/tier/point"
)

const (
	// markerGrace is how long the coordinator leaves the marker of another run alone. That run is dead, or
	// stops as soon as its broker learns that it does not coordinate; and it stores no manifest without its
	// marker.
	markerGrace = 10 * time.Minute
	// uploadGrace is the age at which an unfinished upload is taken to be abandoned.
	uploadGrace   = 24 * time.Hour
	keysPerDelete = 1000
)

// tidy deletes dead markers, expired points, and then the objects that no point names. newest is the
// newest readable point, or nil.
func (c *coordinator) tidy(ctx context.Context, found listing, newest *point.Point) (err error) {
	if found.begun, err = c.deleteDeadMarkers(ctx, found); err != nil || newest == nil {
		return err
	}
	if found.points, err = c.expire(ctx, found.points, newest.ID); err != nil {
		return err
	}
	if found.unfinished() || c.collected == newest.ID {
		return nil
	}
	if err := c.collect(ctx, found.points, newest.ID); err != nil {
		return err
	}
	c.collected = newest.ID
	abandoned := c.cfg.Broker.Clock().Earliest().Add(-uploadGrace)
	return c.cfg.Store.AbortUploads(ctx, point.DataPrefix(c.cfg.ClusterID), abandoned)
}

// deleteDeadMarkers returns the markers that remain.
func (c *coordinator) deleteDeadMarkers(ctx context.Context, found listing) (remaining []point.ID, _ error) {
	seen := make(map[point.ID]time.Time)
	for _, id := range found.begun {
		since, ok := c.markerSeen[id]
		if !ok {
			since = time.Now()
		}
		if time.Since(since) < markerGrace && !slices.Contains(found.points, id) {
			seen[id] = since
			remaining = append(remaining, id)
			continue
		}
		if err := c.cfg.Store.Delete(ctx, c.markerKey(id)); err != nil {
			return nil, err
		}
	}
	c.markerSeen = seen
	return remaining, nil
}

func (s *Service) markerKey(id point.ID) string {
	return point.BegunPrefix(s.cfg.ClusterID) + string(id)
}

// expire deletes the manifests that are past their retention, oldest first, and returns the others.
// A pinned point does not expire.
func (c *coordinator) expire(ctx context.Context, ids []point.ID, newest point.ID) ([]point.ID, error) {
	retention := c.cfg.Broker.Settings().Long(config.OttlaBackupRetentionMs)
	if retention < 0 {
		return ids, nil
	}
	now := c.cfg.Broker.Clock().Earliest()
	expired := 0
	for i, id := range ids[:slices.Index(ids, newest)] {
		p, err := c.history.summary(ctx, id)
		if point.Unreadable(err) { // its time is unknown, so it expires with a later point
			continue
		}
		if err != nil {
			return nil, err
		}
		if now.Sub(p.Time).Milliseconds() <= retention {
			break
		}
		expired = i + 1
	}
	if expired == 0 {
		return ids, nil
	}
	pins, err := point.Pins(ctx, c.cfg.Store, c.cfg.ClusterID)
	if err != nil {
		return nil, err
	}
	var pinned []point.ID
	for _, id := range ids[:expired] {
		if point.PinnedBy(pins, c.cfg.ClusterID, id) != nil {
			pinned = append(pinned, id)
			continue
		}
		c.collected = ""
		if err := c.cfg.Store.Delete(ctx, point.ManifestKey(c.cfg.ClusterID, id)); err != nil {
			return nil, err
		}
	}
	return append(pinned, ids[expired:]...), nil
}

// collect deletes the data objects of expired and failed points that no retained point shares.
func (c *coordinator) collect(ctx context.Context, retained []point.ID, newest point.ID) error {
	kept := make(map[point.ID]bool)
	for _, id := range retained {
		kept[id] = true
	}
	shared, err := c.sharedObjects(ctx, retained, kept)
	if err != nil {
		return err
	}
	return c.deleteData(ctx, "", func(o point.Object) bool {
		// A backup that began after the listing has at least the newest point's sequence number.
		sequence := o.Point().Sequence()
		return sequence > 0 && sequence < newest.Sequence() && !kept[o.Point()] && !shared[o]
	})
}

// sharedObjects returns the objects that retained points have taken over from other points. A point names
// only its own objects and some that its base names, so a point with a retained base adds nothing.
func (c *coordinator) sharedObjects(
	ctx context.Context, retained []point.ID, kept map[point.ID]bool,
) (map[point.Object]bool, error) {
	shared := make(map[point.Object]bool)
	readable := make(map[point.ID]bool)
	for _, id := range retained {
		s, err := c.history.summary(ctx, id)
		if errors.Is(err, point.ErrCorrupt) { // it cannot be restored
			continue
		}
		if err != nil {
			return nil, err
		}
		readable[id] = true
		if s.base == "" || readable[s.base] {
			continue
		}
		p, err := c.history.load(ctx, id)
		if err != nil {
			return nil, err
		}
		for partition, err := range point.Partitions(ctx, c.cfg.Store, p) {
			if err != nil {
				return nil, err
			}
			for e := range extents(partition.Pieces) {
				if !kept[e.Object.Point()] {
					shared[e.Object] = true
				}
			}
		}
	}
	return shared, nil
}

// deleteData deletes the data objects whose names have a prefix, and for which unused returns true.
func (c *coordinator) deleteData(ctx context.Context, prefix string, unused func(point.Object) bool) error {
	root := point.DataPrefix(c.cfg.ClusterID)
	var keys []string
	for object, err := range c.cfg.Store.List(ctx, root+prefix) {
		if err != nil {
			return err
		}
		if unused(point.Object(strings.TrimPrefix(object.Key, root))) {
			keys = append(keys, object.Key)
		}
		if len(keys) == keysPerDelete {
			if err := c.cfg.Store.Delete(ctx, keys...); err != nil {
				return err
			}
			keys = nil
		}
	}
	return c.cfg.Store.Delete(ctx, keys...)
}
