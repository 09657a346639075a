package registry

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

// This file has the pure decisions about a topic that has lost records. The receiver is the state of the
// topic as it is now, and known is the state that an instance had read before the loss.

// A marker is the MODE record of idsSubject, through which instances tell each other of a loss.
type marker struct {
	lost bool
	// restores counts the restores of the topic. It tells a topic that an operator has restored, and
	// in which schemas may since have been deleted, from one that lacks them through the loss.
	restores int
}

func (s *state) marker() marker {
	value := s.modes[idsSubject]
	restores, _ := value["restores"].(float64)
	return marker{lost: value["lost"] == true, restores: int(restores)}
}

func (m marker) record() *kgo.Record {
	return record("MODE", idsSubject, members{"mode": "READONLY", "lost": m.lost, "restores": m.restores})
}

func (id schemaID) String() string {
	if id.context == "" {
		return fmt.Sprintf("ID %d", id.id)
	}
	return fmt.Sprintf("ID %d of context %s", id.id, id.context)
}

// replaces reports whether an instance may give up what it knows, and continue with the topic.
func (s *state) replaces(known *state) bool {
	if s.marker().lost || len(known.highestID.above(s.highestID)) > 0 || s.conflict(known) != nil {
		return false
	}
	return s.marker().restores > known.marker().restores ||
		len(s.missingVersions(known)) == 0 && len(s.missingSettings(known)) == 0
}

// markLost returns the records that reserve the known IDs and make all instances reject changes, unless
// the topic has them or needs none.
func (s *state) markLost(known *state) (records []*kgo.Record) {
	if s.replaces(known) {
		return nil
	}
	for _, context := range known.highestID.above(s.highestID) {
		records = append(records, highestIDRecord(context, known.highestID[context]))
	}
	want := marker{lost: true, restores: max(s.marker().restores, known.marker().restores)}
	if s.marker() != want || len(records) > 0 { // `ottla doctor` expects the marker at the end of the topic
		records = append(records, want.record())
	}
	return records
}

// restored is the response to POST /restore.
type restored struct {
	Versions int `json:"restoredVersions"`
}

// restore returns the records that add what is known to the topic, reserve all IDs that were ever
// assigned, and end the loss. Without force, it fails if schemas would remain lost.
func (s *state) restore(known *state, assigned highestIDs, force bool) (any, []*kgo.Record, error) {
	if err := s.conflict(known); err != nil {
		return nil, nil, err
	}
	highest := maps.Clone(s.highestID)
	highest.raise(assigned)
	highest.raise(known.highestID)
	if !force && (known.marker().lost || len(highest.above(known.highestID)) > 0) {
		return nil, nil, fail(codeNotPermitted, "This instance does not have all of the lost schemas. Send the "+
			"request to one that was running when they were lost, or set force=true to continue without them")
	}

	var records []*kgo.Record
	versions := s.missingVersions(known)
	for _, v := range versions {
		r := &kgo.Record{Key: v.key, Value: v.value}
		if v.Deleted { // possibly by a DELETE_SUBJECT record, which is not restored
			var err error
			if r, err = v.softDeleted(); err != nil {
				return nil, nil, err
			}
		}
		records = append(records, r)
	}
	records = append(records, s.missingSettings(known)...)
	for _, context := range slices.Sorted(maps.Keys(highest)) {
		records = append(records, highestIDRecord(context, highest[context]))
	}
	end := marker{restores: max(s.marker().restores, known.marker().restores) + 1}
	return restored{Versions: len(versions)}, append(records, end.record()), nil
}

// conflict returns an error if the topic has given a known ID or version to another schema. Only a
// registry that could not know of the loss does that.
func (s *state) conflict(known *state) error {
	const remedy = "To keep the schemas of this instance, stop the other instances, delete the topic and repeat " +
		"the request. To keep those of the topic, restart this instance and set force=true"
	for _, v := range known.all(true) {
		id := v.schemaID()
		if holders := s.ids[id]; len(holders) > 0 && !known.sameSchema(v.Subject, holders[0].content, v.content) {
			return fail(codeNotPermitted, "Cannot restore: the topic now has another schema with %s. %s", id, remedy)
		}
		if other := s.find(v.Subject, v.Version); other != nil && other.ID != v.ID {
			return fail(codeNotPermitted, "Cannot restore: the topic now has another version %d of subject %s. %s",
				v.Version, v.Subject, remedy)
		}
	}
	return nil
}

// missingVersions returns the known versions that the topic lacks, or whose soft deletion it lacks. They
// are in the order of their IDs, in which a schema follows those that it refers to.
func (s *state) missingVersions(known *state) []*version {
	missing := slices.DeleteFunc(known.all(true), func(v *version) bool {
		stored := s.find(v.Subject, v.Version)
		return stored != nil && (stored.Deleted || !v.Deleted)
	})
	slices.SortStableFunc(missing, func(a, b *version) int { return cmp.Compare(a.ID, b.ID) })
	return missing
}

// missingSettings returns the records of the known configs and modes that differ in the topic.
func (s *state) missingSettings(known *state) []*kgo.Record {
	return slices.Concat(differing("CONFIG", known.configs, s.configs), differing("MODE", known.modes, s.modes))
}

func differing(keyType string, known, stored map[string]members) (records []*kgo.Record) {
	for _, subject := range slices.Sorted(maps.Keys(known)) {
		reserved := subject == contextOf(subject)+idsSubject
		if !reserved && !bytes.Equal(marshal(known[subject]), marshal(stored[subject])) {
			records = append(records, record(keyType, subject, known[subject]))
		}
	}
	return records
}
