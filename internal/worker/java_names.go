package worker

// This file keeps the names of both runtimes apart. The config topic has a store.JavaName for each
// connector of the Java cluster. It is written before a connector is created there, in a transaction that
// also checks Ottla's connectors, and for those that were created directly, when a worker finds them.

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
	// reservation outlasts a request to the Java cluster, and the time that Java allows for it.
	reservation = 2 * requestTimeout
	unknownType = "unknown"
)

// javaSide is what a worker has of the Java cluster.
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

// survey is the result of listing the connectors of the Java cluster.
type javaListing struct {
	before     map[string]store.JavaName // the records from before the list was requested
	withStatus bool
	connectors map[string]remote.Connector
}

// take lists the connectors.
func (v *javaListing) fetch(ctx context.Context, s *remote.Session) (err error) {
	if v.connectors, err = s.Infos(ctx); err != nil {
		return err
	}

	// A list comes from what the Java worker has read so far. A request for one connector waits until
	// it is up to date, so only that proves a deletion.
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

// corrections returns the records that differ from a survey; nil stands for a deletion. It leaves those
// that have changed since the survey started.
func (w *Worker) corrections(v javaListing) map[string]*store.JavaName {
	changes := map[string]*store.JavaName{}
	records := w.configs.JavaNames()
	for name, c := range v.connectors {
		_, local := w.configs.Get(name)
		_, recorded := records[name]
		if _, deleted := v.before[name]; !local && !recorded && !deleted {
			changes[name] = &store.JavaName{Type: c.Info.Type}
		}
	}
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

// record brings the config topic in line with a survey. A failure is only logged, because the next
// survey repeats the attempt.
func (w *Worker) recordJavaNames(ctx context.Context, v javaListing) {
	duplicates := map[string]bool{}
	for name := range v.connectors {
		_, local := w.configs.Get(name)
		record, _ := w.configs.JavaName(name)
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

	// Lists must stay available while Kafka is not. A client that disconnects must not interrupt the
	// transaction, which would block the readers of the topic.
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

// surveyJava lists the connectors of the Java cluster, and records their names.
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
	for down := false; ; {
		v := javaListing{before: w.configs.JavaNames(), withStatus: true}
		err := w.java.cluster.Read(ctx, v.fetch)
		interval := javaRetryInterval
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			if down {
				w.log.Info("the Java cluster is reachable again")
			}
			w.recordJavaNames(ctx, v)
			interval = javaPollInterval
		case !down:
			w.log.Warn("cannot list the connectors of the Java cluster", "error", err)
		}
		down = err != nil
		if down {
			v.connectors = w.unreachableConnectors(err)
		}
		w.publishJava(ctx, v.connectors)
		if retry.Sleep(ctx, interval) != nil {
			return
		}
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

// locate is owner, but first asks the Java cluster about a name that is not Ottla's. While that cluster
// is down, the records decide, so that Ottla's own connectors can still be created.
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

// checkOttlaMayWrite returns an error unless Ottla may store a config under a name. It is decisive in a
// transaction on the config topic.
func (w *Worker) checkOttlaMayWrite(name string) error {
	if err := w.checkNotMoving(name); err != nil {
		return err
	}
	if w.owner(name) == connectstatus.Java {
		return nameTaken(name, connectstatus.Java)
	}
	return nil
}

// withJavaName reserves a name and calls create, which returns the type of the connector that it has
// created on the Java cluster. If the outcome is unknown, the name stays reserved until a survey tells.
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
	if err != nil && !remote.HadNoEffect(err) {
		return err
	}
	settled := w.update(context.WithoutCancel(ctx), func(_ context.Context, b *store.Batch) error {
		switch now, _ := w.configs.JavaName(name); {
		case now != mine: // another request or a survey has replaced the record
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
