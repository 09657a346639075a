package postgres

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

func parseOffset(t *testing.T, text string) *offset {
	o := new(offset)
	if err := json.Unmarshal([]byte(text), o); err != nil {
		t.Fatal(err)
	}
	return o
}

// The offsets are Debezium's, and are written back with the same members.
func TestOffsetsOfDebezium(t *testing.T) {
	for _, c := range []struct {
		text     string
		start    lsn
		resume   mark
		snapshot bool
	}{
		{
			`{"last_snapshot_record":true,"lsn":27588136,"txId":742,"ts_usec":5,"snapshot":"INITIAL","snapshot_completed":true}`,
			27588136,
			mark{},
			false,
		},
		{
			`{"lsn_proc":27614048,"lsn_events_processed":2,"messageType":"INSERT","lsn_commit":27613760,` +
				`"lsn":27614048,"txId":752,"ts_usec":5}`,
			27613760,
			mark{752, 27614048, 2, cdc.StepLast},
			false,
		},
		{
			`{"lsn_proc":9007199254740993,"messageType":"COMMIT","lsn_commit":9007199254740993,` +
				`"lsn":9007199254740993,"txId":749,"ts_usec":5}`,
			1<<53 + 1,
			mark{},
			false,
		},
	} {
		o := parseOffset(t, c.text)
		if o.commit != c.start || o.resume() != c.resume || (o.snapshot != nil) != c.snapshot {
			t.Errorf("%s: got %+v", c.text, o)
		}
		var want, got map[string]json.RawMessage
		if json.Unmarshal([]byte(c.text), &want) != nil || json.Unmarshal(must(json.Marshal(o)), &got) != nil ||
			!reflect.DeepEqual(got, want) {
			t.Errorf("%s is written as %s", c.text, got)
		}
	}
	if o := parseOffset(t, `{"lsn":9,"snapshot":true,"last_snapshot_record":false}`); o.snapshot == nil {
		t.Error("the snapshot of an old release counts as complete")
	}
	o := parseOffset(t, `{"lsn":9,"lsn_proc":9,"txId":3}`)
	if o.commit != 9 || o.resume() != (mark{3, 9, 1, cdc.StepLast}) {
		t.Errorf("an offset in the first transaction gives %+v", o)
	}
}

func TestOwnMembersSurvive(t *testing.T) {
	o := &offset{
		kind: kindCommit, lsn: 8, commit: 8, xid: 2, partial: mark{3, 9, 1, cdc.StepDelete},
		snapshot: &snapshotProgress{"1,", 2, "id:23,", true, []bookmark{{3, "ctid:4", []string{"(0,1)"}}}},
		after:    []string{`a"`, "2"}, rows: 7,
		requests: &requests{
			Tables: []request{{Schema: "s", Table: "t", Filter: "n > 1", Key: "k"}},
			Paused: true,
			Order:  "k:23,",
			After:  []string{"1"},
			Last:   []string{"9"},
			Rows:   1,
		},
	}
	if got := parseOffset(t, string(must(json.Marshal(o)))); !reflect.DeepEqual(got, o) {
		t.Errorf("got %+v, want %+v", got, o)
	}
}

func TestCheckOffset(t *testing.T) {
	cfg := settingsWith(t).cfg
	for input, valid := range map[[2]string]bool{
		{`{"server":"p"}`, `{"lsn":1}`}:     true,
		{`{"server":"q"}`, `{"lsn":1}`}:     false,
		{`{"server":"p"}`, `{}`}:            false,
		{`{"server":"p"}`, `{"lsn":"0/1"}`}: false,
	} {
		if err := checkOffset(cfg, []byte(input[0]), []byte(input[1])); (err == nil) != valid {
			t.Errorf("%s: got %v", input, err)
		}
	}
}

func TestNoGapIsSilent(t *testing.T) {
	o := &offset{kind: kindCommit, lsn: 50, commit: 50}
	p, err := settingsWith(t).plan(o, slotState{exists: true, confirmed: 50, end: 99})
	if err != nil || p != (plan{resume: true}) {
		t.Errorf("without a gap: got %+v, %v", p, err)
	}
	for _, slot := range []slotState{
		{end: 99},
		{exists: true, invalid: true, end: 99},
		{exists: true, confirmed: 51, end: 99},
		{exists: true, confirmed: 10, end: 49},
	} {
		for _, mode := range []string{"initial", "no_data"} {
			if _, err := settingsWith(t, "snapshot.mode", mode).plan(o, slot); err == nil {
				t.Errorf("%s continues with %+v", mode, slot)
			}
		}
		p, err := settingsWith(t, "snapshot.mode", "when_needed").plan(o, slot)
		if err != nil || !p.snapshot || p.resume || p.warning == "" {
			t.Errorf("when_needed with %+v: got %+v, %v", slot, p, err)
		}
		if p, err := settingsWith(t, "offset.mismatch.strategy", "trust_slot").
			plan(o, slot); err != nil || p.snapshot || p.warning == "" {
			t.Errorf("trust_slot with %+v: got %+v, %v", slot, p, err)
		}
	}
}

func TestServerSettingsHaveFixes(t *testing.T) {
	r := review{
		settings: settingsWith(t),
		user:     `"app"`,
		server:   server{version: 150000, walLevel: "replica", slots: 4, maxSlots: 4},
	}
	r.run()
	got := connect.Errors(r.problems).Error()
	for _, want := range []string{
		"ALTER SYSTEM SET wal_level = logical;",
		"ALTER SYSTEM SET max_wal_senders = 10;",
		"ALTER SYSTEM SET max_replication_slots = 14;",
		`ALTER ROLE "app" REPLICATION;`, `CREATE PUBLICATION "dbz_publication" FOR ALL TABLES;`,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("%s is missing from:\n%s", want, got)
		}
	}
}

func TestARewindExplainsOnlyAnIdleSlotThatIsAhead(t *testing.T) {
	o := &offset{kind: kindCommit, lsn: 50, commit: 50}
	for slot, want := range map[slotState]string{
		{exists: true, confirmed: 50}:                      "resume",
		{exists: true, confirmed: 51}:                      "snapshot",
		{exists: true, confirmed: 51, activePID: 7}:        "fail",
		{exists: true, confirmed: 51, invalid: true}:       "fail",
		{exists: true, confirmed: 51, diverged: "another"}: "fail",
		{}: "fail",
	} {
		slot.rewound = true
		slot.end = 99
		p, err := settingsWith(t).plan(o, slot)
		if (err != nil) != (want == "fail") || p.resume != (want == "resume") || p.snapshot != (want == "snapshot") {
			t.Errorf("%+v: got %+v, %v; want %s", slot, p, err, want)
		}
	}
}
