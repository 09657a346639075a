package samples

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
)

const noon Minute = 30_000_240

var rate = Key{Kind: RecordsIn}

func expect(t *testing.T, d *Day, key Key, last Minute, want ...float32) {
	t.Helper()
	if got := d.Read(key, last, len(want)); !slices.Equal(got, want) {
		t.Errorf("%v up to minute %d is %v, want %v", key, last-noon, got, want)
	}
}

func TestMinutesWithoutASampleAreMissing(t *testing.T) {
	var d Day
	for i, value := range []float64{1, 0, math.NaN(), 4, 5} {
		d.Add(noon+Minute(i), map[Key]float64{rate: value})
	}
	expect(t, &d, rate, noon+5, Missing, 1, 0, Missing, 4, 5, Missing)

	d.Add(noon+PerDay+2, map[Key]float64{rate: 6}) // the node was down for nearly a day
	expect(t, &d, rate, noon+4, Missing, Missing, Missing, 4, 5)
	expect(t, &d, rate, noon+PerDay+3, Missing, Missing, 6, Missing)

	d.Add(noon+PerDay, map[Key]float64{rate: 7}) // the clock was set back
	expect(t, &d, rate, noon+4, Missing, Missing, 4, 5)
	expect(t, &d, rate, noon+PerDay+2, 7, Missing, Missing)

	d.Add(noon+1000*PerDay, nil)
	if len(d.series) > 0 {
		t.Error("a series without values is kept")
	}
}

func TestAFullDayKeepsTheLargestLagsWithinItsSize(t *testing.T) {
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	key := func(kind Kind, i int) Key { return Key{Kind: kind, Name: fmt.Sprintf("%0*d", maxName, i)} }
	before := heap()
	var d Day
	for minute := range 3 {
		values := map[Key]float64{{Kind: GroupLag, Name: strings.Repeat("x", 30_000)}: 1e9}
		for kind := range Kind(20) {
			for i := range 200 {
				values[key(kind, 200*minute+i)] = float64(i)
			}
		}
		d.Add(noon+Minute(minute), values)
	}
	inMemory := heap() - before
	encoded := len(d.Encode("cluster"))
	t.Logf("%d bytes in memory, %d encoded", inMemory, encoded)
	if max(inMemory, encoded) > MaxBytes {
		t.Error("the day is too large")
	}
	expect(t, &d, key(GroupLag, 199), noon+2, 199, Missing, Missing)
	expect(t, &d, key(GroupLag, 599), noon+2, Missing, Missing, 199)
	expect(t, &d, key(GroupLag, 100), noon, Missing)
}

func TestFileOfVersion1(t *testing.T) {
	// The cluster "a", the minute 1441, and the group "g" with a lag of 2 in that minute.
	const missingHex = "bf800000"
	file, _ := hex.DecodeString("01" + "e8b7be43" + "00000000000005a1" + "060167" +
		missingHex + "40000000" + strings.Repeat(missingHex, PerDay-2))
	seal := func(data []byte) []byte {
		return binary.BigEndian.AppendUint32(slices.Clone(data), crc32.ChecksumIEEE(data))
	}
	d, err := Decode(seal(file), "a")
	if err != nil || !slices.Equal(d.Encode("a"), seal(file)) {
		t.Fatalf("the file does not encode to itself: %v", err)
	}
	expect(t, &d, Key{Kind: GroupLag, Name: "g"}, 1441, Missing, 2)

	if other, err := Decode(seal(file), "b"); err != nil || len(other.series) > 0 {
		t.Errorf("another cluster gets %d series and the error %v", len(other.series), err)
	}
	for name, data := range map[string][]byte{
		"no bytes":        nil,
		"a wrong CRC":     file,
		"a short key":     seal(file[:headerSize+1]),
		"a short series":  seal(file[:100]),
		"a later version": seal(slices.Concat([]byte{2}, file[1:])),
	} {
		if _, err := Decode(data, "a"); err == nil {
			t.Errorf("a file with %s is accepted", name)
		}
	}
}
