package settings

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"ottla.dev/ottla/internal/client/restclient"
)

// This file copies the configs of a schema registry, its contexts and its subjects. If "orders-value" has the
// compatibility level FULL in the source, this cluster's registry must enforce that too after a promotion, or it would
// accept schemas that break consumers.
//
// A subject can have a config before its first version, and no request lists such subjects. So the usual names of the
// mirror topics' subjects are tried too.

const (
	levelKey = "compatibilityLevel"
	// globalContext has the config that all contexts inherit.
	globalContext = ":.__GLOBAL:"
	// maxGuesses bounds the requests for subjects that may have a config before their first version.
	maxGuesses = 500
)

// copySchemaConfigs copies the compatibility levels and other configs of the contexts and subjects.
func (s *schemaRun) copySchemaConfigs(ctx context.Context) error {
	// s.want has the source's versions. A context (a namespace of subjects) and an alias can have a config without a
	// version.
	known := subjectsOf(s.want)
	maps.Copy(known, setOf(slices.Concat(s.contexts(), s.aliases)))
	delete(known, globalContext)
	// The global config comes first, because the level that this cluster's registry reports for the default context,
	// "", depends on it.
	subjects := slices.Concat([]string{globalContext}, slices.Sorted(maps.Keys(known)), s.guessSubjects(known))

	if err := s.refreshConfigs(ctx, subjects, known); err != nil {
		return err
	}
	rejected := findings{}
	defer func() { s.summary.Warnings = append(s.summary.Warnings, rejected.messages()...) }()
	for _, subject := range subjects {
		config, isRead := s.round.Memory.configs[subject]
		// There was no time to read this config yet, which does not mean that the source has none.
		if !isRead {
			continue
		}
		if config.isDenied {
			rejected.add(nameOf(subject), "the source's registry denies reading the compatibility of")
		} else if err := s.copySchemaConfig(ctx, subject, config.settings, rejected); err != nil {
			return fmt.Errorf("the config of %s: %w", nameOf(subject), err)
		}
	}
	return nil
}

func nameOf(subject string) string { return cmp.Or(subject, "the registry") }

// guessSubjects returns TOPIC-value and TOPIC-key for the mirror topics, unless they are known, up to maxGuesses.
func (s *schemaRun) guessSubjects(known map[string]bool) (guesses []string) {
	// Schemas of values are more common than schemas of keys, so they come first in case maxGuesses cuts the list.
	for _, suffix := range []string{"-value", "-key"} {
		for _, topic := range s.Topics {
			if !known[topic+suffix] {
				guesses = append(guesses, topic+suffix)
			}
		}
	}
	checked := min(len(guesses), maxGuesses)
	s.warnOf("these subjects have no version, and are too many to check for a config to copy", guesses[checked:])
	return guesses[:checked]
}

// readConfig returns the config of a subject or context, or nil if it has none.
func (reg registry) readConfig(ctx context.Context, subject string, inherited bool) (map[string]any, error) {
	config, err := reg.Settings(ctx, restclient.Config, subject, inherited)
	if restclient.IsNotFound(err) {
		return nil, nil
	}
	return config, err
}

// copySchemaConfig gives a subject or context the source's config, want, which is nil if there is none. It deletes a
// local config only if the standby has written to it.
func (s *schemaRun) copySchemaConfig(
	ctx context.Context, subject string, want map[string]any, rejected findings,
) error {
	// The inventory is the stored list of the settings that the standby has written.
	if want == nil && !s.inventory.has(schemaConfigKind, subject) {
		return nil
	}
	have, err := s.target.readConfig(ctx, subject, false)
	if err != nil {
		return err
	}
	// A single setting cannot be removed. Delete the whole config, and set the remaining settings again.
	if s.inventory.has(schemaConfigKind, subject) && hasRemovedSetting(have, want) {
		if err := s.target.DeleteSettings(ctx, restclient.Config, subject); err != nil {
			return err
		}
		s.inventory.remove(schemaConfigKind, subject)
		have = nil
	}

	// Set one key at a time, so that a setting that Ottla rejects does not block the others.
	for _, key := range slices.Sorted(maps.Keys(want)) {
		// A setting that is off need not be written if it is absent here. validateNewSchemas is on by default, so its
		// false must be copied.
		isOff := want[key] == nil || want[key] == "" || want[key] == false && key != "validateNewSchemas"
		if reflect.DeepEqual(want[key], have[key]) || isOff && have[key] == nil {
			continue
		}
		// Save the inventory before the change. After a crash, the config would otherwise look like an administrator's,
		// and never be deleted.
		s.inventory.add(schemaConfigKind, subject)
		if err := s.inventory.save(ctx); err != nil {
			return err
		}
		// The API has different names for the level in GET and in PUT.
		name := key
		if key == levelKey {
			name = "compatibility"
		}
		err := s.target.PutSettings(ctx, restclient.Config, subject, map[string]any{name: want[key]})
		if isRejection(err) {
			rejected.add(nameOf(subject), "the config %s is not copied (%v)", key, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// hasRemovedSetting reports whether the local config has a setting that the source's lacks. It ignores the
// compatibility level while the source still has a config, because a registry fills in the inherited level.
func hasRemovedSetting(have, want map[string]any) bool {
	for key := range have {
		if _, stays := want[key]; !stays && (key != levelKey || want == nil) {
			return true
		}
	}
	return false
}
