package objstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

func TestMemoryConforms(t *testing.T) {
	conform(t, memstore.New())
}

func TestDirectoryConforms(t *testing.T) {
	conform(t, openDirectory(t, vfs.NewMem(), "/store"))
}

func TestRealDirectoryConforms(t *testing.T) {
	suite.Slow(t)
	conform(t, openDirectory(t, vfs.OS(), filepath.Join(t.TempDir(), "store")))
}

func TestS3Conforms(t *testing.T) {
	server := testbed.StartS3(t)
	server.MakeBucket(t, "bucket")
	conform(t, openS3(t, server, "s3://bucket/some/prefix", objstore.DefaultPolicy()))
}

func openDirectory(t *testing.T, fsys vfs.FS, dir string) objstore.Store {
	t.Helper()
	store, err := objstore.Open(fsys, objstore.Location{URL: "file://" + dir}, nil)
	check(t, err)
	return store
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) || errors.Is(err, objstore.ErrNotFound) {
		t.Errorf("got the error %v, want one with %q", err, text)
	}
}

func noise(size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	return data
}

func keys(t *testing.T, store objstore.Store, prefix string) (found []string) {
	t.Helper()
	for object, err := range store.List(t.Context(), prefix) {
		check(t, err)
		found = append(found, object.Key)
	}
	return found
}

func wantObject(t *testing.T, store objstore.Store, key string, want []byte) {
	t.Helper()
	got, err := objstore.GetBytes(t.Context(), store, key)
	check(t, err)
	if !bytes.Equal(got, want) {
		t.Errorf("%s: read %d bytes that differ from the %d written", key, len(got), len(want))
	}
}

// conform tests what every back end must do.
func conform(t *testing.T, store objstore.Store) {
	for _, c := range []struct {
		name string
		test func(*testing.T, objstore.Store)
	}{
		{"probe", probeLeavesNothing},
		{"sizes", objectsOfAnySize},
		{"ranges", ranges},
		{"missing", missingKeys},
		{"order", listingInKeyOrder},
		{"pages", moreKeysThanAPage},
		{"refusals", refusals},
	} {
		t.Run(c.name, func(t *testing.T) { c.test(t, objstore.Prefixed(store, c.name)) })
	}
}

func probeLeavesNothing(t *testing.T, store objstore.Store) {
	check(t, objstore.Probe(t.Context(), store))
	check(t, store.AbortUploads(t.Context(), "", time.Now()))
	if left := keys(t, store, ""); len(left) > 0 {
		t.Errorf("left %q", left)
	}
}

func objectsOfAnySize(t *testing.T, store objstore.Store) {
	const key = "a b/ü+%2F&=?#.log"
	for _, size := range []int{0, 1, partBytes, 2*partBytes + 1, 7} { // each replaces the last
		data := noise(size)
		check(t, objstore.PutBytes(t.Context(), store, key, data))
		wantObject(t, store, key, data)
		object, err := store.Stat(t.Context(), key)
		check(t, err)
		if object.Key != key || object.Size != int64(size) || time.Since(object.Modified).Abs() > time.Hour {
			t.Errorf("after writing %d bytes: %+v", size, object)
		}
	}
	if got := keys(t, store, "a b/"); !slices.Equal(got, []string{key}) {
		t.Errorf("listed %q", got)
	}
}

func ranges(t *testing.T, store objstore.Store) {
	check(t, store.Put(t.Context(), "k", strings.NewReader("0123456789 and more"), 10))
	const beyond = "beyond the end"
	for _, c := range []struct {
		offset, length int64
		want           string
	}{
		{0, 1, "0"},
		{0, 10, "0123456789"},
		{3, 4, "3456"},
		{7, -1, "789"},
		{4, 0, ""},
		{10, 0, ""},
		{10, -1, ""},
		{0, 11, beyond},
		{9, 2, beyond},
		{10, 1, beyond},
		{11, -1, beyond},
		{5, math.MaxInt64, beyond},
	} {
		body, err := store.Get(t.Context(), "k", c.offset, c.length)
		if c.want == beyond {
			if !errors.Is(err, objstore.ErrRange) {
				t.Errorf("%d+%d: %v", c.offset, c.length, err)
			}
			continue
		}
		check(t, err)
		if got, err := io.ReadAll(body); string(got) != c.want || err != nil {
			t.Errorf("%d+%d: got %q, %v; want %q", c.offset, c.length, got, err, c.want)
		}
		check(t, body.Close())
	}
}

func missingKeys(t *testing.T, store objstore.Store) {
	check(t, objstore.PutBytes(t.Context(), store, "dir/k", nil))
	for _, key := range []string{"k", "dir", "dir/k/below", "other/k"} {
		_, getErr := objstore.GetBytes(t.Context(), store, key)
		_, statErr := store.Stat(t.Context(), key)
		if !errors.Is(getErr, objstore.ErrNotFound) || !errors.Is(statErr, objstore.ErrNotFound) {
			t.Errorf("%s: %v; %v", key, getErr, statErr)
		}
	}
	check(t, store.Delete(t.Context(), "k"))
	check(t, store.Delete(t.Context(), "k", "other/k"))
	check(t, store.Delete(t.Context()))
	wantObject(t, store, "dir/k", nil)
}

func listingInKeyOrder(t *testing.T, store objstore.Store) {
	all := []string{"a-1", "a.b", "a/b-1/c", "a/b/c", "a/b0", "a0", "b"}
	for _, key := range slices.Backward(all) {
		check(t, objstore.PutBytes(t.Context(), store, key, []byte(key)))
	}
	for _, prefix := range []string{"", "a", "a/", "a/b", "a/b/", "a/b/c", "b/", "c"} {
		want := slices.DeleteFunc(slices.Clone(all), func(key string) bool { return !strings.HasPrefix(key, prefix) })
		if got := keys(t, store, prefix); !slices.Equal(got, want) {
			t.Errorf("under %q: got %q, want %q", prefix, got, want)
		}
	}
	for object, err := range store.List(t.Context(), "") {
		if err != nil || object.Size != int64(len(object.Key)) || object.Modified.IsZero() {
			t.Errorf("listed %+v, %v", object, err)
		}
		break
	}
}

func moreKeysThanAPage(t *testing.T, store objstore.Store) {
	var all []string
	for i := range objstore.PageSize + 5 {
		all = append(all, fmt.Sprintf("%d/%04d", i/334, i))
		check(t, objstore.PutBytes(t.Context(), store, all[i], nil))
	}
	if got := keys(t, store, ""); !slices.Equal(got, all) {
		t.Errorf("listed %d keys, want %d", len(got), len(all))
	}
	check(t, store.Delete(t.Context(), all[1:]...))
	if got := keys(t, store, ""); !slices.Equal(got, all[:1]) {
		t.Errorf("%d keys are left, want one", len(got))
	}
}

func refusals(t *testing.T, store objstore.Store) {
	for _, key := range []string{"", "/a", "a/", "a//b", "../a", "a/./b", "a\x00", `a\b`, "\xff", "a.ottla-upload"} {
		wantError(t, objstore.PutBytes(t.Context(), store, key, nil), "invalid object key")
		wantError(t, store.Delete(t.Context(), key), "invalid object key")
		_, err := objstore.GetBytes(t.Context(), store, key)
		wantError(t, err, "invalid object key")
	}
	wantError(t, store.AbortUploads(t.Context(), "../", time.Now()), "invalid prefix")
	wantError(t, store.Put(t.Context(), "short", strings.NewReader("abc"), 4), "unexpected EOF")
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	wantError(t, objstore.PutBytes(canceled, store, "canceled", nil), "context canceled")
	if left := keys(t, store, ""); len(left) > 0 {
		t.Errorf("stored %q", left)
	}
}
