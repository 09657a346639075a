package registry

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

// referrers returns the versions that refer to v.
func (s *state) referrers(v *version, deleted bool) (list []*version) {
	for _, from := range s.referencing[v.Subject] {
		if (deleted || !from.Deleted) && slices.ContainsFunc(from.References, func(r reference) bool {
			return r.Version == v.Version && r.Target(from.Subject) == v.Subject
		}) {
			list = append(list, from)
		}
	}
	return list
}

// deletable checks that no other version needs the given ones. A soft-deleted schema is still
// readable by its ID, so its references cannot be deleted permanently.
func (s *state) deletable(versions []*version, permanently bool) error {
	for _, v := range versions {
		for _, from := range s.referrers(v, permanently) {
			if !slices.Contains(versions, from) {
				return fail(codeReferenced,
					"One or more references exist to version %d of subject %s: delete version %d of subject %s first",
					v.Version, v.Subject, from.Version, from.Subject)
			}
		}
	}
	return s.writable(versions[0].Subject)
}

// subjectKeyTypes returns the types of the keys that name a subject, in the order in which a permanent deletion erases
// them. The versions come first, because a version would count as live again without the record that has deleted it.
func subjectKeyTypes() []string {
	return []string{"SCHEMA", "DELETE_SUBJECT", "CLEAR_SUBJECT", "CONFIG", "MODE"}
}

// keysWhere returns the keys of the given types that have a value in the topic and that match, in that order.
func (s *state) keysWhere(match func(recordKey) bool) []recordKey {
	types := subjectKeyTypes()
	keys := slices.AppendSeq(slices.Collect(maps.Keys(s.written)), maps.Keys(s.spellings))
	keys = slices.DeleteFunc(keys, func(key recordKey) bool { return !slices.Contains(types, key.Type) || !match(key) })
	slices.SortFunc(keys, func(a, b recordKey) int {
		return cmp.Or(
			cmp.Compare(slices.Index(types, a.Type), slices.Index(types, b.Type)),
			cmp.Compare(a.Subject, b.Subject),
			cmp.Compare(a.Version, b.Version),
		)
	})
	return slices.Compact(keys)
}

func (s *state) eraseAll(keys []recordKey) (records []*kgo.Record) {
	for _, key := range keys {
		records = append(records, s.erase(key.Type, key.Subject, key.Version)...)
	}
	return records
}

// tombstones deletes one or all versions of a subject permanently, and records the highest ID, which compaction could
// otherwise remove from the topic. The last version takes every key of the subject with it, so that compaction removes
// the subject's name too.
func (s *state) tombstones(versions []*version) []*kgo.Record {
	subject := versions[0].Subject
	context := contextOf(subject)
	records := []*kgo.Record{highestIDRecord(context, s.highestID[context])}
	if len(versions) < len(s.subjects[subject]) {
		return append(records, s.erase("SCHEMA", subject, versions[0].Version)...)
	}
	return append(records, s.eraseAll(s.keysWhere(func(key recordKey) bool { return key.Subject == subject }))...)
}

// leftoverDeletions returns tombstones for the deletion records of subjects that have no version in the topic. Earlier
// releases and other registries leave such a record behind when they delete a subject permanently.
func (s *state) leftoverDeletions() []*kgo.Record {
	hasVersions := map[string]bool{"": true} // a record without a subject concerns all of them
	for _, key := range s.keysWhere(func(key recordKey) bool { return key.Type == "SCHEMA" }) {
		hasVersions[key.Subject] = true
	}
	return s.eraseAll(s.keysWhere(func(key recordKey) bool {
		return (key.Type == "DELETE_SUBJECT" || key.Type == "CLEAR_SUBJECT") && !hasVersions[key.Subject]
	}))
}

// dropSettings deletes the config and the mode of a soft-deleted subject. Rule sets stay, because producers that
// register their schemas again must not lose rules such as encryption.
func (s *state) dropSettings(subject string) (records []*kgo.Record) {
	if config := s.configs[subject]; config != nil && !config.hasRuleSets() {
		records = append(records, s.erase("CONFIG", subject, 0)...)
	}
	if s.modes[subject] != nil {
		records = append(records, s.erase("MODE", subject, 0)...)
	}
	return records
}

func numbers(versions []*version) []int {
	list := make([]int, len(versions))
	for i, v := range versions {
		list[i] = v.Version
	}
	return list
}

func (s *state) deleteSubject(subject string, permanently bool) (any, []*kgo.Record, error) {
	all := s.subjects[subject]
	live := visible(all, false)
	switch {
	case len(all) == 0:
		return nil, nil, noSubject(subject)
	case permanently && len(live) > 0:
		return nil, nil, fail(codeSubjectNotDeleted,
			"Subject '%s' was not deleted first before being permanently deleted", subject)
	case permanently:
		return numbers(all), s.tombstones(all), s.deletable(all, true)
	case len(live) == 0:
		return nil, nil, fail(codeSubjectDeleted,
			"Subject '%s' was soft deleted. Set permanent=true to delete permanently", subject)
	}
	r := record("DELETE_SUBJECT", subject, members{"subject": subject, "version": all[len(all)-1].Version})
	return numbers(live), append(s.dropSettings(subject), r), s.deletable(live, false)
}

func (s *state) deleteVersion(subject string, number int, permanently bool) (any, []*kgo.Record, error) {
	v, err := s.version(subject, number, permanently || number != latest)
	switch {
	case err != nil:
		return nil, nil, err
	case permanently && !v.Deleted:
		return nil, nil, fail(codeVersionNotDeleted,
			"Subject '%s' Version %d was not deleted first before being permanently deleted", subject, v.Version)
	case permanently:
		return v.Version, s.tombstones([]*version{v}), s.deletable([]*version{v}, true)
	case v.Deleted:
		return nil, nil, fail(codeVersionDeleted,
			"Subject '%s' Version %d was soft deleted. Set permanent=true to delete permanently", subject, v.Version)
	}
	deleted, err := v.softDeleted()
	if err != nil {
		return nil, nil, err
	}
	records := []*kgo.Record{deleted}
	if len(visible(s.subjects[subject], false)) == 1 {
		records = append(records, s.dropSettings(subject)...)
	}
	return v.Version, records, s.deletable([]*version{v}, false)
}

// softDeleted returns the record of a version, with its unknown members, marked as deleted.
func (v *version) softDeleted() (*kgo.Record, error) {
	var value map[string]json.RawMessage
	if err := json.Unmarshal(v.value, &value); err != nil {
		return nil, err
	}
	value["deleted"] = json.RawMessage("true")
	return &kgo.Record{Key: v.key, Value: marshal(value)}, nil
}
