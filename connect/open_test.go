package connect_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

// racing is a host on whose machine something happens just after a path has been checked.
type racing struct {
	connecttest.Host
	after func()
}

func (h *racing) Path(name string) (string, error) {
	defer h.after()
	return h.Host.Path(name)
}

func TestOpenFileFollowsNoLinkThatAppearsAfterTheCheck(t *testing.T) {
	for _, element := range []string{"a", "a/b", "a/b/file"} {
		root := t.TempDir()
		for _, tree := range []string{"allowed", "secret"} {
			err := errors.Join(
				os.MkdirAll(filepath.Join(root, tree, "a/b"), 0o700),
				os.WriteFile(filepath.Join(root, tree, "a/b/file"), []byte(tree), 0o600),
			)
			if err != nil {
				t.Fatal(err)
			}
		}
		name := filepath.Join(root, "allowed/a/b/file")
		swapped := filepath.Join(root, "allowed", element)
		data, err := connect.ReadFile(&racing{after: func() {
			err := errors.Join(os.RemoveAll(swapped), os.Symlink(filepath.Join(root, "secret", element), swapped))
			if err != nil {
				t.Fatal(err)
			}
		}}, name)
		if err == nil {
			t.Errorf("%s: read %q", element, data)
		}
		if data, err := connect.ReadFile(&connecttest.Host{}, name); string(data) != "secret" { // a link that the host has seen
			t.Errorf("%s: %q, %v", element, data, err)
		}
	}
}

func TestReadFileLimits(t *testing.T) {
	dir := t.TempDir()
	host := &connecttest.Host{}
	if _, err := connect.ReadFile(host, dir+"/missing/file"); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
	f, err := connect.OpenFile(host, dir+"/large", os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(
		f.Truncate(connect.MaxReadFileBytes+1), f.Close(), syscall.Mkfifo(dir+"/pipe", 0o600),
	); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"large": "too large", "pipe": "not a regular file", ".": "not a regular file",
	} {
		if _, err := connect.ReadFile(host, dir+"/"+name); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
