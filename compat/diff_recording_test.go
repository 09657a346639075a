package compat_test

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A recording holds Apache Kafka's responses in one run of a case, as described at
// normalizedResponse. Recordings are stored in testdata/recorded, in one gzipped text file per API:
//
//	response                    a distinct response; they are numbered from 0
//		"path" "value"          one line for each of its fields
//	run NAME FINGERPRINT PREFIX
//		N API VERSION LISTENER  one line for each request: the number of its response
type recording struct {
	fingerprint string // fingerprint of the requests; the recording is stale if it no longer matches
	prefix      string // prefix of the topic and group names that the run used
	responses   []*normalizedResponse
}

// fingerprintOf identifies the inputs of a run, including the version of Apache Kafka.
func fingerprintOf(inputs ...any) string {
	sum := sha256.Sum256(fmt.Append([]byte(serverVersion), inputs...))
	return fmt.Sprintf("%x", sum[:4])
}

// recordings is the content of a directory of recordings. It is safe for concurrent use.
type recordings struct {
	dir string

	mu    sync.Mutex
	files map[kmsg.Key]map[string]recording // contents of the files read so far, by API key and run name
	fresh map[kmsg.Key]map[string]bool      // the runs that this process has recorded
}

func (r *recordings) path(api kmsg.Key) string { return filepath.Join(r.dir, api.Name()+".txt.gz") }

// file returns the recordings of an API. The caller holds r.mu.
func (r *recordings) file(api kmsg.Key) (map[string]recording, error) {
	if runs, ok := r.files[api]; ok {
		return runs, nil
	}
	runs := map[string]recording{}
	compressed, err := os.ReadFile(r.path(api))
	if err == nil {
		runs, err = decodeRecordings(compressed)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", r.path(api), err)
	}
	if r.files == nil {
		r.files = map[kmsg.Key]map[string]recording{}
		r.fresh = map[kmsg.Key]map[string]bool{}
	}
	r.files[api] = runs
	return runs, nil
}

// get returns the recording of a run, or an error if it is missing or stale.
func (r *recordings) get(api kmsg.Key, name, fingerprint string) (recording, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	runs, err := r.file(api)
	if err != nil {
		return recording{}, err
	}
	rec, ok := runs[name]
	switch {
	case !ok:
		return rec, fmt.Errorf("%s has no recording of %s; run ./test record", r.path(api), name)
	case rec.fingerprint != fingerprint:
		return rec, fmt.Errorf("%s has changed since it was recorded in %s; run ./test record", name, r.path(api))
	}
	return rec, nil
}

// put adds or replaces the recording of a run. save writes it.
func (r *recordings) put(api kmsg.Key, name string, rec recording) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	runs, err := r.file(api)
	if err != nil {
		return err
	}
	if r.fresh[api] == nil {
		r.fresh[api] = map[string]bool{}
	}
	runs[name] = rec
	r.fresh[api][name] = true
	return nil
}

// prune drops those recordings of a suite that this process did not make. Call it after the whole
// session has been recorded, to remove the recordings of deleted test cases.
func (r *recordings) prune(suite string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for api, fresh := range r.fresh {
		maps.DeleteFunc(r.files[api], func(name string, _ recording) bool {
			return strings.HasPrefix(name, suite+"/") && !fresh[name]
		})
	}
}

// save writes the files that have new recordings.
func (r *recordings) save() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for api := range r.fresh {
		if err := os.MkdirAll(r.dir, 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(r.path(api), encodeRecordings(r.files[api]), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// encodeRecordings encodes recordings deterministically: equal recordings produce equal bytes.
func encodeRecordings(runs map[string]recording) []byte {
	var responses, index strings.Builder
	numbers := map[string]int{}
	for _, name := range slices.Sorted(maps.Keys(runs)) {
		rec := runs[name]
		fmt.Fprintf(&index, "run %q %q %q\n", name, rec.fingerprint, rec.prefix)
		for _, a := range rec.responses {
			var fields strings.Builder
			for _, p := range a.paths {
				fmt.Fprintf(&fields, "\t%q %q\n", p, a.text[p])
			}
			n, ok := numbers[fields.String()]
			if !ok {
				n = len(numbers)
				numbers[fields.String()] = n
				responses.WriteString("response\n" + fields.String())
			}
			fmt.Fprintf(&index, "\t%d %d %d %q\n", n, a.to.api, a.to.version, a.to.at)
		}
	}
	var out bytes.Buffer
	w, _ := gzip.NewWriterLevel(&out, gzip.BestCompression) // the level is valid
	io.WriteString(w, responses.String()+index.String())    // writes to a buffer cannot fail
	w.Close()
	return out.Bytes()
}

func decodeRecordings(compressed []byte) (map[string]recording, error) {
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	runs := map[string]recording{}
	var distinct []*normalizedResponse
	name := "" // name of the run being parsed; empty while the response section is being parsed
	for line := range strings.Lines(string(text)) {
		rec := runs[name]
		switch {
		case line == "response\n":
			distinct = append(distinct, newResponse())
		case strings.HasPrefix(line, "run "):
			_, err = fmt.Sscanf(line, "run %q %q %q", &name, &rec.fingerprint, &rec.prefix)
			runs[name] = recording{fingerprint: rec.fingerprint, prefix: rec.prefix}
		case len(distinct) == 0:
			err = errors.New("no response is defined")
		case name == "":
			var path, value string
			_, err = fmt.Sscanf(line, "\t%q %q", &path, &value)
			distinct[len(distinct)-1].add(path, value, nil)
		default:
			var n uint
			var to requestKind
			_, err = fmt.Sscanf(line, "\t%d %d %d %q", &n, &to.api, &to.version, &to.at)
			if err == nil && n >= uint(len(distinct)) {
				err = errors.New("no such response")
			}
			if err == nil {
				rec.responses = append(rec.responses, &normalizedResponse{
					to:    to,
					paths: distinct[n].paths,
					text:  distinct[n].text,
				})
				runs[name] = rec
			}
		}
		if err != nil {
			return nil, fmt.Errorf("line %s: %w", strconv.Quote(line), err)
		}
	}
	return runs, nil
}

func TestRecordingsKeepResponsesAndRejectStaleCases(t *testing.T) {
	response := newResponse()
	response.to = requestKind{kmsg.Fetch, 12, "broker"}
	response.add(`Topics["a b"].Value`, "line\n\xff", nil)
	response.add("ErrorCode", "0", nil)
	dir := t.TempDir()
	written := &recordings{dir: dir}
	for _, name := range []string{"cases/kept", "cases/deleted", "acls/other"} {
		err := written.put(kmsg.Fetch, name, recording{
			"f1", "d1x-0-", []*normalizedResponse{response, outcome("no reply"), response},
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	again := &recordings{dir: dir}
	if err := errors.Join(written.save(), again.put(kmsg.Fetch, "cases/kept", recording{
		"f2", "d2x-0-", []*normalizedResponse{outcome("no reply"), response},
	})); err != nil {
		t.Fatal(err)
	}
	again.prune("cases")
	if err := again.save(); err != nil {
		t.Fatal(err)
	}

	read := &recordings{dir: dir}
	rec, err := read.get(kmsg.Fetch, "cases/kept", "f2")
	if err != nil || rec.prefix != "d2x-0-" || len(rec.responses) != 2 {
		t.Fatalf("got %+v, %v", rec, err)
	}
	got := rec.responses[1]
	if got.to != response.to || !slices.Equal(got.paths, response.paths) || !maps.Equal(got.text, response.text) {
		t.Errorf("got %+v, want %+v", got, response)
	}
	if _, err := read.get(kmsg.Fetch, "acls/other", "f1"); err != nil {
		t.Errorf("pruning one suite dropped another: %v", err)
	}
	for name, fingerprint := range map[string]string{"cases/kept": "f1", "cases/deleted": "f1", "cases/new": "f2"} {
		if _, err := read.get(kmsg.Fetch, name, fingerprint); err == nil ||
			!strings.Contains(err.Error(), "./test record") {
			t.Errorf("%s with fingerprint %s: %v", name, fingerprint, err)
		}
	}
}
