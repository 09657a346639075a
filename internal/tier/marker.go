package tier

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/storemark"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/finding"
)

// This file checks that a broker's store has the marker that the metadata names (package storemark), and reports a
// store without it. marker_claim.go gives a new store its marker, and marked.go applies the check to each call.

const (
	// MarkerPrefix starts the key of a marker.
	MarkerPrefix = "_marker-"
	// markerInterval is the time between two checks of an idle store, and markerRetry that while it has no marker yet.
	markerInterval = 10 * time.Second
	markerRetry    = time.Second
)

// A purpose is the reason for a check of the marker.
type purpose bool

const (
	forReading purpose = false
	forWriting purpose = true
)

// MarkerConfig holds the dependencies of a Marker.
type MarkerConfig struct {
	Broker    *broker.Broker
	Store     objstore.Store
	Location  config.Store // of Store
	Catalog   *Catalog
	ClusterID model.ClusterID
	// Operations is the table to which NewMarker adds its handler.
	Operations *operation.Table
	// Change sends a change to the controller, and waits until the broker's metadata shows its outcome.
	Change func(context.Context, storemark.Change) error
	Rand   *rand.Rand // for the exclusive use of the Marker
	Log    *slog.Logger
}

// A Marker keeps a broker from using a store that is not the cluster's. It is safe for concurrent use.
type Marker struct {
	cfg         MarkerConfig
	place       string
	isDirectory bool
	// wasScheduled reports whether the cluster had a backup schedule when the store was first checked.
	wasScheduled func() bool

	// found is the Mark whose marker the last check has seen, and refused is the failure of that check. A store that
	// does not respond changes neither.
	found   atomic.Pointer[storemark.Mark]
	refused atomic.Pointer[refusal]

	claiming   chan struct{} // holds a token during claim, and guards cfg.Rand
	hasObjects atomic.Bool   // the store is known to have the objects from before its marker
}

// NewMarker returns a Marker. It does no I/O.
func NewMarker(cfg MarkerConfig) *Marker {
	m := &Marker{
		cfg:         cfg,
		place:       storemark.PlaceOf(cfg.Location),
		isDirectory: objstore.KindOf(cfg.Location.URL) == objstore.Directory,
		claiming:    make(chan struct{}, 1),
	}
	m.wasScheduled = sync.OnceValue(func() bool { return cfg.Broker.Settings().Long(config.OttlaBackupIntervalMs) > 0 })
	operation.Handle(cfg.Operations, placeOperation, acl.ClusterAction,
		func(context.Context, operation.Caller, struct{}) (string, error) { return m.place, nil })
	return m
}

// Store returns the store. While it lacks the marker, it takes no writes, and reports no object as missing.
func (m *Marker) Store() objstore.Store { return markedStore{Store: m.cfg.Store, marker: m} }

// Check returns an error unless the store is the cluster's.
func (m *Marker) Check(ctx context.Context) error { return m.check(ctx, forReading) }

// Run marks a new store, and watches an idle store, until ctx ends.
func (m *Marker) Run(ctx context.Context) error {
	for round := range retry.Every(markerInterval).Loop(ctx) {
		err := m.check(ctx, forReading)
		if err != nil && m.found.Load() == nil && m.refused.Load() == nil {
			round.SetPause(markerRetry)
		}
	}
	return nil
}

// Conditions reports a store that is refused. It does no I/O.
func (m *Marker) Conditions() (found []finding.Finding) {
	r := m.refused.Load()
	if r == nil {
		return nil
	}
	report := func(kind finding.Kind, what string) {
		c := condition.New(kind, what)
		c.Fix = r.fix
		found = append(found, c)
	}
	if len(controller.TieredTopics(m.cfg.Broker.Image())) > 0 {
		report(condition.UploadsStalled, r.cause)
	}
	// Backups have an alert of their own, which must fire also in a cluster with tiered topics.
	if m.cfg.Broker.Settings().Long(config.OttlaBackupIntervalMs) > 0 {
		report(condition.BackupFailing, "scheduled backups are failing: "+r.cause)
	} else if found == nil {
		report(condition.BackupFailing, r.cause)
	}
	return found
}

// checkRecently is check, except that for a bucket it relies on the last result, which Run keeps fresh. A bucket cannot
// be unmounted, and bills each request.
func (m *Marker) checkRecently(ctx context.Context, why purpose) error {
	if found := m.found.Load(); !m.isDirectory && found != nil && *found == m.mark() {
		return nil
	}
	return m.check(ctx, why)
}

// check returns an error unless the store has the marker, or can be used without one. It marks a new store.
func (m *Marker) check(ctx context.Context, why purpose) error {
	mark := m.mark()
	var err error
	if mark.ID != "" && mark.Place == m.place {
		err = m.find(ctx, mark)
	} else {
		err = m.claim(ctx, why)
	}
	if r, isRefused := errors.AsType[*refusal](err); isRefused {
		m.found.Store(nil)
		if m.refused.Swap(r) == nil {
			m.cfg.Log.Error(r.cause, "fix", r.fix)
		}
		return objstore.Permanent(err)
	}
	if err == nil && m.refused.Swap(nil) != nil {
		m.cfg.Log.Info("the object store is used again", "url", m.cfg.Location.URL)
	}
	return err
}

func (m *Marker) mark() storemark.Mark { return storemark.Of(m.cfg.Broker.Image()) }

// find returns a refusal unless the store has the marker of a Mark.
func (m *Marker) find(ctx context.Context, mark storemark.Mark) error {
	exists, err := m.exists(ctx, MarkerPrefix+mark.ID)
	if err != nil {
		return err
	}
	if !exists {
		return m.refuse("the cluster's marker", mark.ID)
	}
	m.found.Store(&mark)
	return nil
}

func (m *Marker) exists(ctx context.Context, key string) (bool, error) {
	_, err := m.cfg.Store.Stat(ctx, key)
	if errors.Is(err, objstore.ErrNotFound) || errors.Is(err, objstore.ErrNoDirectory) {
		return false, nil
	}
	return err == nil, err
}

// A refusal is the error of a store that is not known to be the cluster's.
type refusal struct{ cause, fix string }

func (r *refusal) Error() string { return r.cause + "; " + r.fix }

// refuse returns the refusal of a store that lacks something. The marker with the given ID would end it.
func (m *Marker) refuse(lacking, id string) error {
	fix := "give all brokers the same ottla.tier.url, and mount the same file system on each if it is a directory"
	return &refusal{
		cause: fmt.Sprintf("the object store %s lacks %s, so broker %d does not use it",
			m.cfg.Location.URL, lacking, m.cfg.Broker.NodeID()),
		fix: fmt.Sprintf("%s; only if the store's objects are lost for good, create the empty object %s in it",
			fix, MarkerPrefix+id),
	}
}
