package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/text/warnlist"
)

// The two sides of a flow, as they appear in property names.
const (
	source = "source"
	target = "target"
)

// maxWarnings limits the warnings in a status. The log has all of them.
const maxWarnings = 10

// flow is the replication from one cluster to another, as one call of a connector sees it. Its
// methods are safe for concurrent use.
type flow struct {
	connect.Env
	policy
	required, optional *connect.Schema // of bytes

	mu       sync.Mutex
	admins   map[string]*kgo.Client        // by side
	listers  map[*kgo.Client]*admin.Client // by admin client
	warnings map[string][]string           // by subject
}

func newFlow(env connect.Env) *flow {
	return &flow{
		Env:      env,
		policy:   newPolicy(env.Config),
		admins:   map[string]*kgo.Client{},
		listers:  map[*kgo.Client]*admin.Client{},
		warnings: map[string][]string{},
		required: &connect.Schema{Type: connect.TypeBytes},
		optional: &connect.Schema{Type: connect.TypeBytes, Optional: true},
	}
}

// close closes the admin clients, which must no longer be in use.
func (f *flow) close() {
	for _, cl := range f.admins {
		cl.Close()
	}
}

// cluster names a side in a message.
func (f *flow) cluster(side string) string {
	return side + " cluster " + f.Config.String(side+".cluster.alias")
}

// connection returns the connection properties under the prefixes. Later prefixes take precedence.
func (f *flow) connection(prefixes ...string) map[string]string {
	props := map[string]string{}
	for _, prefix := range prefixes {
		for name, value := range f.Config.WithPrefix(prefix) {
			if name == "bootstrap.servers" || name == "client.id" || name == "security.protocol" ||
				strings.HasPrefix(name, "ssl.") || strings.HasPrefix(name, "sasl.") {
				props[name] = strings.TrimSpace(value)
			}
		}
	}
	return props
}

// options returns the options of a side's "consumer", "producer" or "admin" client.
func (f *flow) options(side, kind string) ([]kgo.Opt, error) {
	prefixes := []string{side + ".cluster.", kind + ".", side + "." + kind + "."}
	props := f.connection(prefixes...)
	if props["bootstrap.servers"] == "" {
		if side == source {
			return nil, connect.Problem{
				Property: "source.cluster.bootstrap.servers",
				Message:  "must list the brokers of the source cluster",
			}
		}
		props = f.connection(append([]string{"producer.override."}, prefixes...)...)
	}
	opts, err := f.Host.KafkaOptions(props)
	if err != nil {
		return nil, connect.Problem{Property: side + ".cluster.security.protocol", Message: err.Error()}
	}
	return opts, nil
}

// open returns a new client, which the caller closes.
func (f *flow) open(side, kind string, more ...kgo.Opt) (*kgo.Client, error) {
	opts, err := f.options(side, kind)
	if err != nil {
		return nil, err
	}
	return kgo.NewClient(slices.Concat(opts, more)...)
}

// withAdmin calls step with a side's admin client and a context that admin.timeout.ms limits.
func (f *flow) withAdmin(ctx context.Context, side string, step func(context.Context, *kgo.Client) error) (err error) {
	f.mu.Lock()
	cl := f.admins[side]
	if cl == nil {
		if cl, err = f.open(side, "admin"); err == nil {
			f.admins[side] = cl
		}
	}
	f.mu.Unlock()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, f.Config.Millis("admin.timeout.ms"))
	defer cancel()
	if err := step(ctx, cl); err != nil {
		return fmt.Errorf("%s: %w", f.cluster(side), err)
	}
	return nil
}

// lister returns the client that lists groups through cl. It is kept, because it remembers a denial.
func (f *flow) lister(cl *kgo.Client) *admin.Client {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.listers[cl] == nil {
		f.listers[cl] = admin.New(cl, admin.Options{})
	}
	return f.listers[cl]
}

// warn replaces the warnings about a subject, and logs those that are new.
func (f *flow) warn(subject string, texts ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	slices.Sort(texts)
	for _, text := range texts {
		if _, known := slices.BinarySearch(f.warnings[subject], text); !known {
			f.Log.Warn(text)
		}
	}
	f.warnings[subject] = texts
	if len(texts) == 0 {
		delete(f.warnings, subject)
	}
}

// report publishes progress together with the current warnings.
func (f *flow) report(p connect.Progress) {
	f.mu.Lock()
	for _, subject := range slices.Sorted(maps.Keys(f.warnings)) {
		p.Warnings = append(p.Warnings, f.warnings[subject]...)
	}
	f.mu.Unlock()
	p.Warnings = warnlist.Limit(p.Warnings, maxWarnings, warnlist.InLog)
	f.Host.Report(p)
}

// emitInternal emits a heartbeat or a checkpoint.
func (f *flow) emitInternal(
	ctx context.Context, task connect.SourceTask, topic string, partition map[string]any, at time.Time,
	key, value []byte,
) error {
	return task.Emit(ctx, &connect.SourceRecord{
		Record: connect.Record{
			Topic:        topic,
			HasPartition: true,
			Timestamp:    at,
			KeySchema:    f.required,
			Key:          key,
			ValueSchema:  f.required,
			Value:        value,
		},
		Position: connect.Position{Partition: connect.NewSourcePartition(partition), Offset: storedOffset{}},
	})
}

func comparePartitions(a, b topicPartition) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}
