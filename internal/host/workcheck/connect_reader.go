package workcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	clusterhistory "ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/worker/store"
)

const (
	// searchEagerlyFor is how long each round lists the cluster's groups while no worker is found. That outlasts
	// restartGrace, so a worker that returns in time is never reported as missing.
	searchEagerlyFor = 2 * restartGrace
	// maxSampled is how many records may precede the first connector, such as those of deleted ones.
	maxSampled = 1000
)

// A connectReader observes a topic that may be the config topic of Connect workers.
type connectReader struct {
	configs, statuses tail
	stored            *store.Replay
	size              retained
	sampled           int  // the records before the first connector
	recognized        bool // it has had a connector
	elsewhere         bool // its connectors are not for Ottla's workers in this cluster

	group        string    // of the workers that were last seen
	missingSince time.Time // zero while they are running
	searchedAt   time.Time

	sources sourceTopics // see Watcher.HaltedTopics; empty if the last observation has failed
	jobs    *storedJobs  // nil before the first observation
}

func newConnectReader(topic string) *connectReader {
	return &connectReader{
		configs: tail{name: topic},
		stored:  store.NewReplay(),
		size:    retained{sizes: map[string]int{}},
	}
}

func (r *connectReader) expectsWork() bool {
	return !r.elsewhere && (r.recognized || isNamedLikeConfigTopic(r.configs.name))
}

// isNamedLikeConfigTopic accepts the default names, GROUP-configs, and the usual choices for Kafka Connect.
func isNamedLikeConfigTopic(name string) bool {
	return strings.HasSuffix(name, "-configs") || isMirrorConfigTopic(name) ||
		strings.Contains(name, "connect") && strings.Contains(name, "config")
}

func (r *connectReader) observe(ctx context.Context, at cluster) ([]assessment, error) {
	r.sources = sourceTopics{}
	err := r.readConfigs(ctx, at)
	r.jobs = &storedJobs{err: err}
	if err != nil {
		return nil, err
	}
	if r.group != "" || !isMirrored(r.configs.name, at.hasTopic) { // a copy's connectors read another cluster
		r.jobs.connectors = r.stored.Connectors()
	}
	if !r.hasConnectors() {
		return nil, nil
	}

	if pause := at.pauseOf(r.configs.name); pause.Err() != nil {
		observed := connectCluster{topic: r.configs.name, connectors: r.stored.Connectors()}
		return observed.pausedAssessments(pause), nil
	}
	running, err := r.findWorkers(ctx, at)
	// Kafka Connect's workers do not announce their topics, and the workers of a mirrored topic are in another cluster.
	isCopy := r.group == "" && isMirrored(r.configs.name, at.hasTopic)
	r.elsewhere = running.members == 0 && (r.stored.LastUsedByJava() || isCopy)
	if err != nil {
		return nil, err
	}
	if r.elsewhere {
		return nil, nil
	}
	if running.statusTopic != "" {
		if err := r.readStatuses(ctx, at, running.statusTopic); err != nil {
			return nil, err
		}
	}
	observed := connectCluster{
		topic:        r.configs.name,
		connectors:   r.stored.Connectors(),
		workers:      running,
		status:       r.stored.Status,
		takenOver:    r.stored.TakenOverBy() != "",
		rehearsal:    clusterhistory.IsRehearsal(at.image),
		javaNames:    r.stored.JavaNames(),
		javaStatuses: r.stored.JavaStatuses(),
	}
	r.sources = observed.sourceTopics(at.image, r.stored.Topics)
	return observed.assessments(time.Now()), nil
}

func (r *connectReader) hasConnectors() bool {
	return len(r.stored.Connectors()) > 0 || len(r.stored.JavaNames()) > 0
}

func (r *connectReader) readConfigs(ctx context.Context, at cluster) error {
	err := r.configs.readFirst(ctx, at, func(record *kgo.Record) error {
		if !r.recognized && r.configs.name != defaultConfigTopic {
			r.sampled++
			if !store.IsConfigKey(record.Key) || r.sampled > maxSampled {
				return errForeign
			}
		}
		if err := r.size.add(record); err != nil {
			return err
		}
		r.stored.ApplyConfig(record)
		r.recognized = r.recognized || r.hasConnectors()
		return nil
	})

	// A user's topic that the broker may not or cannot read is not tried again.
	if isUnreadable(err) && !r.recognized && !r.expectsWork() {
		return errForeign
	}
	return err
}

func isUnreadable(err error) bool {
	return isDenied(err) || fetch.IsCorrupt(err) || errors.Is(err, kgo.ErrMaxDecompress)
}

func (r *connectReader) readStatuses(ctx context.Context, at cluster, topic string) error {
	if topic != r.statuses.name {
		r.statuses = tail{name: topic}
	}
	return r.statuses.read(ctx, at, func(record *kgo.Record) error {
		if err := r.size.add(record); err != nil {
			return err
		}
		r.stored.ApplyStatus(record)
		return nil
	})
}

// findWorkers returns the workers that use the topic, which may be none.
func (r *connectReader) findWorkers(ctx context.Context, at cluster) (workers, error) {
	found, err := r.knownWorkers(ctx, at)
	if err == nil && found.members == 0 {
		found, err = r.search(ctx, at)
	}
	if err == nil && found.members > 0 {
		r.group = found.group
		r.missingSince = time.Time{}
	}
	if found.configTopic == r.configs.name { // the topic may have no record of the takeover
		r.stored.SetUsedByJava(false)
	}
	return found, err
}

// knownWorkers describes the group that has used the topic before.
func (r *connectReader) knownWorkers(ctx context.Context, at cluster) (workers, error) {
	if r.group == "" {
		return workers{}, nil
	}
	client, err := at.conn.get()
	if err != nil {
		return workers{}, err
	}
	described, err := describeWorkers(ctx, client, r.group)
	for _, w := range described {
		if w.rebalancing || w.configTopic == r.configs.name {
			return w, nil
		}
		r.noteReturnToJava(w)
	}
	return workers{}, err
}

// noteReturnToJava checks whether Kafka Connect has taken the topic's group back, which need not leave a record.
func (r *connectReader) noteReturnToJava(w workers) {
	areJava := w.members > 0 && !w.rebalancing && w.configTopic == ""
	if areJava && w.group == cmp.Or(r.group, r.stored.TakenOverBy()) {
		r.stored.SetUsedByJava(true)
	}
}

// search looks among all groups, which is expensive in a cluster that has many.
func (r *connectReader) search(ctx context.Context, at cluster) (workers, error) {
	now := time.Now()
	if r.missingSince.IsZero() {
		r.missingSince = now
	}
	if now.Sub(r.missingSince) > searchEagerlyFor && now.Sub(r.searchedAt) < slowInterval {
		return workers{}, nil
	}
	client, err := at.conn.get()
	if err != nil {
		return workers{}, err
	}
	all, err := listWorkers(ctx, client)
	for _, w := range all {
		if w.configTopic == r.configs.name {
			return w, nil
		}
		r.noteReturnToJava(w)
	}
	if err == nil && r.group == "" {
		err = checkSeesAllGroups(ctx, client)
	}
	if err == nil {
		r.searchedAt = now
	}
	return workers{}, err
}

// retained estimates the memory of the latest record of each key. Any user's topic may look like a config topic, and
// must not fill the memory of a broker.
type retained struct {
	sizes map[string]int
	total int
}

const (
	maxRetainedMiB = 32
	// entryOverhead is about what a key takes in addition to its record.
	entryOverhead = 256
)

func (s *retained) add(r *kgo.Record) error {
	key := string(r.Key)
	s.total -= s.sizes[key]
	delete(s.sizes, key)
	if r.Value != nil {
		s.sizes[key] = len(key) + len(r.Value) + entryOverhead
		s.total += s.sizes[key]
	}
	if s.total > maxRetainedMiB<<20 {
		return fmt.Errorf("the configs and statuses take more than %d MiB", maxRetainedMiB)
	}
	return nil
}
