package registry

import (
	"encoding/json"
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

// tombstones deletes versions permanently, and records the highest ID, which compaction could
// otherwise remove from the topic.
func (s *state) tombstones(versions []*version) []*kgo.Record {
	context := contextOf(versions[0].Subject)
	records := []*kgo.Record{highestIDRecord(context, s.highestID[context])}
	for _, v := range versions {
		records = append(records, s.erase("SCHEMA", v.Subject, v.Version)...)
	}
	return records
}

// dropSettings deletes the config and the mode of a subject. Rule sets outlast a soft deletion, because
// producers that register their schemas again must not lose rules such as encryption.
func (s *state) dropSettings(subject string, permanently bool) (records []*kgo.Record) {
	if config := s.configs[subject]; config != nil && (permanently || !config.hasRuleSets()) {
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
		return numbers(all), append(s.tombstones(all), s.dropSettings(subject, true)...), s.deletable(all, true)
	case len(live) == 0:
		return nil, nil, fail(codeSubjectDeleted,
			"Subject '%s' was soft deleted. Set permanent=true to delete permanently", subject)
	}
	r := record("DELETE_SUBJECT", subject, members{"subject": subject, "version": all[len(all)-1].Version})
	return numbers(live), append(s.dropSettings(subject, false), r), s.deletable(live, false)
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
		records = append(records, s.dropSettings(subject, false)...)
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
