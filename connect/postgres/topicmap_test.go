package postgres

import (
	"fmt"
	"hash/crc32"
	"testing"
)

// The topic map is in every stored offset, which must fit into one record.
func TestLedgerOfManyTablesIsSmall(t *testing.T) {
	l := newTopicMap()
	for i := range uint32(5000) {
		key := tableKey{Names: []string{"id"}, Numbers: []int{1}, Primary: true}
		l.note(observedTable{
			name:     fmt.Sprintf("tenant_%d.table_%d", i/50, i%50),
			oid:      firstUserOID + 7*i,
			captured: true,
			key:      key,
		})
		name := l.names[firstUserOID+7*i]
		topic := l.Topics[name]
		topic.Shape = tableShape{Sum: crc32.ChecksumIEEE([]byte(name)), Count: int(i % 20), Last: int(i % 20)}
		l.Topics[name] = topic
		l.Others = append(l.Others, 1<<20+7*i)
	}
	if size := len(l.String()); size > 150<<10 {
		t.Errorf("it takes %d bytes", size)
	}
	if got := must(parseTopicMap(l.String())); !got.equal(l) || got.key(firstUserOID) == nil {
		t.Error("it changes when it is stored")
	}
	for _, text := range []string{"x", "{", `{"topics":null}`, `{"topics":{"a":{"key":{"names":["id"]}}}}`} {
		if _, err := parseTopicMap(text); err == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}

func TestOffsetFollowsOnlyItsOwnHistory(t *testing.T) {
	h := must(parseHistory(timeline{system: "s", id: 4}, "1\t0/100\tno recovery target\n\n3\t0/200\tbefore 2000\n"))
	for _, c := range []struct {
		from            timeline
		commit, written lsn
		want            lsn // 0 for a gap
	}{
		{timeline{"s", 4, 0x200}, 0x300, 0x300, 0x300},
		{timeline{"s", 1, 0}, 0x90, 0x90, 0x90},
		{timeline{"s", 1, 0}, 0x150, 0x100, 0x100},
		{timeline{"s", 1, 0}, 0x90, 0x101, 0},
		{timeline{"s", 3, 0x100}, 0x250, 0x150, 0x200},
		{timeline{"s", 2, 0x80}, 0x90, 0x90, 0},
		{timeline{"s", 4, 0x180}, 0x190, 0x190, 0},
		{timeline{"s", 5, 0x300}, 0x300, 0x300, 0},
		{timeline{"t", 4, 0x200}, 0x300, 0x300, 0},
	} {
		got, gap := h.follow(offset{timeline: &c.from, commit: c.commit, written: c.written})
		if (gap != "") != (c.want == 0) || gap == "" && (got.commit != c.want || *got.timeline != h.current) {
			t.Errorf("%+v: got %v and the gap %q", c, got.commit, gap)
		}
	}
}
