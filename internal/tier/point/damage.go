package point

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/segment"
)

// One corrupt object should not make a whole backup useless, but the user must know exactly what a restore would lack.
// This file has the types that describe such a loss, as in "orders-3, offsets 100 to 199: KEY is corrupt". The reader
// of a restore point produces them, and `ottla restore` prints them and continues only with --skip-damaged.

// Loss is the kind of data that a restore lacks because of a missing or corrupt object.
type Loss string

const (
	// LostRecords is all records from Start to End.
	LostRecords Loss = "records"
	// LostTransaction is the records of ProducerID from Start to End. They are intact, but whether their transaction
	// was committed is unknown, so it counts as aborted.
	LostTransaction Loss = "transaction"
	// LostPartition is all records of a partition. Its offsets are unknown too.
	LostPartition Loss = "partition"
	// LostSecrets is the secrets in the records from Start to End. Without a topic, it is the secrets in the metadata.
	LostSecrets Loss = "secrets"
	// LostMetadata is the cluster's metadata, or with a topic, the configs of that topic.
	LostMetadata Loss = "metadata"
	// LostPoint is a later restore point, which would have been chosen if its manifest could be read.
	LostPoint Loss = "point"
	// LostNothing is for damage that does not affect the result.
	LostNothing Loss = "nothing"
)

// Damage is one consequence of a missing or corrupt object.
type Damage struct {
	Lost      Loss   `json:"lost"`
	Topic     string `json:"topic"` // "" if no single topic is affected
	Partition int32  `json:"partition"`
	// Start and End bound the affected offsets; End is exclusive. Both are 0 if there are none, or they are unknown.
	Start  model.Offset `json:"start"`
	End    model.Offset `json:"end"`
	Object string       `json:"object"` // the key in the store
	Cause  string       `json:"cause"`

	// Transaction is set for LostTransaction.
	Transaction Transaction `json:"transaction,omitzero"`
}

// Transaction identifies the producer of a transaction.
type Transaction struct {
	ProducerID int64  `json:"producer_id"`
	ID         string `json:"transactional_id"` // "" if it is unknown
	// Outcome is always "unknown". Without it, the Transaction of producer ID 0 could be the zero value, which JSON
	// omits.
	Outcome string `json:"outcome"`
}

// Name returns the affected partition.
func (d Damage) Name() model.TopicPartition {
	return model.TopicPartition{Topic: d.Topic, Partition: d.Partition}
}

// IsLoss reports whether a restore lacks something because of the damage.
func (d Damage) IsLoss() bool { return d.Lost != LostNothing }

func (d Damage) String() string { return fmt.Sprintf("%s: %s %s", d.subject(), d.Object, d.Cause) }

// subject describes the lost data for a message.
func (d Damage) subject() string {
	offsets := fmt.Sprintf("%s, offsets %d to %d", d.Name(), d.Start, d.End-1)
	switch {
	case d.Lost == LostRecords:
		return offsets
	case d.Lost == LostTransaction:
		producer := fmt.Sprint("producer ", d.Transaction.ProducerID)
		if d.Transaction.ID != "" {
			producer = fmt.Sprintf("%q (%s)", d.Transaction.ID, producer)
		}
		return fmt.Sprintf("%s, the transaction of %s, whose outcome is unknown", offsets, producer)
	case d.Lost == LostPartition:
		return d.Name().String() + ", all offsets"
	case d.Lost == LostSecrets && d.Topic != "":
		return "the secrets in " + offsets
	case d.Lost == LostMetadata && d.Topic != "":
		return "the configs of " + d.Topic
	case d.Lost == LostSecrets, d.Lost == LostMetadata:
		return "the cluster's " + string(d.Lost)
	case d.Lost == LostPoint:
		return "a later restore point"
	case d.Start < d.End:
		return offsets + ", which are not needed"
	}
	return "no loss"
}

// SortDamage returns the list sorted by partition and offset, without duplicates. It joins adjacent ranges that have
// the same object and cause.
func SortDamage(list []Damage) (sorted []Damage) {
	for _, d := range slices.SortedStableFunc(slices.Values(list), compareDamage) {
		if len(sorted) > 0 {
			last := &sorted[len(sorted)-1]
			// Compare all fields except the offsets.
			extended := d
			extended.Start = last.Start
			extended.End = last.End
			if extended == *last && d.Start <= last.End {
				last.End = max(last.End, d.End)
				continue
			}
		}
		sorted = append(sorted, d)
	}
	return sorted
}

func compareDamage(a, b Damage) int {
	return cmp.Or(
		cmp.Compare(a.Topic, b.Topic),
		cmp.Compare(a.Partition, b.Partition),
		cmp.Compare(a.Start, b.Start),
		cmp.Compare(a.Lost, b.Lost),
		cmp.Compare(a.Object, b.Object),
		cmp.Compare(a.Cause, b.Cause),
	)
}

// DamageError lists the damage of a point. It wraps ErrCorrupt.
type DamageError struct{ Damage []Damage }

func (e *DamageError) Error() string {
	lines := []string{ErrCorrupt.Error() + ":"}
	for _, d := range e.Damage {
		lines = append(lines, d.String())
	}
	return strings.Join(lines, "\n  ")
}

func (e *DamageError) Unwrap() error { return ErrCorrupt }

// The values of Damage.Cause, which continue a sentence that starts with the object.
const (
	causeMissing   = "is missing"
	causeTruncated = "is truncated"
	causeCorrupt   = "is corrupt"
	causeAppended  = "has bytes after its end"
)

// objectError is an ErrCorrupt that names its object.
type objectError struct{ key, cause string }

func (e *objectError) Error() string {
	return fmt.Sprintf("%v: the object %s %s", ErrCorrupt, e.key, e.cause)
}
func (e *objectError) Unwrap() error { return ErrCorrupt }

// causeOf returns the Damage.Cause that the error of a read proves, or "". A failed or denied request proves no damage.
func causeOf(err error) string {
	if e, ok := errors.AsType[*objectError](err); ok {
		return e.cause
	}
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		return causeMissing
	case errors.Is(err, objstore.ErrRange):
		return causeTruncated
	case errors.Is(err, ErrCorrupt), errors.Is(err, segment.ErrCorrupt):
		return causeCorrupt
	}
	return ""
}
