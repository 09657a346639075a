package runtime

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sys/pebbledisk"
)

// The fixtures in this file follow docs/formats/streams.md. They are released, and must not change.

func TestStateDirectoryVersion1(t *testing.T) {
	const (
		zeros    = "\x00\x00\x00\x00\x00\x00\x00"
		entryKey = "d\x00\x00\x00\x07key"
		entry    = zeros + "\x05value"
		pointKey = "capp\x00s\x00\x00\x00\x00\x02"
		point    = "\x00\x00\x00\x07" + "0123456789abcdef" + zeros + "\x05" + zeros + "\x06" + zeros + "\x2a"
	)
	fs := vfs.NewMem()
	db, err := pebble.Open("state", &pebble.Options{FS: fs, FormatMajorVersion: 16, Logger: pebbledisk.Logger{}})
	must(t, err)
	for key, value := range map[string]string{
		"v": "1", "i": "INSTANCE", "n": "\x00\x00\x00\x07", entryKey: entry, pointKey: point,
	} {
		must(t, db.Set([]byte(key), []byte(value), pebble.Sync))
	}
	must(t, db.Close())

	s, err := openStorage(fs, "state", 0)
	must(t, err)
	store, err := s.load(storeID{"app", "s", 2})
	must(t, err)
	want := checkpoint{7, [16]byte([]byte("0123456789abcdef")), 5, 6, []int64{42}, []int32{fetch.NoEpoch}}
	if !reflect.DeepEqual(store.checkpoint, want) || string(want.encode()) != point {
		t.Errorf("checkpoint %+v, encoded as %q", store.checkpoint, want.encode())
	}
	if s.instance != "INSTANCE" || s.counter != 7 || s.db.FormatMajorVersion() != 16 {
		t.Errorf("instance %q, counter %d, Pebble format %d", s.instance, s.counter, s.db.FormatMajorVersion())
	}
	if value, time, _, err := store.Get([]byte("key")); string(value) != "value" || time != 5 {
		t.Errorf("entry %q at %d, %v", value, time, err)
	}
	must(t, store.update(func() error { return store.Set([]byte("key2"), []byte("value"), 5) }))
	if got, _, err := get(s.db, nil, []byte(entryKey+"2")); string(got) != entry {
		t.Errorf("entry written as %q, %v", got, err)
	}
	must(t, s.db.Set([]byte("v"), []byte("2"), pebble.Sync))
	must(t, s.Close())
	if _, err := openStorage(fs, "state", 0); err == nil || !strings.Contains(err.Error(), `format version "2"`) {
		t.Errorf("a later version: %v", err)
	}
}

func TestLeaderEpochsOfACheckpoint(t *testing.T) {
	s, err := openStorage(vfs.NewMem(), "state", 0)
	must(t, err)
	defer func() { must(t, s.Close()) }()
	id := storeID{"app", "s", 2}
	store, err := s.load(id)
	must(t, err)
	must(t, store.recreate([16]byte{1}))
	store.offsets = []int64{42}
	store.epochs = []int32{3}
	must(t, store.saveCheckpoint())
	got, _, err := get(s.db, nil, []byte("eapp\x00s\x00\x00\x00\x00\x02"))
	if string(got) != string(store.encode())+"\x00\x00\x00\x03" {
		t.Errorf("epochs written as %q, %v", got, err)
	}
	loads := func(want fetch.Position) {
		t.Helper()
		loaded, err := s.load(id)
		must(t, err)
		if got := loaded.position(0); got != want {
			t.Errorf("loaded %+v, want %+v", got, want)
		}
	}
	loads(fetch.Position{Offset: 42, Epoch: 3})
	// A version without epochs updates only the checkpoint.
	store.offsets[0] = 50
	must(t, s.db.Set(id.key(checkpointKey), store.encode(), pebble.Sync))
	loads(fetch.At(50))
}

func TestGroupMetadataVersion1(t *testing.T) {
	one := []taskID{{"in", 1}}
	two := []taskID{{"in", 2}}
	const tasks = `"active":[{"sub":"in","partition":1}],"standby":[{"sub":"in","partition":2}]`
	for fixture, value := range map[string]any{
		`{"version":1,"name":"n","instance":"i","nonce":"x","address":"a","standbys":1,"subs":[{"name":"in",` +
			`"inputs":{"in":3},"logged":true}],` +
			`"generation":4,` + tasks + `,"local":[{"sub":"in","partition":1,"offsets":9}]}`: subscription{
			protocolVersion, "n", "i", "x", "a", 1,
			[]subInfo{{"in", map[string]int32{"in": 3}, true}},
			4, one, two,
			[]localTask{{one[0], 9}},
		},
		`{"version":1,"workers":[{"name":"n","instance":"i","nonce":"x","address":"a",` + tasks + `}]}`: assignment{
			protocolVersion, []workerTasks{{"n", "i", "x", "a", one, two}},
		},
		`{"version":1,"name":"","instance":"","nonce":"","subs":null,"generation":0}`: subscription{
			Version: protocolVersion,
		},
		`{"version":1,"workers":null}`: assignment{Version: protocolVersion},
	} {
		if got, err := json.Marshal(value); string(got) != fixture {
			t.Errorf("got %s, %v, want %s", got, err, fixture)
		}
	}
}
