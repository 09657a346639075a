package share

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
)

// Outcomes counts how a group's records in one partition have ended, since its offsets were last reset. The leader
// writes the totals together with the changes of state that they count, so a change of leader neither loses nor
// repeats a count. Leaders and coordinators of Apache Kafka do not keep them.
type Outcomes struct {
	Accepted  int64
	Rejected  int64
	Exhausted int64 // reached the delivery limit
	Deleted   int64 // removed from the log before the group had finished them
}

// latest returns the newer of two totals, which only grow. Writes can be repeated and reordered.
func (o Outcomes) latest(other Outcomes) Outcomes {
	return Outcomes{
		Accepted:  max(o.Accepted, other.Accepted),
		Rejected:  max(o.Rejected, other.Rejected),
		Exhausted: max(o.Exhausted, other.Exhausted),
		Deleted:   max(o.Deleted, other.Deleted),
	}
}

// encode returns the value of ottlatag.ShareOutcomes, which has each total as an unsigned varint. It is nil if all
// are 0.
func (o Outcomes) encode() []byte {
	if o == (Outcomes{}) {
		return nil
	}
	b := make([]byte, 0, 16)
	for _, n := range [...]int64{o.Accepted, o.Rejected, o.Exhausted, o.Deleted} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return b
}

func (o Outcomes) tags() kmsg.Tags { return tagsWith(ottlatag.ShareOutcomes, o.encode()) }

// outcomesOf returns the totals in tagged fields.
func outcomesOf(tags kmsg.Tags) Outcomes {
	return decodeOutcomes(tagValue(tags, ottlatag.ShareOutcomes))
}

// decodeOutcomes is the inverse of encode. It ignores malformed totals, and any that follow the four.
func decodeOutcomes(b []byte) (o Outcomes) {
	for _, total := range [...]*int64{&o.Accepted, &o.Rejected, &o.Exhausted, &o.Deleted} {
		n, size := binary.Uvarint(b)
		if size <= 0 || int64(n) < 0 {
			return Outcomes{}
		}
		*total = int64(n)
		b = b[size:]
	}
	return o
}
