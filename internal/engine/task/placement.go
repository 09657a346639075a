package task

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/keyhash"
)

// Say a topic grows from two partitions to four. The old records of a key stay in partition 1, and its new records go
// to partition 3. An application that then reads the topic from its start counts the key in two tasks, and neither
// count is right. Kafka does not record that a topic has grown, so this file looks for the traces in a sample of keys.

// movedKeys is the number of keys that identify an earlier partition count. A key fits a wrong count above 1 by chance
// at most every second time, and one key that does not fit ends the run of its partition. A false finding is thus rare
// even with a custom partitioner, and impossible if a common partitioner explains all keys with the present count.
const movedKeys = 14

// A Placement is a sample of a topic: for each partition, the distinct keys of its first records, in order. Null and
// empty keys must be left out, because producers spread such records.
type Placement [][][]byte

// SplitKey returns two partitions that have records of the same key, if there are any.
func (p Placement) SplitKey() (first, second int, found bool) {
	partitionOf := map[string]int{}
	for partition, keys := range p {
		for _, key := range keys {
			if earlier, seen := partitionOf[string(key)]; seen {
				return earlier, partition, true
			}
			partitionOf[string(key)] = partition
		}
	}
	return 0, 0, false
}

// EarlierCount returns the lower partition count for which the first records were placed, or 0 if the sample shows
// none.
func (p Placement) EarlierCount() int {
	partitioners := keyhash.Common()
	if slices.ContainsFunc(partitioners, func(by keyhash.Partitioner) bool { return p.fitsFrom(by, 0) }) {
		return 0
	}
	for _, by := range partitioners {
		// Keys that fit a count of 4 in partitions 0 and 1 fit a count of 2 as well, so try the highest count first.
		for count := len(p) - 1; count > 0; count-- {
			// A partition that was added has only records that were placed for the present count.
			if p.moved(by, count) >= movedKeys && p.fitsFrom(by, count) {
				return count
			}
		}
	}
	return 0
}

// fitsFrom reports whether a partitioner explains all keys from a partition on with the present count.
func (p Placement) fitsFrom(by keyhash.Partitioner, first int) bool {
	for partition := first; partition < len(p); partition++ {
		for _, key := range p[partition] {
			if int(by.Partition(key, int32(len(p)))) != partition {
				return false
			}
		}
	}
	return true
}

// moved counts the keys at the starts of the partitions that fit an earlier count, and now belong elsewhere.
func (p Placement) moved(by keyhash.Partitioner, count int) (n int) {
	for partition, keys := range p[:count] {
		for _, key := range keys {
			if int(by.Partition(key, int32(count))) != partition {
				break
			}
			if int(by.Partition(key, int32(len(p)))) != partition {
				n++
			}
		}
	}
	return n
}
