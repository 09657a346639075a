package erasecmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// A plan can be wrong in two ways. It can take other people's records, which cannot be undone. Or it can miss some of
// the person's, while the user believes that they are gone. This file names each sign of either.

// findings returns what the user should know before confirming.
func (p *plan) findings(s *search) (all findings) {
	all = slices.Concat(s.notes, p.caseHint(s))
	if strings.Contains(s.criteria.understood, `contains "`) {
		all.add(finding.Warn, "--where finds text anywhere in a record, also within other words and numbers; "+
			"to compare one field, write it as in value.id=42")
	}
	for i, t := range s.topics {
		row := p.topics[i]
		if len(s.keys) == 0 && !t.isCopy && row.Searched > 0 && row.Matching == row.Searched {
			all.add(finding.Bad, "--where matches every record of %s", t.Name)
		}
		for _, field := range t.missingFields() {
			all.add(finding.Warn, "no record of %s has %s", t.Name, field)
		}
		if at := slices.IndexFunc(t.partitions, func(p *partition) bool { return p.cause != nil }); at >= 0 {
			all.add(finding.Warn, "%s of %s could not be checked, and may match; the first is in %v",
				human.Count(row.Unchecked, "record", "records"), t.Name, t.partitions[at].cause)
		}
		if slices.ContainsFunc(t.partitions, func(p *partition) bool { return p.isOpen }) {
			all.add(finding.Warn, "a transaction is open in %s; its records so far were searched, "+
				"so repeat the command for those that it writes later", t.Name)
		}
		if s.export == "" {
			all.addKeys(t, row)
		}
	}
	return all
}

// comparesText finds a case-sensitive comparison with text in a filter as it was parsed.
var comparesText = regexp.MustCompile(`(?i)(=|~|\bLIKE|\bIN *\() *'`)

// caseHint explains an empty result that the case of a letter may have caused.
func (p *plan) caseHint(s *search) (all findings) {
	hasMatches := slices.ContainsFunc(p.topics, func(row topicPlan) bool { return row.Matching > 0 })
	if !hasMatches && comparesText.MatchString(s.criteria.understood) {
		all.add(finding.Note, "nothing matches, and comparisons of text are case-sensitive; "+
			"to ignore case, write the filter as in \"lower(value.email) = 'ann@example.com'\"")
	}
	return all
}

// addKeys describes what happens to the keys of a table.
func (f *findings) addKeys(t *topic, row topicPlan) {
	if further := row.Records - row.Matching; further > 0 && !t.compacted {
		f.add(finding.Warn, "%s is read as a table by %s, so the plan has %s of the matching keys; "+
			"--as-events %[1]s leaves them", t.Name, cmp.Or(t.reader.Name, "its consumers"),
			human.Count(further, "further record", "further records"))
	}
	if n := row.fates[keepsState]; n > 0 {
		f.add(finding.Note, "%s: the newest record of %s does not match, and stays",
			t.Name, human.Count(n, "key", "keys"))
	}
	for _, id := range slices.Sorted(maps.Keys(row.waiting)) {
		last := slices.MaxFunc(row.waiting[id], func(a, b *version) int { return a.written.Compare(b.written) })
		expiry := last.written.Add(t.tombstoneLife)
		f.add(finding.Note, "%s: %s", t.Name, tombstonesLeft(len(row.waiting[id]), expiry, id))
	}
}

// lateFindings describes how the final plan differs from the one that the user has seen.
func (p *plan) lateFindings(shown *plan) (all findings) {
	for i, row := range p.topics {
		if n := row.Matching - shown.topics[i].Matching; n > 0 {
			all.add(finding.Warn, "%s got %s after the plan; stop the producer, and repeat the command for later ones",
				row.Topic, human.Count(n, "more matching record", "more matching records"))
		}
		if n := row.fates[overwritten]; n > 0 {
			all.add(finding.Warn, "%s: %s got a value that does not match just before the tombstone, which is erased; "+
				"write the value again for the consumers that have read the tombstone", row.Topic,
				human.Count(n, "key", "keys"))
		}
	}
	return all
}

// missingFields returns what the criteria need, and no record of the topic has. It is empty for an empty topic.
func (t *topic) missingFields() (missing []string) {
	var hasRecords, hasKeys, wasFiltered bool
	var fields []string
	for _, p := range t.partitions {
		m := p.matcher
		hasRecords = hasRecords || p.searched > 0
		hasKeys = hasKeys || m.sawKey || len(m.keys) == 0
		if !m.sawValue {
			continue
		}
		here := m.filter.Missing()
		if !wasFiltered {
			fields = here
		}
		wasFiltered = true
		fields = slices.DeleteFunc(slices.Clone(fields), func(name string) bool { return !slices.Contains(here, name) })
	}
	if hasRecords && !hasKeys {
		missing = append(missing, "a key")
	}
	for _, name := range fields {
		missing = append(missing, "the field "+name)
	}
	return missing
}

// missingEverywhere returns the missingFields that all topics with records have in common.
func (s *search) missingEverywhere() []string {
	counts := map[string]int{}
	topics := 0
	for _, t := range s.topics {
		hasEvidence := func(p *partition) bool { return p.matcher.sawValue || s.where == "" && p.searched > 0 }
		missing := t.missingFields()
		if len(missing) > 0 || slices.ContainsFunc(t.partitions, hasEvidence) {
			topics++
		}
		for _, field := range missing {
			counts[field]++
		}
	}
	maps.DeleteFunc(counts, func(_ string, n int) bool { return n < topics })
	return slices.Sorted(maps.Keys(counts))
}

// refusal returns why the plan must not be executed, or nil.
func (p *plan) refusal(s *search) error {
	errs := slices.Clone(s.leftCopies)
	var unchecked int64
	var written []*topic
	for i, row := range p.topics {
		unchecked += row.Unchecked
		if row.Tombstones > 0 && s.export == "" {
			written = append(written, s.topics[i])
		}
		if s.export == "" {
			errs = append(errs, s.topics[i].checkOlderValues(s.skipUnchecked))
		}
		if row.changed > 0 && s.export == "" {
			errs = append(errs, fmt.Errorf("in %s, the newest event of %s matches only by its old row, so the row may "+
				"be another person's now; if it is, update the row once more in its database, and otherwise select it "+
				"by its primary key", row.Topic, human.Count(row.changed, "key", "keys")))
		}
		if row.fates[undecided] > 0 && s.export == "" {
			errs = append(errs, fmt.Errorf("an open transaction decides whether a key's value in %s matches; "+
				"repeat the command when it has ended, which %s shows", row.Topic, finding.Ottla("txn list")))
		}
	}
	if unchecked > 0 && !s.skipUnchecked {
		errs = append(errs, fmt.Errorf("%s could not be checked; state the format with --key-as, --value-as or "+
			"--registry, or add --skip-unchecked to leave such records", human.Count(unchecked, "record", "records")))
	}
	if missing := s.missingEverywhere(); len(missing) > 0 && !s.skipUnchecked {
		errs = append(errs, fmt.Errorf("no record has %s; %s shows what the records have, and --skip-unchecked goes on",
			strings.Join(missing, " or "), finding.Ottla("consume TOPIC --count 1 -o json")))
	}
	return errors.Join(append(errs, checkRights(written, kmsg.ACLOperationWrite))...)
}
