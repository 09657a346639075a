package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/defaults"
	clusterhistory "ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/storemark"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/segment"
)

// A store needs a marker when it is first set up, when the cluster was upgraded or restored, and when ottla.tier.url
// has changed. In the last three cases the cluster can have objects, and an empty mount point must not get the marker
// in their place. This file decides whether a store gets it.

const (
	// placeOperation returns the storemark.PlaceOf of a broker's store.
	placeOperation = "tier.place"
	// claimTimeout limits each wait for other nodes.
	claimTimeout = 5 * time.Second
	// sampledChains is the number of chains whose objects are looked up.
	sampledChains = 10
)

// claim is check for a store that the metadata does not name. It returns nil if the store can be used.
func (m *Marker) claim(ctx context.Context, why purpose) error {
	select {
	case m.claiming <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-m.claiming }()

	mark := m.mark()
	if mark.ID != "" && (mark.Place == m.place || !m.isClusterPlace(ctx)) {
		// A broker whose URL differs from the others' has the same store only if it sees their marker.
		return m.find(ctx, mark)
	}
	// The marker exists if the objects were copied to a new place, or if the user has followed the advice of a refusal.
	id := cmp.Or(mark.ID, string(m.cfg.ClusterID))
	exists, err := m.exists(ctx, MarkerPrefix+id)
	if err != nil {
		return err
	}
	if !exists {
		if isCertain, err := m.checkObjects(ctx, mark, id); err != nil || !isCertain && why == forReading {
			return err
		}
	}
	// A controller of Apache Kafka cannot record a marker, and a rehearsal leaves no trace in the store.
	if img := m.cfg.Broker.Image(); !defaults.Adopted(img) || clusterhistory.IsRehearsal(img) {
		return nil
	}
	if exists {
		return m.record(ctx, mark, id)
	}
	return m.create(ctx, mark)
}

// create writes a new marker, and records it in the place of old.
func (m *Marker) create(ctx context.Context, old storemark.Mark) error {
	id := model.RandomUUID(m.cfg.Rand.Uint64).String()
	text := fmt.Sprintf("This object identifies the store of Ottla cluster %s. Do not delete it.\n", m.cfg.ClusterID)
	if err := objstore.PutBytes(ctx, m.cfg.Store, MarkerPrefix+id, []byte(text)); err != nil {
		return err
	}
	err := m.record(ctx, old, id)
	if now := m.mark(); now.ID != old.ID && now.ID != id { // another broker was faster
		_ = m.cfg.Store.Delete(ctx, MarkerPrefix+id) // a marker that the metadata does not name has no effect
	}
	return err
}

// record stores the ID of a marker in the metadata, and then checks for the marker that has prevailed.
func (m *Marker) record(ctx context.Context, old storemark.Mark, id string) error {
	limited, cancel := context.WithTimeout(ctx, claimTimeout)
	defer cancel()
	err := m.cfg.Change(limited, storemark.Change{From: old, To: storemark.Mark{ID: id, Place: m.place}})
	if err != nil {
		return fmt.Errorf("cannot record the marker of the object store: %w", err)
	}
	return m.find(ctx, m.mark())
}

// isClusterPlace reports whether the whole cluster is pointed at this broker's store. Otherwise one broker with a
// mistyped URL could take the marker from the others.
func (m *Marker) isClusterPlace(ctx context.Context) bool {
	img := m.cfg.Broker.Image()
	if !m.cfg.Broker.Settings().HasOwnStore() {
		return storemark.PlaceOf(controller.ClusterStore(img)) == m.place
	}
	ctx, cancel := context.WithTimeout(ctx, claimTimeout)
	defer cancel()
	for b := range img.Brokers() {
		if b.ID == m.cfg.Broker.NodeID() {
			continue
		}
		if b.Fenced {
			return false
		}
		place, err := operation.Call[string](ctx, m.cfg.Broker.Peer(b.ID), placeOperation, struct{}{})
		if err != nil || place != m.place {
			return false
		}
	}
	return true
}

// checkObjects returns a refusal if the cluster has objects, and the store has none of them. isCertain is false if the
// cluster may have backups that it does not remember. The store then gets its marker only with the first write, which
// leaves the operator time to mount it.
func (m *Marker) checkObjects(ctx context.Context, mark storemark.Mark, id string) (isCertain bool, _ error) {
	if m.hasObjects.Load() {
		return true, nil
	}
	keys, err := m.segmentKeys(ctx)
	if err != nil {
		return false, err
	}
	for _, key := range keys {
		if exists, err := m.exists(ctx, key); exists || err != nil {
			m.hasObjects.Store(exists)
			return exists, err
		}
	}
	if len(keys) > 0 {
		return false, m.refuse("the cluster's marker and its remote segments", id)
	}
	img := m.cfg.Broker.Image()
	isInherited := !defaults.Adopted(img) || mark.Inherited && (mark.Place == "" || mark.Place == m.place)
	if !isInherited || !m.isDirectory {
		return true, nil
	}
	// A schedule has left backups, unless the cluster has only just been restored or migrated from Apache Kafka.
	expectsBackups := m.wasScheduled() && clusterhistory.Of(img, m.cfg.ClusterID).StartedEmpty()
	points, err := point.IDs(ctx, m.cfg.Store, m.cfg.ClusterID)
	if err != nil && !errors.Is(err, objstore.ErrNoDirectory) {
		return false, err
	}
	if len(points) == 0 && expectsBackups {
		return false, m.refuse("the cluster's marker and its backups", id)
	}
	m.hasObjects.Store(len(points) > 0)
	return len(points) > 0, nil
}

// segmentKeys returns the keys of some objects that the cluster's chains name: the oldest and the newest of each.
func (m *Marker) segmentKeys(ctx context.Context) (keys []string, _ error) {
	img := m.cfg.Broker.Image()
	if _, isUsed := img.Topic(model.TierTopic); !isUsed {
		return nil, nil
	}
	var ids []model.TopicIDPartition
	for _, name := range controller.TieredTopics(img) {
		t, exists := img.Topic(name)
		for i := 0; exists && i < t.NumPartitions(); i++ {
			ids = append(ids, model.TopicIDPartition{ID: t.ID, Partition: int32(i)})
		}
	}
	chains, err := m.cfg.Catalog.Get(ctx, ids...)
	sampled := 0
	for _, id := range ids {
		entries := chains[id].Entries
		if len(entries) == 0 || sampled == sampledChains {
			continue
		}
		sampled++
		for _, e := range []chain.Entry{entries[0], entries[len(entries)-1]} {
			keys = append(keys, segment.Objects(e)[0])
		}
	}
	if len(keys) == 0 && err != nil {
		return nil, fmt.Errorf("cannot tell whether the cluster has remote segments: %w", err)
	}
	return keys, nil
}
