package iceberg

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"ottla.dev/ottla/internal/iceberg/keyindex"
)

// A key can be in two partitions, for example after partitions were added, and offsets do not order its changes then.
// The worker merges the partitions by time, so changes normally arrive in order. But say partition 1 deletes a key at
// time 21, and an update of time 11 reaches partition 0 only afterwards. Applying the update would bring the row back.
//
// So the sink remembers a version for each recently changed key: the time and the partition of its last change.
// isSuperseded uses it to ignore the late update. Versions that have expired, or were lost in a restart, are recalled
// from Kafka on demand (see upsert_recall.go).

// versionLifetime is the least time for which the version of a key is kept.
const versionLifetime = time.Hour

// A version is the time and the partition of a change.
type version struct {
	time      int64
	partition uint32 // upsertPartition.number
}

const versionBytes = 12

func (v version) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(v.time))
	return binary.BigEndian.AppendUint32(dst, v.partition)
}

func decodeVersion(data []byte) version {
	const timeBytes = 8
	return version{time: int64(binary.BigEndian.Uint64(data)), partition: binary.BigEndian.Uint32(data[timeBytes:])}
}

// versions has the versions of the recently committed changes, including deletes, by key. Commits add to the generation
// young. After versionLifetime, young becomes old and the former old is dropped, so keys expire without a scan.
type versions struct {
	young, old *keyindex.Map
	youngSince time.Time
	youngFrom  map[string]checkpoint // where young starts in each partition, by partitionKey
	youngTime  int64                 // the time of the latest change before young started
	highest    int64                 // the time of the latest change, staged or committed

	// recalled has versions from before old, which were read from Kafka again.
	recalled *keyindex.Map
	// forgotten has, for each partition, the point before which the versions are in none of the maps. No forgotten
	// change is later than forgottenTime.
	forgotten     map[string]checkpoint
	forgottenTime int64
	// lost has the time before which a partition had changes that could not be recalled.
	lost map[string]int64
}

func newVersions(store *keyindex.Store) versions {
	return versions{young: store.NewMap(), old: store.NewMap(), recalled: store.NewMap()}
}

// reset forgets all versions, and continues after the changes that state describes.
func (v *versions) reset(state *upsertState) error {
	v.highest = state.Latest
	return errors.Join(v.rotate(state), v.rotate(state)) // once for each generation
}

// rotate drops the older of the two generations, and starts one after the changes of a state.
func (v *versions) rotate(state *upsertState) error {
	// The dropped generation ends where young starts. A checkpoint is an offset, with the time of the latest change
	// before it.
	v.forgotten = v.youngFrom
	v.forgottenTime = v.youngTime
	v.lost = map[string]int64{}
	v.young, v.old = v.old, v.young
	v.youngSince = time.Now()
	v.youngTime = v.highest
	v.youngFrom = map[string]checkpoint{}
	for key, l := range state.Timelines {
		v.youngFrom[key] = l.last()
	}
	return errors.Join(v.young.Clear(), v.recalled.Clear())
}

// addRecalled keeps the latest version of a key, because partitions are not recalled in order.
func (v *versions) addRecalled(key []byte, recalled version) error {
	data, found, err := v.recalled.Get(key)
	if err != nil || (found && decodeVersion(data).time > recalled.time) {
		return err
	}
	return v.recalled.Set(key, recalled.append(nil))
}

func (v *versions) scan(f func(key, version []byte) error) error {
	return errors.Join(v.young.Scan(nil, f), v.old.Scan(nil, f))
}

func (u *upserter) lastVersion(key []byte) (_ version, found bool, err error) {
	// The maps are ordered from the newest changes to the oldest.
	for _, m := range []*keyindex.Map{u.batch.entries, u.versions.young, u.versions.old, u.versions.recalled} {
		data, found, err := m.Get(key)
		if err != nil {
			return version{}, false, err
		}
		if found {
			return decodeVersion(data), true, nil
		}
	}
	return version{}, false, nil
}

// isSuperseded reports whether another partition has had a later change of a key. Within a partition, the
// offsets decide.
func (u *upserter) isSuperseded(ctx context.Context, key []byte, v version) (bool, error) {
	if u.precedesTruncation(v) {
		return true, nil
	}
	// The usual cases need no lookup: the change is the latest so far, or there is only one partition.
	if v.time >= u.versions.highest || (len(u.task.partitions) == 1 && !u.hasOtherPartitions()) {
		return false, nil
	}

	if v.time < u.versions.youngTime {
		u.versions.youngSince = time.Now() // a rotation would drop versions that are still needed
	}
	if err := u.recall(ctx, v.time); err != nil {
		return false, err
	}
	last, found, err := u.lastVersion(key)
	if err != nil {
		return false, err
	}
	switch {
	case found && last.partition == v.partition:
		return false, nil
	case found && last.time > v.time:
		return true, nil
	}
	// No known change supersedes this change, but Kafka may have deleted a record that does.
	return false, u.checkRecalled(v.time)
}

// precedesTruncation reports whether another partition has had a later TRUNCATE event. Versions do not cover this case,
// because a truncation leaves no version for a key that had no row yet.
func (u *upserter) precedesTruncation(v version) bool {
	truncatedAt := u.state.TruncatedAt
	if v.time >= truncatedAt {
		return false
	}

	// If several source tables share the table, only the first can have truncated the whole table, while it was alone.
	// That truncation does not concern the rows of the other source tables.
	c := &u.task.change
	if w := &u.state.Writers; c.envelope && !w.More && len(w.Tables) > 0 && w.Tables[0].TableID != c.source.TableID() {
		return false
	}

	// If the record's own partition has reached the truncation, the record follows it by offset, whatever its time.
	p := u.task.partition
	if src := u.table.assigned[p.id]; src != nil && src.latest >= truncatedAt {
		return false
	}
	// An earlier task may have read that far. The stored timeline ends with the time of the partition's latest
	// committed change.
	l := u.state.Timelines[p.key]
	return len(l) == 0 || l.last().Time < truncatedAt
}

// hasOtherPartitions reports whether the table has records of another partition than the current record's.
func (u *upserter) hasOtherPartitions() bool {
	for key := range u.state.Timelines {
		if key != u.task.partition.key {
			return true
		}
	}
	return false
}
