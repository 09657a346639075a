// Package standbyctl manages standbys (package mirror) from outside, for `ottla standby` and for simulations.
//
// A [Cluster] makes the calls of package standbyop. A [Pair] runs what spans two clusters: a switch-over, and a
// failback. It keeps no state of its own. Each run derives its steps from what both clusters have stored, so a run that
// was interrupted at any point is completed by another. Nothing here prints or uses the disk.
//
// To run the main tests of this package:
//
//	go test ./internal/client/standbyctl ./internal/standby ./internal/test/commands
package standbyctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
)

// WorkTime is how long a broker may work on an operation that contacts the source or changes something. It is added to
// the timeout, and the Kafka client's kgo.RequestTimeoutOverhead must allow for both.
const WorkTime = 25 * time.Second

// ErrUnsupported means that a cluster is Apache Kafka, another product, or a release of Ottla without standbys.
var ErrUnsupported = operation.ErrUnsupported

// Cluster is a standby cluster, or a source.
type Cluster struct {
	// Working, if it is set, is told the progress of an operation that takes more than one request.
	Working func(progress string)

	client *kgo.Client
	admin  *admin.Client
}

// New returns the cluster that a client is connected to. The caller closes the client. opts.Annotate is applied to the
// errors of requests, since the caller of a Pair cannot tell which cluster an error is from.
func New(client *kgo.Client, opts admin.Options) *Cluster {
	return &Cluster{client: client, admin: admin.New(client, opts)}
}

// request repeats an attempt while its error is transient, for the timeout and some extra time.
func request[T any](
	ctx context.Context, c *Cluster, extra time.Duration, attempt func(context.Context) (T, error),
) (T, error) {
	limited, cancel := context.WithTimeout(ctx, c.admin.Timeout()+extra)
	defer cancel()
	result, err := admin.Retry(limited, func() (T, error) { return attempt(limited) })
	switch {
	case err == nil:
		return result, nil
	case ctx.Err() != nil:
		return result, ctx.Err()
	}
	return result, c.admin.Annotate(err)
}

// call runs an operation on any broker. Its time starts again whenever the cluster reports progress.
func call[T any](ctx context.Context, c *Cluster, extra time.Duration, name string, req any) (T, error) {
	return callWhile[T](ctx, c, extra, name, req, func() bool { return true }, func(error) {})
}

// callWhile is like call, but returns a report of progress as the error unless goesOn is true. It tells observe the
// result of each attempt.
func callWhile[T any](
	ctx context.Context, c *Cluster, extra time.Duration, name string, req any, goesOn func() bool,
	observe func(error),
) (T, error) {
	for {
		var progress error
		result, err := request(ctx, c, extra, func(ctx context.Context) (T, error) {
			result, err := callOn[T](ctx, admin.AnyBroker(c.client), name, req)
			observe(err)
			if standbyop.IsProgress(err) {
				progress = err
				return result, nil
			}
			return result, err
		})
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			return result, fmt.Errorf("%s: %w", name, err)
		}
		if err != nil || progress == nil {
			return result, err
		}
		if !goesOn() {
			return result, fmt.Errorf("stopped waiting: %w", progress)
		}
		if c.Working != nil {
			c.Working(progress.Error())
		}
	}
}

func callOn[T any](ctx context.Context, broker kmsg.Requestor, name string, req any) (T, error) {
	result, err := operation.Call[T](ctx, broker, name, req)
	if errclass.Unsupported(err) && !errors.Is(err, ErrUnsupported) { // not even the carrier is known
		err = fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	return result, err
}

// ProblemsError means that a standby was not created or changed, because its plan has problems.
type ProblemsError []string

func (e ProblemsError) Error() string {
	if len(e) == 1 {
		return e[0]
	}
	return fmt.Sprintf("%s (and %d more)", e[0], len(e)-1)
}

// Create plans or creates a standby. If the plan has problems, it is returned with a ProblemsError.
func (c *Cluster) Create(ctx context.Context, req standbyop.CreateRequest) (standbyop.CreatePlan, error) {
	return c.define(ctx, standbyop.Create, req)
}

// Login is like Create, but replaces only the client properties of a standby.
func (c *Cluster) Login(ctx context.Context, req standbyop.CreateRequest) (standbyop.CreatePlan, error) {
	return c.define(ctx, standbyop.Login, req)
}

// define repeats a request while its plan has transient problems, for the timeout.
func (c *Cluster) define(
	ctx context.Context, op string, req standbyop.CreateRequest,
) (plan standbyop.CreatePlan, err error) {
	for attempt := range retry.Every(pollInterval).Within(c.admin.Timeout()).Loop(ctx) {
		plan, err = call[standbyop.CreatePlan](ctx, c, WorkTime, op, req)
		switch {
		case err != nil || len(plan.Problems) == 0:
			return plan, err
		case !plan.Transient || attempt.IsLast():
			return plan, ProblemsError(plan.Problems)
		}
	}
	return plan, ctx.Err()
}

// Resync plans or makes stopped partitions follow the source again.
func (c *Cluster) Resync(ctx context.Context, req standbyop.ResyncRequest) (standbyop.ResyncPlan, error) {
	return call[standbyop.ResyncPlan](ctx, c, WorkTime, standbyop.Resync, req)
}

// Delete plans or deletes a standby.
func (c *Cluster) Delete(ctx context.Context, req standbyop.DeleteRequest) (standbyop.DeletePlan, error) {
	return call[standbyop.DeletePlan](ctx, c, WorkTime, standbyop.Delete, req)
}

// Describe returns the status of one standby, or of all.
func (c *Cluster) Describe(ctx context.Context, req standbyop.StatusRequest) ([]standbyop.Status, error) {
	resp, err := call[standbyop.StatusResponse](ctx, c, 0, standbyop.Describe, req)
	return resp.Standbys, err
}

// Status returns the status of a standby, with only those partitions that have a problem.
func (c *Cluster) Status(ctx context.Context, name string) (standbyop.Status, error) {
	return c.status(ctx, standbyop.StatusRequest{Name: name})
}

func (c *Cluster) status(ctx context.Context, req standbyop.StatusRequest) (standbyop.Status, error) {
	all, err := c.Describe(ctx, req)
	if err != nil {
		return standbyop.Status{}, err
	}
	if len(all) != 1 || all[0].Name != req.Name {
		return standbyop.Status{}, operation.Errorf(kerr.ResourceNotFound, "standby %q does not exist", req.Name)
	}
	return all[0], nil
}

// IsUnknown reports whether an error means that a standby does not exist.
func IsUnknown(err error) bool { return errors.Is(err, kerr.ResourceNotFound) }

// States returns the topics that have a relation to another cluster, by name.
func (c *Cluster) States(ctx context.Context) (map[string]mirror.Topic, error) {
	resp, err := call[standbyop.StatesResponse](ctx, c, 0, standbyop.States, standbyop.StatesRequest{})
	return resp.Topics, err
}

// ReadOnlyTopics returns the sorted names of the topics that a switch-over has made read-only, and that match one of
// some patterns if there are any.
func (c *Cluster) ReadOnlyTopics(ctx context.Context, patterns []string) (names []string, _ error) {
	selects, err := mirror.Filter{Include: patterns}.Selector()
	if err != nil {
		return nil, err
	}
	states, err := c.States(ctx)
	for name, t := range states {
		if t.State == mirror.ReadOnly && selects(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, err
}

// withoutDeleted removes the topics that the cluster reports as missing from a list. If it does not respond, the request
// that uses the list reports that.
func (c *Cluster) withoutDeleted(ctx context.Context, topics []string) []string {
	if len(topics) == 0 {
		return nil // the request would be for all topics
	}
	meta, err := c.metadata(ctx, topics...)
	if err != nil {
		return topics
	}
	deleted := map[string]bool{}
	for _, t := range meta.Topics {
		if t.Topic != nil && t.ErrorCode == kerr.UnknownTopicOrPartition.Code {
			deleted[*t.Topic] = true
		}
	}
	return slices.DeleteFunc(topics, func(name string) bool { return deleted[name] })
}

// Brokers returns the cluster's ID and its brokers.
func (c *Cluster) Brokers(ctx context.Context) (kadm.Metadata, error) {
	return request(ctx, c, 0, c.admin.Kadm().BrokerMetadata)
}

// metadata returns the named topics, or all. It does not use the client's cache, nor wait for leaders.
func (c *Cluster) metadata(ctx context.Context, topics ...string) (*kmsg.MetadataResponse, error) {
	req := admin.MetadataRequest(topics)
	var resp *kmsg.MetadataResponse
	_, err := request(ctx, c, 0, func(ctx context.Context) (_ struct{}, err error) {
		resp, err = req.RequestWith(ctx, admin.AnyBroker(c.client))
		return struct{}{}, err
	})
	return resp, err
}
