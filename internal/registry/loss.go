package registry

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

// watch fails the registry when its topic loses records. Producers may have used the IDs of the lost
// schemas, and only this instance's memory still has them, so it first reserves them in the topic.
func (r *Registry) watch(options []kgo.Opt) {
	s := r.store
	<-s.follower.Done()
	if s.running.Err() != nil {
		return
	}
	s.mu.RLock()
	highest := maps.Clone(s.state.highestID)
	s.mu.RUnlock()
	outcome := errors.New("their IDs stay reserved")
	if err := r.reserveIDs(s.running, options, highest); err != nil {
		outcome = fmt.Errorf("do so before any other schema is registered, because their IDs could not be reserved: %w",
			err)
	}
	r.failed <- fmt.Errorf(
		"schema registry: %w; after a restart, import the lost schemas with their IDs in IMPORT mode; %w",
		s.follower.Err(), outcome)
}

// reserveIDs raises the highest ID of each context in the topic, which it creates if it is missing.
func (r *Registry) reserveIDs(ctx context.Context, options []kgo.Opt, highest map[string]int) error {
	if len(highest) == 0 {
		return nil
	}
	current, err := openStore(ctx, r.settings, options, r.log)
	if err != nil {
		return err
	}
	_, err = current.update(ctx, func(s *state) (_ any, records []*kgo.Record, _ error) {
		for _, name := range slices.Sorted(maps.Keys(highest)) {
			if highest[name] > s.highestID[name] {
				records = append(records, highestIDRecord(name, highest[name]))
			}
		}
		return nil, records, nil
	})
	return errors.Join(err, current.close(context.WithoutCancel(ctx)))
}

// highestIDRecord returns the record that keeps the IDs of a context up to id from being assigned.
func highestIDRecord(context string, id int) *kgo.Record {
	return record("CONFIG", context+idsSubject, members{"compatibilityLevel": "NONE", "highestId": id})
}
