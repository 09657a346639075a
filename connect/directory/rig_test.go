package directory

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
)

// The positions of the classes in Plugins.
const (
	own = iota
	spoolCSV
	spoolJSON
	spoolLines
)

// rig runs a task until it has nothing to do. It is the task's worker, and stores offsets only
// when the task commits or ends.
type rig struct {
	*testing.T
	connecttest.Host
	name   string // of the connector, unless it is the default
	class  int
	root   string
	config map[string]string

	tolerant  bool
	onEmit    func() error
	commitErr error
	rescans   int // how often the task may wait for files before the run ends

	pending, stored map[connect.SourcePartition]string
	records         []connect.SourceRecord
	rejected        []string
	idle            context.CancelFunc
}

func newRig(t *testing.T, class int, pairs ...string) *rig {
	t.Helper()
	r := &rig{T: t, class: class, root: t.TempDir(), stored: map[connect.SourcePartition]string{}}
	r.config = map[string]string{"topic": "t", "file.minimum.age.ms": "0"}
	for property, name := range map[string]string{"input.path": "in", "finished.path": "done", "error.path": "bad"} {
		r.config[property] = filepath.Join(r.root, name)
		r.check(os.Mkdir(r.config[property], 0o700))
	}
	if class != own {
		r.config["input.file.pattern"] = ".*"
	}
	for i := 0; i < len(pairs); i += 2 {
		r.config[pairs[i]] = pairs[i+1]
	}
	return r
}

func (r *rig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) equal(got any, want string) {
	r.Helper()
	if fmt.Sprint(got) != want {
		r.Errorf("got  %.1500s\nwant %s", fmt.Sprint(got), want)
	}
}

func (r *rig) contains(got any, parts ...string) {
	r.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(got), part) {
			r.Errorf("%q is missing in %.1500s", part, fmt.Sprint(got))
		}
	}
}

func (r *rig) write(name, text string) {
	r.Helper()
	path := filepath.Join(r.root, "in", name)
	r.check(os.MkdirAll(filepath.Dir(path), 0o700))
	r.check(os.WriteFile(path, []byte(text), 0o600))
}

func (r *rig) files() (names []string) {
	r.check(fs.WalkDir(os.DirFS(r.root), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			names = append(names, name)
		}
		return err
	}))
	return names
}

func (r *rig) env() connect.Env {
	env := connecttest.Env(r.T, Plugins().Connectors[r.class].Config, r.config)
	env.Connector = cmp.Or(r.name, env.Connector)
	env.Host = r
	env.Log = slog.New(slog.DiscardHandler)
	return env
}

// run returns the values as JSON, each after its key if it has one, and then the task's error.
func (r *rig) run() string {
	r.Helper()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	r.idle = cancel
	r.records = nil
	r.rejected = nil
	r.pending = maps.Clone(r.stored)
	err := Plugins().Connectors[r.class].Source(ctx, r.env(), r)
	_ = r.Commit(ctx)
	var all []string
	for _, record := range r.records {
		var text []byte
		var keyErr error
		if record.Key != nil {
			text, keyErr = convert.AppendJSON(nil, record.KeySchema, record.Key)
			text = append(text, '=')
		}
		text, err := convert.AppendJSON(text, record.ValueSchema, record.Value)
		r.check(errors.Join(keyErr, err))
		all = append(all, string(text))
	}
	if !errors.Is(err, context.Canceled) {
		all = append(all, fmt.Sprint("error: ", err))
	}
	return strings.Join(all, " ")
}

func (r *rig) Report(p connect.Progress) {
	r.Host.Report(p)
	if strings.HasPrefix(p.Activity, "waiting") {
		if r.rescans--; r.rescans < 0 {
			r.idle()
		}
	}
}

func (r *rig) Offset(_ context.Context, partition connect.SourcePartition, v any) (bool, error) {
	if text, ok := r.stored[partition]; ok {
		return true, json.Unmarshal([]byte(text), v)
	}
	return false, nil
}

func (r *rig) Emit(_ context.Context, record *connect.SourceRecord) error {
	if r.onEmit != nil {
		if err := r.onEmit(); err != nil {
			return err
		}
	}
	r.records = append(r.records, *record)
	r.Advance(record.Position)
	return nil
}

func (r *rig) Advance(p connect.Position) {
	text, err := json.Marshal(p.Offset)
	r.check(err)
	r.pending[p.Partition] = string(text)
	if p.Offset == nil {
		delete(r.pending, p.Partition)
	}
}

func (r *rig) Commit(context.Context) error {
	if r.commitErr == nil {
		r.stored = maps.Clone(r.pending)
	}
	return r.commitErr
}

func (*rig) OnCommit(func(connect.Position)) {}

func (r *rig) Reject(where string, cause error) error {
	r.rejected = append(r.rejected, where)
	if r.tolerant {
		return nil
	}
	return fmt.Errorf("%s: %w", where, cause)
}
