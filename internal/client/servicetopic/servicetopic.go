// Package servicetopic finds out which topics must change clusters together, because they have the state of one service
// or its work uses them, and which source connectors run on them.
//
// It reads the records of Connect and SQL (docs/formats) without their services, because the core build, which promotes
// the topics of a standby, has neither.
//
// To run the main tests of this package:
//
//	go test ./internal/client/servicetopic ./internal/standby ./internal/test/commands
package servicetopic

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

const (
	// stallTimeout is how long the reading of a topic may make no progress.
	stallTimeout = 2 * time.Second
	// maxRetained limits the memory for a user's topic that only looks like that of a service.
	maxRetained = 64 << 20
	// SQLCatalog is the topic of SQL's definitions. It also starts the names of SQL's other topics.
	SQLCatalog = "_ottla_sql"
)

// A Service is a schema registry, the SQL runners, or a group of Connect workers.
type Service struct {
	// Name is for the middle of a sentence.
	Name string
	// Topics are those that only the service writes.
	Topics []string
	// Jobs are its views or connectors.
	Jobs []Job
	// Unread, unless it is nil, is why both lists may be incomplete.
	Unread error
}

// A Job is a connector, a view, or another persistent query.
type Job struct {
	Name        string
	IsConnector bool
	// Uses has the topics that it reads or writes.
	Uses []string
	// Output is the one of those that a query writes.
	Output string
	// OwnerKey is the SCRAM user whose key has signed the job's owner, or "" if the job has no owner.
	OwnerKey string
	// Owner is the principal as which the job runs, or "".
	Owner string
}

// Needs returns all topics without which the service cannot run, sorted.
func (s Service) Needs() []string {
	needs := slices.Clone(s.Topics)
	for _, job := range s.Jobs {
		needs = append(needs, job.Uses...)
	}
	slices.Sort(needs)
	return slices.Compact(needs)
}

// Find returns the services that have their state in some of a cluster's topics.
func Find(ctx context.Context, cl *kgo.Client, topics []string) (services []Service) {
	for _, name := range topics {
		if schemas, isIDs := strings.CutPrefix(name, model.RegistryIDsPrefix); isIDs {
			services = append(services, Service{Name: "the schema registry", Topics: []string{schemas, name}})
		}
	}
	if slices.Contains(topics, SQLCatalog) {
		services = append(services, findSQL(ctx, cl, topics))
	}
	// The Iceberg catalog has one topic, which the connectors that write tables add to theirs.
	all, _ := FindWorkers(ctx, cl, topics) // with an error, it has those with the usual names
	for _, w := range all {
		services = append(services, w.service(ctx, cl, topics))
	}
	return services
}

// Queries returns the views and the other persistent queries. After an error, the list may be incomplete.
func Queries(ctx context.Context, cl *kgo.Client, topics []string) ([]Job, error) {
	if !slices.Contains(topics, SQLCatalog) {
		return nil, nil
	}
	s := findSQL(ctx, cl, topics)
	return s.Jobs, s.Unread
}

func findSQL(ctx context.Context, cl *kgo.Client, topics []string) Service {
	s := Service{Name: "SQL"}
	for _, name := range topics {
		if name == SQLCatalog || name == SQLCatalog+"_status" || strings.HasPrefix(name, SQLCatalog+"-") {
			s.Topics = append(s.Topics, name)
		}
	}
	entries, signatures, err := readLatest(ctx, cl, SQLCatalog)
	s.Unread = err
	for key, value := range entries {
		var entry struct {
			Kind   string
			Table  struct{ Topic string }
			Inputs []string
		}
		_ = json.Unmarshal(value, &entry) // the runners skip an invalid one too
		if entry.Kind == "view" {
			s.Topics = append(s.Topics, entry.Table.Topic)
		}
		if entry.Kind == "view" || entry.Kind == "insert" {
			name := key[:max(0, strings.LastIndex(key, "/"))]
			output := entry.Table.Topic
			s.Jobs = append(s.Jobs, Job{
				Name:     cmp.Or(name, key),
				Uses:     append(entry.Inputs, output),
				Output:   output,
				OwnerKey: signatures[key].key(),
				Owner:    signatures[key].owner(),
			})
		}
	}
	slices.Sort(s.Topics)
	return s
}

// readLatest returns the last committed value of each key in a topic, without the deleted ones. signatures has the
// owners of the same records.
func readLatest(
	ctx context.Context, cl *kgo.Client, topic string,
) (latest map[string][]byte, signatures map[string]signature, _ error) {
	latest = map[string][]byte{}
	signatures = map[string]signature{}
	retained := 0
	err := readTopic(ctx, cl, topic, func(r *kgo.Record) error {
		key := string(r.Key)
		if old, found := latest[key]; found {
			retained -= len(key) + len(old) + len(signatures[key])
			delete(latest, key)
			delete(signatures, key)
		}
		if r.Value != nil {
			signatures[key] = signatureOf(r)
			retained += len(key) + len(r.Value) + len(signatures[key])
			latest[key] = slices.Clone(r.Value)
		}
		if retained > maxRetained {
			return fmt.Errorf("it has more than %d MiB", maxRetained>>20)
		}
		return nil
	})
	if err != nil {
		return latest, signatures, fmt.Errorf("cannot read topic %s: %w", topic, err)
	}
	return latest, signatures, nil
}

func readTopic(ctx context.Context, cl *kgo.Client, name string, apply func(*kgo.Record) error) error {
	listing, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	ends, err := admin.Retry(listing, func() (kadm.ListedOffsets, error) {
		ends, err := kadm.NewClient(cl).ListCommittedOffsets(listing, name)
		return ends, cmp.Or(err, ends.Error())
	})
	if err != nil {
		return err
	}
	topic := fetch.NewTopic(fetch.Via(cl), name)
	cfg := fetch.Config{Isolation: fetch.ReadCommitted, Timeout: stallTimeout}
	for partition := range int32(len(ends[name])) {
		bounds := fetch.Range{From: fetch.At(fetch.Earliest), To: ends[name][partition].Offset}
		if bounds.To == 0 {
			continue
		}
		if err := fetch.ReadRange(ctx, topic, partition, bounds, cfg, apply); err != nil {
			return err
		}
	}
	return nil
}
