package quorum

import (
	"errors"
	"testing"

	"ottla.dev/ottla/internal/sys/vfs"
)

// baseOffsetSize is the part of a batch that can be zeroed without making it invalid.
const baseOffsetSize = 8

func TestAdoptionRefusesZerosThatEndInTheLastBatch(t *testing.T) {
	k := kafkaOn(t, vfs.NewMem(), 0, voter(1))
	lost := len(k.w.out)
	k.topic("a", 1)
	last := len(k.w.out)
	k.topic("b", 2)
	clear(k.w.out[lost : last+baseOffsetSize])
	k.save()
	if _, err := readKafkaLog(k.fs, metaDir, testCodecs); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got the error %v, want %v", err, ErrCorrupt)
	}
}

func TestSalvageDoesNotStartAtAZeroedBaseOffset(t *testing.T) {
	k := kafkaOn(t, vfs.NewMem(), 0, voter(1))
	last := len(k.w.out)
	k.topic("a", 1)
	clear(k.w.out[:last+baseOffsetSize])
	k.save()
	got, err := salvage(&Config{FS: k.fs, Codecs: testCodecs}, metaDir, noLimit)
	if err != nil || got.end != 0 {
		t.Errorf("salvaged %d offsets, want none; error: %v", got.end, err)
	}
}
