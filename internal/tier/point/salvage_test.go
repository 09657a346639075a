package point

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/memstore"
)

// sixBatches returns a piece with the offsets 0 to 5. The value at offset 2 holds batches with the offsets 2 and 3.
func sixBatches() (batches []batch.Batch, s span) {
	for offset := range model.Offset(6) {
		batches = append(batches, batchOf(offset, "k", "v"))
	}
	batches[2] = batchOf(2, "k", string(batchOf(2, "k", "inner"))+string(batchOf(3, "k", "inner")))
	data := slices.Concat(batches...)
	return batches, span{end: 6, sections: []section{{end: 6, size: len(data), crc: Checksum(data), hasCRC: true}}}
}

// countLost checks that each offset either has its original batch or is listed as lost.
func countLost(t *testing.T, data []byte) (lost model.Offset) {
	t.Helper()
	batches, s := sixBatches()
	next := model.Offset(0)
	for _, c := range s.parse(data, 0, Damage{}) {
		if c.Damage != nil && c.Damage.Start == next {
			lost += c.Damage.End - next
			next = c.Damage.End
		}
		for _, b := range c.Batches {
			if !bytes.Equal(b, batches[next]) {
				t.Fatalf("offset %d has the batch %x", next, []byte(b))
			}
			next++
		}
	}
	if next != s.end {
		t.Fatalf("offset %d is neither restored nor listed", next)
	}
	return lost
}

func TestAnyFlippedBitLosesOneBatch(t *testing.T) {
	batches, _ := sixBatches()
	data := slices.Concat(batches...)
	for bit := range 8 * len(data) {
		data[bit/8] ^= 1 << (bit % 8)
		if lost := countLost(t, data); lost != 1 {
			t.Errorf("bit %d loses %d batches", bit, lost)
		}
		data[bit/8] ^= 1 << (bit % 8)
	}
}

func TestTruncatedZeroedAndForeignPiecesYieldNoWrongBatch(t *testing.T) {
	batches, _ := sixBatches()
	data := slices.Concat(batches...)
	for at := range len(data) {
		countLost(t, data[:at])
		zeroed := slices.Clone(data)
		clear(zeroed[at:min(at+40, len(data))])
		countLost(t, zeroed)
	}
	if lost := countLost(t, data[:len(data)-1]); lost != 1 {
		t.Errorf("a missing byte loses %d batches", lost)
	}
	batches[4] = batchOf(4, "k", "w")
	countLost(t, slices.Concat(batches...))
}

func TestVerifyFindsAppendedBytes(t *testing.T) {
	store := memstore.New()
	reader := must(NewReader(store, sample(t, store, 1), passphrase))
	keys := slices.DeleteFunc(store.Keys(cluster+"/"), func(key string) bool {
		return !strings.Contains(key, string(reader.Point.ID))
	})
	for _, key := range keys {
		data, _ := store.Bytes(key)
		store.Set(key, append(slices.Clone(data), '\n'))
	}
	damaged, ok := errors.AsType[*DamageError](reader.Verify(t.Context(), nil))
	if !ok || len(damaged.Damage) != len(keys) || slices.ContainsFunc(damaged.Damage, Damage.IsLoss) {
		t.Errorf("got %v, want no loss for each of %q", damaged, keys)
	}
}
