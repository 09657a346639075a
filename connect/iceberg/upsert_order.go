package iceberg

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/iceberg/keyindex"
)

// The worker merges the partitions by time, so changes normally arrive in order. Versions cover the rest:
// a change that reaches its partition only after a later change of its key has been applied.

const warnLateChange = "late change"

// versionLifetime is the least time for which the version of a key is kept.
const versionLifetime = time.Hour

// A version is the place of a change in the order.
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

// versions has the versions of the recently committed changes, including deletes, by key.
type versions struct {
	young, old *keyindex.Map
	youngSince time.Time
	highest    int64 // the time of the latest change, also of a staged one
	forgotten  int64 // the time of the latest change that an earlier task has applied
}

func newVersions(store *keyindex.Store) versions {
	return versions{young: store.NewMap(), old: store.NewMap(), youngSince: time.Now()}
}

// expire drops the older of the two generations when it is due.
func (v *versions) expire() error {
	if time.Since(v.youngSince) < versionLifetime {
		return nil
	}
	v.young, v.old = v.old, v.young
	v.youngSince = time.Now()
	return v.young.Clear()
}

func (v *versions) scan(f func(key, version []byte) error) error {
	return errors.Join(v.young.Scan(nil, f), v.old.Scan(nil, f))
}

func (u *upserter) lastVersion(key []byte) (_ version, found bool, err error) {
	for _, m := range []*keyindex.Map{u.batch.entries, u.versions.young, u.versions.old} {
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
func (u *upserter) isSuperseded(key []byte, v version) (bool, error) {
	if v.time >= u.versions.highest || len(u.task.partitions) == 1 && !u.hasOtherPartitions() {
		return false, nil
	}
	last, found, err := u.lastVersion(key)
	if !found && v.time < u.versions.forgotten && u.task.change.envelope {
		u.table.warn(warnLateChange, fmt.Sprintf("%s has change events that are older than rows that an earlier task "+
			"has written; if a key is also in another partition, its row may be outdated, so load the table again",
			u.task.partition.id))
	}
	return found && last.partition != v.partition && last.time > v.time, err
}

// hasOtherPartitions reports whether the table has records of another partition than the task's only one.
func (u *upserter) hasOtherPartitions() bool {
	t := u.table
	return len(t.offsets.Partitions) > 1 || len(t.offsets.Partitions) == 1 && t.lastSource.stored.Next == 0
}
