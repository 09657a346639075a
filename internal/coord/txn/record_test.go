package txn

import (
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
)

// The encoded records match Kafka's byte for byte.
func TestRecordsAreKafkas(t *testing.T) {
	tx := &transaction{
		id: "ab", producer: 7, epoch: 3, previous: 5, next: 9, timeout: 60000, state: prepareCommit, version: 2,
		parts: []model.TopicPartition{{Topic: "t", Partition: 0}, {Topic: "t", Partition: 2}}, started: 16, updated: 17,
	}
	if got, want := hex.EncodeToString(appendKey("ab")), "000000026162"; got != want {
		t.Errorf("key %s, want %s", got, want)
	}
	fixed := "0000000000000007" + "0003" + "0000ea60" + "02"
	times := "0000000000000011" + "0000000000000010"
	for _, c := range []struct {
		name          string
		server, ofTxn int16
		empty         bool
		want          string
	}{
		{
			name:   "version 1",
			server: 1,
			ofTxn:  2,
			want: "0001" + fixed + "02" + "0274" + "03" + "00000000" + "00000002" + "00" + times + "03" +
				"00080000000000000005" + "01080000000000000009" + "02020002",
		},
		{
			name:   "version 0",
			server: 0,
			ofTxn:  0,
			want:   "0000" + fixed + "00000001" + "000174" + "00000002" + "00000000" + "00000002" + times,
		},
		{
			name:   "version 1 in spite of the cluster",
			server: 0,
			ofTxn:  2,
			want: "0001" + fixed + "02" + "0274" + "03" + "00000000" + "00000002" + "00" + times + "03" +
				"00080000000000000005" + "01080000000000000009" + "02020002",
		},
		{
			name:   "no partitions",
			server: 0,
			ofTxn:  0,
			empty:  true,
			want:   "0000" + strings.Replace(fixed, "ea6002", "ea6000", 1) + "ffffffff" + times,
		},
	} {
		one := *tx
		one.version = c.ofTxn
		if c.empty {
			one.state = empty
			one.parts = nil
		}
		if got := hex.EncodeToString(appendValue(&one, c.server)); got != c.want {
			t.Errorf("%s:\n%s, want\n%s", c.name, got, c.want)
		}
	}
}

func TestUndecodableRecordsAreSkipped(t *testing.T) {
	m := New(Config{})
	good := &transaction{id: "a", producer: 1, next: none, previous: none, state: empty}
	m.replay(coord.Record{Key: appendKey("a"), Value: appendValue(good, 2)}, false)
	newer := appendValue(good, 2)
	newer[1] = 2
	odd := appendValue(good, 2)
	odd[2+8+2+4] = 99 // overwrite the state field with an invalid value
	for _, r := range []coord.Record{
		{},
		{Key: []byte{0}},
		{Key: []byte{0, 1, 0, 1, 'a'}},
		{Key: []byte{0, 0, 0, 9, 'a'}},
		{Key: appendKey("a"), Value: []byte{}},
		{Key: appendKey("a"), Value: []byte{0, 1, 2}},
		{Key: appendKey("a"), Value: newer},
		{Key: appendKey("a"), Value: odd},
	} {
		m.replay(r, false)
	}
	if got := m.all["a"]; len(m.all) != 1 || got == nil || got.producer != 1 || got.state != empty {
		t.Errorf("the machine has %v", m.all)
	}
	gone := *good
	gone.state = dead
	m.replay(coord.Record{Key: appendKey("a"), Value: appendValue(&gone, 2)}, false)
	if len(m.all) != 0 {
		t.Errorf("a dead id is still there: %v", m.all)
	}
}

// FuzzRecord replays arbitrary bytes. Any record that is accepted must survive an encode and decode
// round trip.
func FuzzRecord(f *testing.F) {
	for _, server := range []int16{0, 1, 2} {
		tx := &transaction{
			id:       "a",
			producer: 7,
			epoch:    3,
			previous: 5,
			next:     none,
			timeout:  60000,
			state:    ongoing,
			parts:    []model.TopicPartition{{Topic: "t", Partition: 1}, {Topic: "u", Partition: 0}},
			started:  1,
			updated:  2,
		}
		f.Add(appendKey("a"), appendValue(tx, server))
		tx.version = 2
		tx.state = prepareAbort
		tx.next = 9
		f.Add(appendKey("a"), appendValue(tx, server))
		tx.state = empty
		tx.parts = nil
		f.Add(appendKey("a"), appendValue(tx, server))
	}
	f.Add(appendKey("a"), []byte(nil))
	f.Add([]byte{0, 0, 255, 255}, []byte{0, 0})
	f.Fuzz(func(t *testing.T, key, value []byte) {
		m := New(Config{})
		m.replay(coord.Record{Key: key, Value: value}, false)
		for id, tx := range m.all {
			if !slices.IsSortedFunc(tx.parts, model.TopicPartition.Compare) {
				t.Errorf("partitions %v", tx.parts)
			}
			if tx.version < 0 || tx.state == empty && len(tx.parts) > 0 {
				continue // Kafka never writes this combination
			}
			retry, ok := parseValue(id, appendValue(tx, 2))
			if !ok || producer(retry.by()) != producer(tx.by()) || retry.state != tx.state ||
				!slices.Equal(retry.parts, tx.parts) {
				t.Errorf("%+v is read as %+v", tx, retry)
			}
		}
	})
}
