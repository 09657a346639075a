package chain_test

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
)

func entry(key string, start, end model.Offset) chain.Entry {
	return chain.Entry{Key: key, Start: start, End: end, Bytes: int64(end - start)}
}

func TestGapsAndOverlapsAreRefused(t *testing.T) {
	c, err := chain.Chain{}.Append(entry("a", 0, 10))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range []chain.Entry{entry("b", 11, 20), entry("b", 9, 20), entry("b", 10, 10), entry("a", 10, 20)} {
		if _, err := c.Append(e); !errors.Is(err, chain.ErrBroken) {
			t.Errorf("appending %+v: got %v, want ErrBroken", e, err)
		}
	}
	if _, err := c.Replace(entry("b", 0, 4), entry("c", 5, 10)); !errors.Is(err, chain.ErrBroken) {
		t.Errorf("a replacement with a gap: got %v, want ErrBroken", err)
	}
	if _, err := c.Drop(0, entry("b", 0, 10)).Replace(entry("b", 0, 10)); !errors.Is(err, chain.ErrBroken) {
		t.Errorf("a replacement with the key of a dropped object: got %v, want ErrBroken", err)
	}
}

// world is a chain with its store, and the segment that each offset should be read from.
type world struct {
	chain   chain.Chain
	objects map[string][]chain.Entry // an index object lists entries
	owner   map[model.Offset]string
}

func (w *world) newKey(listed []chain.Entry) string {
	key := fmt.Sprint("k", len(w.objects))
	w.objects[key] = listed
	return key
}

// reach counts the references to the objects at and below an entry.
func (w *world) reach(e chain.Entry, references map[string]int) {
	references[e.Key]++
	for _, listed := range w.objects[e.Key] {
		w.reach(listed, references)
	}
}

func (w *world) check(t *rapid.T) {
	c := w.chain
	if err := c.Check(); err != nil {
		t.Fatal(err)
	}
	for offset := c.Start; offset < c.End; offset++ {
		e, ok := c.Find(offset)
		for ok && e.Level > 0 {
			e, ok = chain.Find(w.objects[e.Key], offset)
		}
		if !ok || e.Key != w.owner[offset] {
			t.Fatalf("offset %d is in %q, want %q", offset, e.Key, w.owner[offset])
		}
	}
	references := make(map[string]int)
	for _, e := range c.Entries {
		w.reach(e, references)
	}
	for _, d := range c.Dropped {
		if d.IndexOnly {
			references[d.Key]++
		} else {
			w.reach(d.Entry, references)
		}
	}
	for key := range w.objects {
		if references[key] != 1 {
			t.Fatalf("%s is in use or dropped %d times, want once", key, references[key])
		}
	}
	if decoded, err := chain.Decode(c.Encode()); err != nil || !slices.Equal(decoded.Encode(), c.Encode()) {
		t.Fatalf("the record does not decode to its chain: %v", err)
	}
}

// Every offset stays in its segment, and every object is either in use or dropped, never both.
func TestChangesKeepEveryOffsetAndObject(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := &world{objects: make(map[string][]chain.Entry), owner: make(map[model.Offset]string)}
		offset := func(t *rapid.T, least, most model.Offset) model.Offset {
			return model.Offset(rapid.Int64Range(int64(least), int64(most)).Draw(t, "offset"))
		}
		apply := func(c chain.Chain, err error) {
			if err != nil {
				t.Fatal(err)
			}
			w.chain = c
		}
		grow := func(t *rapid.T) {
			e := entry(w.newKey(nil), w.chain.End, offset(t, w.chain.End+1, w.chain.End+5))
			for at := e.Start; at < e.End; at++ {
				w.owner[at] = e.Key
			}
			apply(w.chain.Append(e))
		}
		t.Repeat(map[string]func(*rapid.T){
			"":       w.check,
			"append": grow,
			"append twice": func(t *rapid.T) {
				grow(t)
				grow(t)
			},
			"advance": func(t *rapid.T) { w.chain = w.chain.Advance(offset(t, 0, w.chain.Start+4), 0) },
			"cut":     func(t *rapid.T) { w.chain = w.chain.Cut(offset(t, max(0, w.chain.End-4), w.chain.End), 0) },
			"spill": func(t *rapid.T) {
				entries := w.chain.Entries
				if len(entries) < 2 {
					t.Skip()
				}
				first := rapid.IntRange(0, len(entries)-2).Draw(t, "first")
				listed := entries[first : first+2]
				apply(w.chain.Replace(chain.Summarize(w.newKey(listed), listed)))
			},
			"unspill": func(t *rapid.T) {
				at := slices.IndexFunc(w.chain.Entries, func(e chain.Entry) bool { return e.Level > 0 })
				if at < 0 {
					t.Skip()
				}
				index := w.chain.Entries[at]
				apply(w.chain.Unspill(index, w.objects[index.Key], 0))
			},
		})
	})
}

func TestEpochsCoverOnlyTheChain(t *testing.T) {
	first := entry("a", 0, 10)
	first.Epochs = []chain.EpochStart{{Epoch: 0, Start: 0}, {Epoch: 2, Start: 4}}
	second := entry("b", 10, 20)
	second.Epochs = []chain.EpochStart{{Epoch: 2, Start: 10}, {Epoch: 3, Start: 12}, {Epoch: 5, Start: 18}}
	c := chain.Chain{End: 20, Entries: []chain.Entry{first, second}}.Advance(6, 0).Cut(18, 0)
	want := []chain.EpochStart{{Epoch: 2, Start: 6}, {Epoch: 3, Start: 12}}
	if got := c.Epochs(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRecordsOfVersion1CanBeRead(t *testing.T) {
	text, err := os.ReadFile("testdata/record1.json")
	if err != nil {
		t.Fatal(err)
	}
	index := chain.Entry{Key: "b", Level: 1, Start: 10, End: 30, Bytes: 200, MaxTime: 7, Uploaded: 8, Segments: 2}
	index.Epochs = []chain.EpochStart{{Epoch: 3, Start: 10}}
	want := chain.Chain{Version: 5, LeaderEpoch: 4, Generation: 1, Start: 12, End: 30, Entries: []chain.Entry{index}}
	want.Dropped = []chain.Dropped{{Entry: entry("a", 0, 10), At: 9, IndexOnly: true}}
	if got, err := chain.Decode(append([]byte{0, 1}, text...)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	key := []byte("\x00\x01" + "0123456789abcdef" + "\x00\x00\x01\x02")
	id, ok := chain.DecodeKey(key)
	if !ok || string(id.ID[:]) != "0123456789abcdef" || id.Partition != 258 || chain.ShardOf(id, 8) != 0 {
		t.Errorf("the key decodes to %v, %v, in partition %d", id, ok, chain.ShardOf(id, 8))
	}
}
