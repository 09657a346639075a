package file

import (
	"bytes"
	"compress/gzip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"ottla.dev/ottla/connect/connecttest"
)

// A rotator changes a log as logrotate does, and gives each rotated file a later time than the one before.
type rotator struct {
	*testing.T
	path string
	age  time.Duration
}

func (r *rotator) stamp(name string) {
	r.age += time.Hour
	check(r.T, os.Chtimes(name, time.Time{}, time.Now().Add(r.age)))
}

func (r *rotator) shift() {
	for _, suffix := range []string{"", ".gz"} {
		_ = os.Rename(r.path+".2"+suffix, r.path+".3"+suffix) // it may not exist
		_ = os.Rename(r.path+".1"+suffix, r.path+".2"+suffix)
	}
}

func (r *rotator) rename() {
	r.shift()
	r.stamp(r.path)
	check(r.T, os.Rename(r.path, r.path+".1"))
	add(r.T, r.path, "")
}

func (r *rotator) copyTruncate() {
	r.shift()
	text, err := os.ReadFile(r.path)
	check(r.T, err)
	add(r.T, r.path+".1", string(text))
	r.stamp(r.path + ".1")
	check(r.T, os.Truncate(r.path, 0))
}

func (r *rotator) compress() {
	r.shift()
	text, err := os.ReadFile(r.path)
	check(r.T, err)
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	_, err = w.Write(text)
	check(r.T, err)
	check(r.T, w.Close())
	add(r.T, r.path+".1.gz", zipped.String())
	r.stamp(r.path + ".1.gz")
	check(r.T, os.Remove(r.path))
	add(r.T, r.path, "")
}

func TestNoLineIsLostOrRepeatedAtRotations(t *testing.T) {
	for name, rotate := range map[string]func(*rotator){
		"rename": (*rotator).rename, "copytruncate": (*rotator).copyTruncate, "compress": (*rotator).compress,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := &rotator{T: t, path: filepath.Join(t.TempDir(), "app.log")}
			add(t, r.path, "a\n")
			s := start(t, r.path, nil)
			expect(t, s, "a")
			add(t, r.path, "b\n")
			rotate(r)
			add(t, r.path, "c\n")
			expect(t, s, "b", "c")

			offsets := s.Stop()
			for _, line := range []string{"d\n", "e\n"} {
				add(t, r.path, line)
				rotate(r)
			}
			add(t, r.path, "f\n")
			for _, line := range []string{"d", "e", "f"} { // a restart in each file
				s = start(t, r.path, offsets)
				expect(t, s, line)
				offsets = s.Stop()
			}
			add(t, r.path, "g\n")
			expect(t, start(t, r.path, offsets), "g")
		})
	}
}

func TestLateLinesOfARotatedFileArrive(t *testing.T) {
	t.Parallel()
	r := &rotator{T: t, path: filepath.Join(t.TempDir(), "app.log")}
	add(t, r.path, "a\n")
	s := start(t, r.path, nil)
	expect(t, s, "a")
	r.rename()
	add(t, r.path, "b\n")
	expect(t, s, "b")
	add(t, r.path+".1", "late\n")
	add(t, r.path, "c\n")
	expect(t, s, "late", "c")

	offsets := s.Stop()
	add(t, r.path+".1", "later\n")
	add(t, r.path, "d\n")
	expect(t, start(t, r.path, offsets), "later", "d")
}

func TestAFileThatWasEmptyAtTheStopIsFoundAfterItsRotation(t *testing.T) {
	r := &rotator{T: t, path: filepath.Join(t.TempDir(), "app.log")}
	add(t, r.path+".1", "before the connector\n")
	check(t, os.Chtimes(r.path+".1", time.Time{}, time.Unix(1, 0)))
	add(t, r.path, "a\n")
	r.rename()
	add(t, r.path, "b\n")
	offsets := connecttest.Offsets{partitionOf(r.path): `{"position":0,"ottla_since_ns":1000000000}`}
	expect(t, start(t, r.path, offsets), "a", "b")
}
