package worker

// Connectors run in one of two runtimes: on Ottla's workers, or on the Java cluster, a Kafka Connect cluster for the
// plugins that are not built in. This file keeps their names unique across both. Two sinks named "orders", for example,
// would share a consumer group, and each would get only a part of the records.
//
// The config topic has a store.JavaName for each connector of the Java cluster. A worker writes that record before it
// creates the connector, in a transaction that also checks Ottla's connectors. Users can also change the Java cluster
// directly, so workers list its connectors periodically and correct the records.

import (
	"context"
	"net/http"
	"sync"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/worker/remote"
	"ottla.dev/ottla/internal/worker/store"
)

const (
	// How often a worker lists the connectors of the Java cluster, and how often while it is down.
	javaPollInterval  = 5 * time.Second
	javaRetryInterval = time.Second
	// reservation is how long a name stays taken for a connector whose creation has an unknown outcome. It covers the
	// worker's request plus the time that Java allows for processing it.
	reservation = 2 * requestTimeout
	unknownType = "unknown"
)

// javaSide is a worker's client of the Java cluster, with the name conflicts that it has found.
type javaSide struct {
	cluster *remote.Cluster // nil without ottla.connect.java.url

	mu         sync.Mutex
	duplicates map[string]bool // the names that both runtimes had in the last list
}

// ready returns an error if there is no Java cluster, or if it has just failed to respond in time.
// Requests then fail at once instead of waiting as well, and watchJava notices the recovery.
func (j *javaSide) ready() error {
	if j.cluster == nil {
		return remote.Unavailable{Cause: "this worker has no " + JavaPrefix + "url"}
	}
	if outage, _ := j.cluster.Outage(); outage.TimedOut {
		return outage
	}
	return nil
}

func (j *javaSide) read(ctx context.Context, read func(context.Context, *remote.Session) error) error {
	if err := j.ready(); err != nil {
		return err
	}
	return j.cluster.Read(ctx, read)
}

func (j *javaSide) open(ctx context.Context) (*remote.Session, error) {
	if err := j.ready(); err != nil {
		return nil, err
	}
	return j.cluster.Open(ctx)
}

func (j *javaSide) isDuplicate(name string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.duplicates[name]
}

// javaListing is the result of listing the connectors of the Java cluster.
type javaListing struct {
	before     map[string]store.JavaName // the records from before the list was requested
	withStatus bool
	connectors map[string]remote.Connector
}

// fetch lists the connectors.
func (v *javaListing) fetch(ctx context.Context, s *remote.Session) (err error) {
	if v.connectors, err = s.Infos(ctx); err != nil {
		return err
	}

	// A Java worker serves the list from memory, so it may lack a new connector. A request for a single connector waits
	// until that worker is up to date, so only its 404 proves a deletion.
	for name := range v.before {
		if _, listed := v.connectors[name]; listed || !remote.Addressable(name) {
			continue
		}
		if info, err := s.Info(ctx, name); err == nil {
			v.connectors[name] = remote.Connector{Info: info}
		} else if !remote.IsNotFound(err) {
			return err
		}
	}
	if v.withStatus {
		return s.AddStatuses(ctx, v.connectors)
	}
	return nil
}

// corrections returns the changes that make the records match a listing; nil stands for a deletion. A record that has
// changed since the listing started is left alone, because it may be newer than the listing.
func (w *Worker) corrections(v javaListing) map[string]*store.JavaName {
	changes := map[string]*store.JavaName{}
	records := w.configs.JavaNames()
	// Add the connectors that were created directly on the Java cluster.
	for name, c := range v.connectors {
		_, local := w.configs.Get(name)
		_, recorded := records[name]
		if _, deleted := v.before[name]; !local && !recorded && !deleted {
			changes[name] = &store.JavaName{Type: c.Info.Type}
		}
	}

	// End the reservation of a connector that exists, and free the name of a missing connector once its reservation has
	// expired. A move manages its own record.
	for name, record := range records {
		if before, known := v.before[name]; !known || before != record || record.Moving() {
			continue
		}
		c, exists := v.connectors[name]
		if current := (store.JavaName{Type: c.Info.Type}); exists && record != current {
			changes[name] = &current
		} else if !exists && record.ReservedUntil < time.Now().UnixMilli() {
			changes[name] = nil
		}
	}
	return changes
}

// recordJavaNames updates the config topic from a listing, and notes the names that both runtimes have. A failure is
// only logged, because the next listing repeats the attempt.
func (w *Worker) recordJavaNames(ctx context.Context, v javaListing) {
	duplicates := map[string]bool{}
	for name := range v.connectors {
		_, local := w.configs.Get(name)
		record, _ := w.configs.JavaName(name)
		// During a move, both runtimes are meant to have the connector.
		if local && !record.Moving() && !v.before[name].Moving() {
			duplicates[name] = true
		}
	}
	w.java.mu.Lock()
	w.java.duplicates = duplicates
	w.java.mu.Unlock()

	if len(w.corrections(v)) == 0 {
		return
	}

	// The timeout is short, because listing connectors must work while Kafka is down. A client that disconnects must
	// not interrupt the transaction, which would block the readers of the topic.
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), readTimeout)
	defer cancel()
	err := w.configs.Update(limited, func(b *store.Batch) error {
		for name, record := range w.corrections(v) {
			if record == nil {
				b.DeleteJavaName(name)
			} else {
				b.PutJavaName(name, *record)
			}
		}
		return nil
	})
	if err != nil && ctx.Err() == nil {
		w.log.Warn("cannot record the connectors of the Java cluster", "error", err)
	}
}

// listJava lists the connectors of the Java cluster, and records their names.
func (w *Worker) listJava(ctx context.Context, withStatus bool) (map[string]remote.Connector, error) {
	v := javaListing{before: w.configs.JavaNames(), withStatus: withStatus}
	if err := w.java.read(ctx, v.fetch); err != nil {
		return nil, err
	}
	w.recordJavaNames(ctx, v)
	return v.connectors, nil
}

// watchJava notices connectors that are created or deleted directly on the Java cluster, and its outages.
// It publishes their statuses.
func (w *Worker) watchJava(ctx context.Context) {
	down := false
	for round := range retry.Every(javaRetryInterval).Loop(ctx) {
		v := javaListing{before: w.configs.JavaNames(), withStatus: true}
		// This bypasses javaSide.ready, because it is the call that detects the end of an outage.
		err := w.java.cluster.Read(ctx, v.fetch)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			if down {
				w.log.Info("the Java cluster is reachable again")
			}
			w.recordJavaNames(ctx, v)
			round.SetPause(javaPollInterval)
		case !down:
			w.log.Warn("cannot list the connectors of the Java cluster", "error", err)
		}
		down = err != nil
		if down {
			v.connectors = w.unreachableConnectors(err)
		}
		w.publishJava(ctx, v.connectors)
	}
}

// owner returns the runtime that has a connector according to the config topic, or "".
func (w *Worker) owner(name string) string {
	_, local := w.configs.Get(name)
	record, recorded := w.configs.JavaName(name)
	switch {
	case record.Moving() && record.Move.Committed:
		return record.Move.To
	case record.Moving():
		return otherRuntime(record.Move.To)
	case local:
		return connectstatus.Ottla
	case recorded:
		return connectstatus.Java
	}
	return ""
}

// locate is like owner, but first asks the Java cluster about a name that is not Ottla's. While that cluster is down,
// the records decide, so that Ottla's own connectors can still be created.
func (w *Worker) locate(ctx context.Context, name string) string {
	if w.java.cluster != nil && w.owner(name) != connectstatus.Ottla {
		all, _ := w.listJava(ctx, false)
		if _, exists := all[name]; exists && w.owner(name) == "" { // the record could not be written
			return connectstatus.Java
		}
	}
	return w.owner(name)
}

func otherRuntime(runtime string) string {
	if runtime == connectstatus.Java {
		return connectstatus.Ottla
	}
	return connectstatus.Java
}

func nameTaken(name, runtime string) error {
	if runtime == connectstatus.Java {
		return reject(http.StatusConflict, "Connector %s already exists on the Java cluster", name)
	}
	return reject(http.StatusConflict, "Connector %s already exists", name)
}

// checkOttlaMayWrite returns an error unless Ottla may store a config under a name. The result is free of races only
// inside a transaction on the config topic.
func (w *Worker) checkOttlaMayWrite(name string) error {
	if err := w.checkNotMoving(name); err != nil {
		return err
	}
	if w.owner(name) == connectstatus.Java {
		return nameTaken(name, connectstatus.Java)
	}
	return nil
}

// withJavaName reserves a name and calls create, which creates the connector on the Java cluster and returns its type.
func (w *Worker) withJavaName(ctx context.Context, name string, create func() (string, error)) error {
	mine := store.JavaName{Type: unknownType, ReservedUntil: time.Now().Add(reservation).UnixMilli()}
	var before store.JavaName
	var recorded bool
	err := w.update(ctx, func(_ context.Context, b *store.Batch) error {
		if _, local := w.configs.Get(name); local {
			return nameTaken(name, connectstatus.Ottla)
		}
		before, recorded = w.configs.JavaName(name)
		b.PutJavaName(name, mine)
		return w.checkNotMoving(name)
	})
	if err != nil {
		return err
	}

	kind, err := create()
	// After a timeout, the connector may still appear. Keep the reservation, for a later listing to resolve.
	if err != nil && !remote.HadNoEffect(err) {
		return err
	}

	// The outcome is known, so confirm the reservation or undo it, even if the client has disconnected.
	settled := w.update(context.WithoutCancel(ctx), func(_ context.Context, b *store.Batch) error {
		switch now, _ := w.configs.JavaName(name); {
		case now != mine: // another request or a listing has replaced the record
		case err == nil:
			b.PutJavaName(name, store.JavaName{Type: kind})
		case recorded:
			b.PutJavaName(name, before)
		default:
			b.DeleteJavaName(name)
		}
		return nil
	})
	if settled != nil {
		w.log.Warn("cannot record the connectors of the Java cluster", "error", settled)
	}
	return err
}
