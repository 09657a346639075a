package settings

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/restclient"
)

// This file decides which subjects' configs, such as compatibility levels, are read from the source's schema registry
// in a round, which is one Sync.
//
// No request lists these configs, so 400 subjects take 400 requests to a registry that limits their rate, although
// configs rarely change. A round therefore reads the configs of new and changed subjects, and of a few others in
// rotation, and remembers the rest. A round for a switch-over, the planned promotion of the standby, is the last chance
// to copy them. It reads as many as it can within configsTime.

const (
	// A round reads minRereads unchanged subjects, or as many as it takes to reach each within rereadRounds.
	minRereads   = 20
	rereadRounds = 60
	// configsTime limits how long a round reads configs. During a switch-over, the applications are stopped for that
	// time.
	configsTime = time.Minute
)

// RegistryRound tells a Sync how much of the source's registry to read. With the zero value, nothing is remembered, so
// every config is due.
type RegistryRound struct {
	Memory *RegistryMemory
	// IsSwitchOver means that a switch-over waits for this Sync.
	IsSwitchOver bool
}

// RegistryMemory has the request rate and the configs that one Sync of a standby passes to the next. The zero value is
// ready to use.
type RegistryMemory struct {
	pacer   pacer
	configs map[string]sourceConfig // by subject
}

// A sourceConfig is the last response to a request for the config of a subject or context.
type sourceConfig struct {
	settings map[string]any // nil if there is no config
	isDenied bool
	readAt   time.Time
	// idSum is the sum of the IDs of the subject's live versions at that time. A registration or deletion changes it.
	idSum int
}

// dueConfigs returns the subjects whose configs a round reads, the most urgent first.
func (r RegistryRound) dueConfigs(subjects []string, idSums map[string]int) []string {
	configs := r.Memory.configs
	var due, unchanged []string
	for _, subject := range subjects {
		last, isRead := configs[subject]
		// Contexts are few, and their subjects inherit their configs, so they are read in every round.
		isContext := subject == contextOf(subject)
		if isContext || !isRead || last.idSum != idSums[subject] {
			due = append(due, subject)
		} else {
			unchanged = append(unchanged, subject)
		}
	}
	// The subjects that were read longest ago come first, which makes the rotation.
	slices.SortStableFunc(unchanged, func(a, b string) int { return configs[a].readAt.Compare(configs[b].readAt) })
	rereads := len(unchanged)
	if !r.IsSwitchOver {
		rereads = min(rereads, max(minRereads, len(unchanged)/rereadRounds+1))
	}
	return append(due, unchanged[:rereads]...)
}

// refreshConfigs reads the configs that are due, and remembers them. A subject that is not in known is a guess, which
// may not exist.
func (s *schemaRun) refreshConfigs(ctx context.Context, subjects []string, known map[string]bool) error {
	idSums := map[string]int{}
	for _, v := range s.want {
		if !v.deleted {
			idSums[v.Subject] += v.ID
		}
	}
	due := s.round.dueConfigs(subjects, idSums)
	found := make([]*sourceConfig, len(due))
	deadline := time.Now().Add(configsTime)
	progress := s.progressOf("reading the configs of subjects")
	err := inParallel(ctx, len(due), progress, func(ctx context.Context, i int) error {
		// Running out of time is no error. found[i] stays nil, and the subject is reported as skipped.
		if time.Now().After(deadline) {
			return nil
		}
		subject := due[i]
		// For the default context, request the inherited values too. Confluent's registry otherwise reports its
		// built-in level.
		settings, err := s.source.readConfig(ctx, subject, subject == "")
		isDenied := restclient.Status(err) == http.StatusForbidden
		// A registry may reject a guessed name. That only means that there is no config.
		isInvalidName := !known[subject] && (isRejection(err) || restclient.Status(err) == http.StatusBadRequest)
		if err != nil && !isDenied && !isInvalidName {
			return fmt.Errorf("the config of %s: %w", nameOf(subject), err)
		}
		found[i] = &sourceConfig{settings: settings, isDenied: isDenied, readAt: time.Now(), idSum: idSums[subject]}
		return nil
	})

	// Keep the configs that were read even after a failure, so that the next round continues from here.
	configs := map[string]sourceConfig{}
	maps.Copy(configs, s.round.Memory.configs)
	isWanted := setOf(subjects)
	maps.DeleteFunc(configs, func(subject string, _ sourceConfig) bool { return !isWanted[subject] })
	var skipped []string
	for i, subject := range due {
		if found[i] == nil {
			skipped = append(skipped, subject)
		} else {
			configs[subject] = *found[i]
		}
	}
	s.round.Memory.configs = configs
	if err == nil {
		s.reportSkipped(skipped)
	}
	return err
}

// reportSkipped reports the subjects for which a round had no time. A config that has never been read blocks a
// switch-over. A config that may only be outdated gives the switch-over a warning.
func (s *schemaRun) reportSkipped(subjects []string) {
	var unread, outdated []string
	var age time.Duration
	for _, subject := range subjects {
		if last, isRead := s.round.Memory.configs[subject]; isRead {
			outdated = append(outdated, nameOf(subject))
			age = max(age, time.Since(last.readAt))
		} else {
			unread = append(unread, nameOf(subject))
		}
	}
	if len(unread) > 0 {
		message := "the configs of these subjects have not been read yet: " + list(unread)
		s.warn("%s", message)
		s.summary.Blockers = append(s.summary.Blockers, message)
	}
	if s.round.IsSwitchOver {
		s.warnOf(fmt.Sprintf("the source's registry has too many configs to read again; set a compatibility level "+
			"here too if it has changed within the last %v for", age.Round(time.Second)), outdated)
	}
}
