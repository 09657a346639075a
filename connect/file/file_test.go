package file

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func add(t *testing.T, path, text string) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	check(t, err)
	_, err = f.WriteString(text)
	check(t, err)
	check(t, f.Close())
}

func sourceEnv(t *testing.T, path string) connect.Env {
	return connecttest.Env(t, Plugins().Connectors[0].Config, map[string]string{
		"file": path, "topic": "t", "max.line.bytes": "100000",
	})
}

func sinkEnv(t *testing.T, path string) connect.Env {
	return connecttest.Env(t, Plugins().Connectors[1].Config, map[string]string{"file": path})
}

func start(t *testing.T, path string, from connecttest.Offsets) *connecttest.Source {
	return connecttest.StartSource(t, Plugins().Connectors[0], sourceEnv(t, path), from)
}

func expect(t *testing.T, s *connecttest.Source, lines ...string) {
	t.Helper()
	for _, want := range lines {
		r := s.Next()
		if r.Value != want || r.Topic != "t" || r.Key != nil || r.ValueSchema.Type != connect.TypeString {
			t.Fatalf("got the line %.50q in topic %s, want %.50q", r.Value, r.Topic, want)
		}
	}
}

func TestSourceFollowsAndResumes(t *testing.T) {
	path := filepath.Join(t.TempDir(), "in")
	long := strings.Repeat("x", 100000)
	s := start(t, path, nil)
	add(t, path, "ü\r\n\nb\rc\xff\nd\r")
	expect(t, s, "ü", "", "b", "c\uFFFD")
	add(t, path, "\n"+long+"\nunfinished")
	expect(t, s, "d", long)
	offsets := s.Stop()
	got := offsets[connect.SourcePartition(`{"filename":"`+path+`"}`)]
	if !strings.HasPrefix(got, `{"position":100014,`) {
		t.Fatalf("offsets are %v", offsets)
	}
	add(t, path, " line\n")
	expect(t, start(t, path, offsets), "unfinished line")
}

func TestSourceResumesAtKafkasOffset(t *testing.T) {
	path := filepath.Join(t.TempDir(), "in")
	add(t, path, "a\nb\n")
	expect(
		t,
		start(t, path, connecttest.Offsets{
			connect.NewSourcePartition(map[string]any{"filename": path}): `{"position":2}`,
		}),
		"b",
	)
}

func TestSourceSurvivesRotation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "in")
	add(t, path, "first\n")
	s := start(t, path, nil)
	expect(t, s, "first")

	check(t, os.Rename(path, path+".1"))
	add(t, path+".1", "late\nlast")
	add(t, path, "renamed\n")
	expect(t, s, "late", "last", "renamed")

	check(t, os.WriteFile(path, []byte("cut\n"), 0o644))
	expect(t, s, "cut")

	offsets := s.Stop()
	check(t, os.WriteFile(path, []byte("replaced by a longer file\n"), 0o644))
	expect(t, start(t, path, offsets), "replaced by a longer file")
}

func TestSourceFinishesAFileThatWasRotatedWhileItWasStopped(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "app.log")
	var offsets connecttest.Offsets
	// run reads lines with a new task, and returns its warnings.
	run := func(accepted string, lines ...string) string {
		t.Helper()
		c := Plugins().Connectors[0]
		props := map[string]string{"file": path, "topic": "t", "ottla.accept.loss": accepted}
		env := connecttest.Env(t, c.Config, props)
		s := connecttest.StartSource(t, c, env, offsets)
		expect(t, s, lines...)
		offsets = s.Stop()
		return strings.Join(env.Host.(*connecttest.Host).Progress().Warnings, "\n")
	}
	wantWarning := func(got, want string) {
		t.Helper()
		if !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("got the warning %q, want %q", got, want)
		}
	}
	var age time.Duration
	rotate := func(to, last, first string) {
		age += time.Hour
		add(t, path, last)
		check(t, os.Chtimes(path, time.Time{}, time.Unix(0, 0).Add(age)))
		check(t, os.Rename(path, filepath.Join(dir, to)))
		add(t, path, first)
	}
	add(t, path, "a\n")
	run("0", "a")

	add(t, filepath.Join(dir, "app-errors.log"), "a\nother\n")
	add(t, filepath.Join(dir, "app-2.log"), "of a second instance\n")
	add(t, filepath.Join(dir, "app.log.0"), "")
	rotate("app.log.1", "b\nunfinished", "c\n")
	run("0", "b")
	wantWarning(run("0", "unfinished", "c"), "")

	rotate("app-2.log", "d\n", "between\n")
	rotate("app-3.log", "", "e\n")
	wantWarning(run("0", "d", "between", "e"), "")

	rotate("elsewhere", "missed\n", "f\n")
	wantWarning(run("1", "f"), "after byte 2")
	add(t, path, "g\nh\n")
	wantWarning(run("1", "g"), "set ottla.accept.loss=2")
	wantWarning(run("2", "h"), "")
}

func TestSourceReadsANamedPipe(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pipe")
	check(t, syscall.Mkfifo(path, 0o600))
	s := start(t, path, nil)
	add(t, path, "a\n")
	expect(t, s, "a")
	add(t, path, "b\n")
	expect(t, s, "b")
	if offsets := s.Stop(); len(offsets) != 0 {
		t.Errorf("a pipe has the offsets %v", offsets)
	}
}

// tolerant is a source task with errors.tolerance=all.
type tolerant struct {
	connect.SourceTask
	rejected *[]string
}

func (t tolerant) Reject(where string, _ error) error {
	*t.rejected = append(*t.rejected, where)
	return nil
}

func TestSourceLimitsLines(t *testing.T) {
	path := filepath.Join(t.TempDir(), "in")
	add(t, path, "a\n"+strings.Repeat("x", 300000)+"\r\nb\n")
	records, err := start(t, path, nil).Wait()
	if len(records) != 1 || !strings.Contains(fmt.Sprint(err), "at byte 2: line is longer than max.line.bytes") {
		t.Fatalf("got %d records and the error %v", len(records), err)
	}
	var rejected []string
	s := connecttest.StartSource(
		t,
		connect.Connector{Source: func(ctx context.Context, env connect.Env, task connect.SourceTask) error {
			return runSource(ctx, env, tolerant{task, &rejected})
		}},
		sourceEnv(t, path),
		nil,
	)
	expect(t, s, "a", "b")
	s.Stop()
	if !slices.Equal(rejected, []string{path + " at byte 2"}) {
		t.Errorf("rejected %q", rejected)
	}
}

func TestSinkAppendsAndReopens(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out")
	add(t, path, "old\n")
	s, err := openSink(t.Context(), sinkEnv(t, path), nil)
	check(t, err)
	row := connect.NewStruct(&connect.Schema{
		Type:   connect.TypeStruct,
		Fields: []connect.Field{{Name: "id"}, {Name: "s"}},
	}).Set("id", int32(1))
	check(
		t,
		s.Put(
			t.Context(),
			connecttest.SinkRecords(0, connect.Record{Value: "a"}, connect.Record{}, connect.Record{Value: row}),
		),
	)
	check(t, os.Rename(path, path+".1"))
	check(t, s.Put(t.Context(), connecttest.SinkRecords(3, connect.Record{Value: connect.Map{{Key: "a", Value: 1.0}}})))
	check(t, s.Close())
	for name, want := range map[string]string{
		path + ".1": "old\na\nnull\n" + `{"id":1,"s":null}` + "\n", path: `{"a":1}` + "\n",
	} {
		if got, err := os.ReadFile(name); string(got) != want {
			t.Errorf("%s has %q (%v), want %q", name, got, err, want)
		}
	}
}

type forbidding struct{ connect.Host }

func (forbidding) Path(name string) (string, error) { return "", fmt.Errorf("%s is forbidden", name) }

func TestPathsNeedPermission(t *testing.T) {
	for _, path := range []string{filepath.Join(t.TempDir(), "f"), ""} {
		env := sourceEnv(t, path)
		env.Host = forbidding{env.Host}
		_, sourceErr := connecttest.StartSource(t, Plugins().Connectors[0], env, nil).Wait()
		env.Config = sinkEnv(t, path).Config
		_, sinkErr := openSink(t.Context(), env, nil)
		if both := fmt.Sprint(sourceErr, sinkErr); strings.Count(both, "is forbidden") != 2 {
			t.Errorf("file=%q: %s", path, both)
		}
	}
}

func TestCheckOffset(t *testing.T) {
	for offset, valid := range map[string]bool{
		`{"position":0}`: true, `null`: true, `{}`: false, `{"position":-1}`: false, `{"position":"1"}`: false,
	} {
		err := checkOffset(sourceEnv(t, "f").Config, []byte(`{"filename":"f"}`), []byte(offset))
		if (err == nil) != valid {
			t.Errorf("%s: %v", offset, err)
		}
	}
}

func TestSinkEndsAPartialLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	check(t, os.WriteFile(path, []byte("one\ntw"), 0o600))
	s, err := openSink(t.Context(), sinkEnv(t, path), nil)
	check(t, err)
	check(t, s.Put(t.Context(), connecttest.SinkRecords(0, connect.Record{Value: "two"})))
	check(t, s.Close())
	if got, err := os.ReadFile(path); string(got) != "one\ntw\ntwo\n" {
		t.Errorf("got %q, %v", got, err)
	}
}

// The limit on the size of files stands for a full disk. It applies to the whole process, so the file is a large,
// sparse one.
func TestSinkLeavesNoPartialLineOnAFullDisk(t *testing.T) {
	const size = 1 << 30
	path := filepath.Join(t.TempDir(), "f")
	add(t, path, "")
	check(t, os.Truncate(path, size-1))
	add(t, path, "\n")
	s, err := openSink(t.Context(), sinkEnv(t, path), nil)
	check(t, err)
	defer s.Close()

	var limit syscall.Rlimit
	check(t, syscall.Getrlimit(syscall.RLIMIT_FSIZE, &limit))
	lowered := syscall.Rlimit{Cur: size + uint64(len("one\ntw")), Max: limit.Max}
	check(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &lowered))
	full := s.Put(t.Context(), connecttest.SinkRecords(0, connect.Record{Value: "one"}, connect.Record{Value: "two"}))
	check(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit))
	info, err := os.Stat(path)
	check(t, err)
	if written := info.Size() - size; full == nil || written != int64(len("one\n")) {
		t.Errorf("got the error %v and %d bytes, want an error and one line", full, written)
	}
}

func TestSinkValidationWarnsAboutItsDirectory(t *testing.T) {
	dir := t.TempDir()
	c := Plugins().Connectors[1]
	for path, want := range map[string]string{
		"missing/out.txt": "missing does not exist", ".": "is a directory", "out.txt": "",
	} {
		p := c.Validate(t.Context(), connecttest.Env(t, c.Config, map[string]string{"file": filepath.Join(dir, path)}))
		if want == "" && p != nil ||
			want != "" && (len(p) != 1 || !p[0].Warning || !strings.Contains(p[0].Message, want)) {
			t.Errorf("%s: got %+v, want a warning with %q", path, p, want)
		}
	}
}
