package apply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/client/errclass"
)

// confirm waits until every broker shows the accepted changes of a phase. Brokers learn of a change after the
// controller has responded, and the next phase or the next run may reach any of them.
//
// A change fails only if a broker could be read and none shows it. A broker that lags or is unreachable gives a note.
func (r *Run) confirm(ctx context.Context, changes []*plan.Change) failures {
	if len(changes) == 0 {
		return nil
	}
	first := changes[0]
	if first.Phase == plan.OwnPassword || first.Kind == manifest.Schemas || first.Kind == manifest.Views {
		return nil // no login is possible; a registry and SQL respond only when a change is visible
	}
	brokers := []int32{anyBroker}
	if first.Kind != manifest.Connectors {
		if ids, err := r.cluster.brokerIDs(ctx); err == nil && len(ids) > 0 {
			brokers = ids
		}
	}
	var failed failures // those that no broker has shown; nil until one has been read
	for _, broker := range brokers {
		pending, err := r.await(ctx, broker, changes)
		switch {
		case err != nil:
			r.addNote(first.Key, "the change was accepted, but could not be read back: %v", r.redact(err))
			continue
		case failed == nil:
			failed = pending
		default:
			maps.DeleteFunc(failed, func(change *plan.Change, _ error) bool { return pending[change] == nil })
		}
		if len(pending) > 0 && len(brokers) > 1 {
			r.addNote(first.Key, "broker %d does not show %d of the changes to %s", broker, len(pending), first.Kind)
		}
	}
	return failed
}

func (r *Run) addNote(key manifest.Key, format string, a ...any) {
	r.Notes = append(r.Notes, plan.Note{Key: key, Text: fmt.Sprintf(format, a...)})
}

// await returns the changes that a broker still does not show at the end of the stall timeout.
func (r *Run) await(ctx context.Context, broker int32, changes []*plan.Change) (pending failures, err error) {
	poll(ctx, r.cluster.StallTimeout, func() bool {
		pending, err = r.invisible(ctx, broker, changes)
		if err != nil {
			stopped := broker != anyBroker && (errors.As(err, new(*errclass.DownError)) || errclass.Unlisted(err))
			return stopped || isDenied(err) || errors.Is(err, kerr.SaslAuthenticationFailed)
		}
		changes = slices.DeleteFunc(slices.Clone(changes), func(c *plan.Change) bool { return pending[c] == nil })
		return len(changes) == 0
	})
	if ctx.Err() != nil && len(changes) > 0 {
		return nil, ctx.Err()
	}
	return pending, err
}

// invisible compares the resources of some changes with a broker's state again.
func (r *Run) invisible(ctx context.Context, broker int32, changes []*plan.Change) (failures, error) {
	want := manifest.NewSet()
	for _, change := range changes {
		copyResource(want, r.want, change.Key)
	}
	reader := r.cluster.newReader(broker, want, nil)
	if err := reader.read(ctx); err != nil {
		return nil, err
	}
	again := plan.Make(want, reader.have, plan.Options{})
	differences := map[manifest.Key]error{}
	for _, change := range again.Changes {
		if change.Action == plan.Create || len(change.Details) == 0 {
			differences[change.Key] = errors.New("it does not exist")
		} else {
			differences[change.Key] = fmt.Errorf("%s differs", change.Details[0].Property)
		}
	}
	for _, problem := range again.Problems {
		differences[problem.Key] = problem.Err
	}
	pending := failures{}
	for _, change := range changes {
		cause := differences[change.Key]
		if change.Action == plan.Delete {
			cause = checkDeleted(reader.have, change.Key, cause)
		}
		for _, name := range change.Unset {
			if change.Kind == manifest.Users && reader.have.Users[change.Name].Mechanisms[name] > 0 {
				cause = fmt.Errorf("its %s credential exists", name)
			}
		}
		if cause != nil {
			pending[change] = fmt.Errorf("the change was accepted, but after %v %w", r.cluster.StallTimeout, cause)
		}
	}
	return pending, nil
}

// copyResource copies a resource. One that the source does not have becomes empty, so that it is read.
func copyResource(to, from *manifest.Set, key manifest.Key) {
	name := key.Name
	switch key.Kind {
	case manifest.Topics:
		to.Topics[name] = from.Topics[name]
	case manifest.Brokers:
		to.Brokers[name] = from.Brokers[name]
	case manifest.Groups:
		to.Groups[name] = from.Groups[name]
	case manifest.Users:
		to.Users[name] = from.Users[name]
	case manifest.ACLs:
		to.ACLs[name] = from.ACLs[name]
	case manifest.Quotas:
		to.Quotas[name] = from.Quotas[name]
	case manifest.Connectors:
		to.Connectors[name] = from.Connectors[name]
	}
}

// checkDeleted returns an error if a state has a resource. One that is only a config is deleted when it is empty, so
// its result is the difference from the empty config.
func checkDeleted(have *plan.State, key manifest.Key, difference error) error {
	exists := false
	switch key.Kind {
	case manifest.Topics:
		_, exists = have.Topics[key.Name]
	case manifest.Users:
		_, exists = have.Users[key.Name]
	case manifest.ACLs:
		_, exists = have.ACLs[key.Name]
	case manifest.Connectors:
		_, exists = have.Connectors[key.Name]
	default:
		return difference
	}
	if exists {
		return errors.New("it exists")
	}
	return nil
}
