// Package settings copies to a standby what its source has besides records and offsets: topic and group configs, ACLs,
// quotas, and the schemas of a registry whose topic cannot be mirrored.
//
// Each part reads both clusters and changes what differs, so a run that fails is finished by the next one. Three rules
// protect what the standby's own administrators have set up, and what may be the only copy:
//
//   - Only what the standby has created is deleted. A inventory in the [Store] lists that, and is saved before each change.
//     A former source also deletes what it has handed over (ownership.go).
//   - An error is never taken for absence: a part that cannot be read changes nothing.
//   - What a promoted topic may need is kept.
//
// Calls for one standby must not be concurrent, except those of [Plan].
package settings

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	requestTimeout = 15 * time.Second
	// perRequest is the number of topics or ACLs in a request. It keeps a response at a few megabytes.
	perRequest = 500
	// maxListed is the number of items that a message names.
	maxListed = 10
)

// Config describes a standby and its two clusters.
type Config struct {
	Source, Local *kgo.Client
	Standby       mirror.Standby
	// Topics are the mirror topics. For Plan, they need not exist yet.
	Topics []string
	Store  Store        // may be nil for Plan
	Log    *slog.Logger // nil discards the log
	// Adopted has the topics among Topics that this cluster had before the source took them over.
	Adopted []string
	// Inherit makes Plan show the result of a Sync after Inherit.
	Inherit standbyop.Ownership
	// Authorizer is this cluster's, or nil if it has none.
	Authorizer *acl.Config
	// FS has the files that the ssl.* properties of the registries name. nil means the system's.
	FS vfs.FS
	// Transport, unless it is nil, replaces the connections to the registries.
	Transport http.RoundTripper
	// SkipSourceIDs, unless it is nil, must succeed before this cluster's registry leaves IMPORT mode.
	SkipSourceIDs func(context.Context) error
	// Progress, unless it is nil, is called concurrently with how far a step that can take long has come.
	Progress func(step string, done, total int)
	Registry RegistryRound
}

// Summary is the result of a run.
type Summary struct {
	// ACLs and Quotas count the ACLs and limits of the source that the standby is to have.
	ACLs, Quotas int
	// Warnings name what is left out on purpose or for lack of a right, and Problems what has failed.
	Warnings, Problems []string
	// Blockers has the problems with which a promotion could leave records without their schemas, or widen access. Each
	// names the way to promote without that part.
	Blockers []string
	// OwnPolicy has the mirror.Topic.OwnPolicy of the mirrors whose configs were compared, by their local IDs.
	OwnPolicy map[model.UUID]bool
	// Effects is set by Plan. It has what a Sync would change in this cluster.
	Effects standbyop.Effects
}

// Plan returns what Sync would, without changing anything. So it cannot report that a change would be rejected. Of a
// registry it needs only the subjects.
func Plan(ctx context.Context, cfg Config) (Summary, error) { return newRun(cfg, true).all(ctx) }

// Sync makes the standby's settings follow the source's. An error means that nothing was copied; a part that fails
// does not stop the others, and is among the problems. For a standby that has ended, it only calls FinishSchemas.
// It also does that, and copies no schemas, while there is no mirror topic.
func Sync(ctx context.Context, cfg Config) (Summary, error) {
	if cfg.Standby.Rehearsal { // a schema that was registered here could not be discarded, so IMPORT mode stays
		return Summary{}, nil
	}
	if cfg.Standby.Ended {
		return Summary{}, FinishSchemas(ctx, cfg)
	}
	r := newRun(cfg, false)
	if len(cfg.Topics) == 0 { // this comes first, because the source may be lost
		if err := FinishSchemas(ctx, cfg); err != nil {
			r.problem("%v", err)
		}
	}
	return r.all(ctx)
}

type topicIDs map[string]model.UUID

// A run is one call of Plan or Sync.
type run struct {
	Config
	dry       bool
	inventory *inventory
	summary   Summary

	sourceIDs, localIDs topicIDs // of all topics
	// own has the sorted topics of this cluster that are no mirrors, and promoted those of them that have been.
	own, promoted []string
	// plannedACLs has the ACLs that this cluster would have if the run were not dry.
	plannedACLs []acl.Binding
}

func newRun(cfg Config, dry bool) *run {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)).With("standby", cfg.Standby.Name)
	cfg.Topics = slices.Sorted(slices.Values(cfg.Topics))
	if cfg.Progress == nil {
		cfg.Progress = func(string, int, int) {}
	}
	return &run{Config: cfg, dry: dry}
}

func (r *run) begin(ctx context.Context) (err error) {
	if r.inventory, err = loadInventory(ctx, r.Store); err != nil {
		return err
	}
	r.inventory.inherit(r.Inherit)
	return r.readTopics(ctx)
}

func (r *run) all(ctx context.Context) (Summary, error) {
	if err := r.begin(ctx); err != nil {
		return Summary{}, err
	}
	for _, part := range []struct {
		name    string
		enabled bool
		copy    func(context.Context) error
	}{
		{"topic configs", true, r.copyConfigs},
		{"group configs", true, r.copyGroupConfigs},
		{"ACLs", r.copiesACLs(), r.copyACLs},
		{"quotas", !r.Standby.NoQuotas, r.copyQuotas},
		{"schemas", len(r.Standby.Registry) > 0 && len(r.Topics) > 0, r.copySchemas},
	} {
		if !part.enabled {
			continue
		}
		if err := part.copy(ctx); err != nil {
			r.problem("cannot copy the %s: %v", part.name, err)
		}
	}
	if !r.dry {
		if err := r.inventory.save(ctx); err != nil {
			r.problem("%v", err)
		}
	}
	return r.summary, ctx.Err()
}

// readTopics lists the topics of both clusters, and finds those that have been promoted.
func (r *run) readTopics(ctx context.Context) (err error) {
	var cluster string
	if cluster, r.sourceIDs, err = listTopics(ctx, r.Source); err != nil {
		return fmt.Errorf("cannot list the topics of the source: %w", err)
	}
	if want := string(r.Standby.SourceID); want != "" && cluster != want {
		return fmt.Errorf("the source's address belongs to cluster %s instead of %s", cluster, want)
	}
	if _, r.localIDs, err = listTopics(ctx, r.Local); err != nil {
		return fmt.Errorf("cannot list the topics of this cluster: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(r.localIDs)) {
		if has(r.Topics, name) || !IsCopyable(name) {
			continue
		}
		r.own = append(r.own, name)
		if r.inventory.has(topicKind, name) {
			r.promoted = append(r.promoted, name)
		}
	}
	replace(r.inventory, topicKind, slices.Concat(r.Topics, r.promoted))
	return nil
}

func listTopics(ctx context.Context, client *kgo.Client) (cluster string, ids topicIDs, _ error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return "", nil, err
	}
	ids = make(topicIDs, len(resp.Topics))
	for _, t := range resp.Topics {
		if t.Topic != nil {
			ids[*t.Topic] = t.TopicID
		}
	}
	if resp.ClusterID != nil {
		cluster = *resp.ClusterID
	}
	return cluster, ids, nil
}

func adminOf(client *kgo.Client) *admin.Client {
	return admin.New(client, admin.Options{Timeout: requestTimeout})
}

func (r *run) warn(format string, args ...any) {
	r.summary.Warnings = append(r.summary.Warnings, fmt.Sprintf(format, args...))
}

func (r *run) problem(format string, args ...any) {
	r.summary.Problems = append(r.summary.Problems, fmt.Sprintf(format, args...))
}

// block makes a failure of a part hold a promotion back. without is how to run `ottla standby create` to leave it out.
func (r *run) block(part, failure, without string) {
	r.summary.Blockers = append(r.summary.Blockers, fmt.Sprintf(
		"the %s have not been copied: %s; remove the cause, or run `ottla standby create` again %s",
		part, failure, without))
}

// warnOf adds a warning that lists items, if there are any.
func (r *run) warnOf(text string, items []string) {
	if len(items) > 0 {
		r.warn("%s: %s", text, list(items))
	}
}

// list joins the first of some items, in order and without duplicates.
func list(items []string) string {
	items = slices.Compact(slices.Sorted(slices.Values(items)))
	if len(items) > maxListed {
		return fmt.Sprintf("%s and %d more", strings.Join(items[:maxListed], ", "), len(items)-maxListed)
	}
	return strings.Join(items, ", ")
}

// findings has the items to which each message applies, so that a thousand topics cause one warning.
type findings map[string][]string

func (f findings) add(item, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	f[text] = append(f[text], item)
}

func (f findings) messages() (all []string) {
	for _, text := range slices.Sorted(maps.Keys(f)) {
		all = append(all, text+": "+list(f[text]))
	}
	if len(all) > maxListed {
		return append(all[:maxListed], fmt.Sprintf("%d more messages are left out", len(all)-maxListed))
	}
	return all
}

func has(sorted []string, name string) bool {
	_, found := slices.BinarySearch(sorted, name)
	return found
}
