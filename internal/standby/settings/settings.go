// Package settings copies the settings of a source cluster to its standby: topic and group configs, ACLs, quotas, and
// the schemas of a registry whose topic cannot be mirrored. With the records alone, an application that moves to the
// standby could be denied access, or fail to decode them.
//
// The standby's coordinator calls [Sync] periodically. For each kind of setting, a run reads both clusters and changes
// what differs, so the next run finishes the work of a run that has failed. Three rules protect the settings of the
// standby's own administrators, and settings of which it may have the only copy:
//
//   - The standby deletes only settings that it has created. An inventory in the [Store] lists them, and is saved
//     before each change. A former source also deletes the settings that it has handed over (ownership.go).
//   - An error is never taken for absence: if a kind of setting cannot be read, none of that kind is changed.
//   - Settings that a promoted topic may need are kept.
//
// Calls for one standby must not be concurrent, except for calls of [Plan].
package settings

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/human"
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
	// Inherit is for Plan, which then acts as if the function Inherit had been called with it.
	Inherit standbyop.Ownership
	// Authorizer is this cluster's, or nil if it has none.
	Authorizer *acl.Config
	// HasGroupsClaim specifies whether this cluster reads groups of users from OAuth tokens.
	HasGroupsClaim bool
	// FS has the files that the ssl.* properties of the registries name. nil means the system's.
	FS vfs.FS
	// Transport, unless it is nil, replaces the connections to the registries.
	Transport http.RoundTripper
	// SkipSourceIDs, unless it is nil, raises the next schema ID beyond the source's IDs. It must succeed before this
	// cluster's registry leaves IMPORT mode.
	SkipSourceIDs func(context.Context) error
	// Progress, unless it is nil, receives the progress of long steps. It is called from several goroutines.
	Progress func(step string, done, total int)
	Registry RegistryRound
}

// Summary is the result of a run.
type Summary struct {
	// ACLs and Quotas count the ACLs and limits of the source that the standby is to have.
	ACLs, Quotas int
	// Warnings describes the settings that are left out on purpose or for lack of a right. Problems describes failures.
	Warnings, Problems []string
	// Causes has the error for each of Problems that comes from a single error, by the problem's text.
	Causes map[string]error
	// Blockers has the problems that hold up a switch-over, because they could leave records without their schemas, or
	// widen access. The message for a failure also explains how to promote without that kind of setting.
	Blockers []string
	// OwnPolicy has the mirror.Topic.OwnPolicy of the mirrors whose configs were compared, by their local IDs.
	OwnPolicy map[model.UUID]bool
	// Effects is set by Plan. It has the rights and the retention that a Sync would change in this cluster.
	Effects standbyop.Effects
}

// Plan is a dry run of Sync. It sends no change, so it cannot report that a change would be rejected. It usually reads
// only the list of a registry's subjects.
func Plan(ctx context.Context, cfg Config) (Summary, error) { return newRun(cfg, true).all(ctx) }

// Sync makes the standby's settings follow the source's. If one kind of setting fails, the others are still copied, and
// the failure is in Summary.Problems. An error means that the run could not start, or that ctx has ended.
//
// While there is no mirror topic, Sync calls FinishSchemas instead of copying schemas. For a standby that has ended, it
// does nothing else.
func Sync(ctx context.Context, cfg Config) (Summary, error) {
	// A rehearsed failover will be undone, but a schema that was registered here could not be. So IMPORT mode stays.
	if cfg.Standby.Rehearsal {
		return Summary{}, nil
	}
	// A standby has ended once all its topics are promoted, that is, writable here.
	if cfg.Standby.Ended {
		return Summary{}, FinishSchemas(ctx, cfg)
	}
	r := newRun(cfg, false)
	if len(cfg.Topics) == 0 { // first, because the rest fails if the source is lost
		if err := FinishSchemas(ctx, cfg); err != nil {
			r.problem(err)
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
	// own has this cluster's topics that are not mirrors of the standby, and promoted the subset that once were. Both
	// are sorted.
	own, promoted []string
	// plannedACLs has the ACLs that this cluster would have if the run were not dry.
	plannedACLs []acl.Binding
}

func newRun(cfg Config, dry bool) *run {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)).With("standby", cfg.Standby.Name)
	// Lookups in this list use a binary search.
	cfg.Topics = slices.Sorted(slices.Values(cfg.Topics))
	if cfg.Progress == nil {
		cfg.Progress = func(string, int, int) {}
	}
	return &run{Config: cfg, dry: dry, summary: Summary{Causes: map[string]error{}}}
}

func (r *run) begin(ctx context.Context) (err error) {
	if r.inventory, err = loadInventory(ctx, r.Store); err != nil {
		return err
	}
	// This does nothing unless the run plans a reversal of the two clusters' roles.
	r.inventory.inherit(r.Inherit)
	return r.readTopics(ctx)
}

// all copies each kind of setting in turn.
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
			r.problem(fmt.Errorf("cannot copy the %s: %w", part.name, err))
		}
	}
	// Each kind saves its additions before it makes them. This save stores the rest, such as the deletions.
	if !r.dry {
		if err := r.inventory.save(ctx); err != nil {
			r.problem(err)
		}
	}
	return r.summary, ctx.Err()
}

// readTopics lists the topics of both clusters, and finds the promoted topics.
func (r *run) readTopics(ctx context.Context) (err error) {
	var cluster string
	if cluster, r.sourceIDs, err = listTopics(ctx, r.Source); err != nil {
		return fmt.Errorf("cannot list the topics of the source: %w", err)
	}
	// Following another cluster's settings would delete the settings that were copied.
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
		// The inventory lists the mirrors of earlier runs. A listed topic that is no longer a mirror has been promoted.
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
	meta, err := admin.ReadMetadata(ctx, client)
	ids = make(topicIDs, len(meta.Topics))
	for name, t := range meta.Topics {
		ids[name] = model.UUID(t.ID)
	}
	return meta.Cluster, ids, err
}

func adminOf(client *kgo.Client) *admin.Client {
	return admin.New(client, admin.Options{Timeout: requestTimeout})
}

func (r *run) warn(format string, args ...any) {
	r.summary.Warnings = append(r.summary.Warnings, fmt.Sprintf(format, args...))
}

func (r *run) problem(err error) {
	r.summary.Problems = append(r.summary.Problems, err.Error())
	r.summary.Causes[err.Error()] = err
}

// block records a failure that holds up a switch-over. without is the option of `ottla standby create` that leaves out
// the failing part, as in "with --no-acls".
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

// list joins up to maxListed items for a message, sorted and without duplicates.
func list(items []string) string {
	return human.List(slices.Compact(slices.Sorted(slices.Values(items))), maxListed)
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
