package servecmd

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
)

func TestInitGivesAGrownClusterThreeControllers(t *testing.T) {
	for name, steps := range map[string][]string{"at once": {"n2,n3,n4"}, "one by one": {"n2", "n3", "n4", "n3"}} {
		t.Run(name, func(t *testing.T) {
			d := newInitDir(t, "n1")
			for _, hosts := range steps {
				if out := d.run("--add", hosts); strings.Contains(out, "your edits") {
					t.Errorf("the growth is taken for an edit:\n%s", out)
				}
			}
			for i, name := range []string{"node-1", "node-2", "node-3", "node-4"} {
				s := d.settings(name)
				if len(s.Voters()) != 3 || s.IsController() != (i < 3) || s.IsSet(string(config.MinInsyncReplicas)) {
					t.Errorf("%s has the properties\n%s", name, d.read(name+"/"+serverFile))
				}
			}
		})
	}
}

// recordFiles returns the places for a node's membership record.
func (d initDir) recordFiles(name string, container mounts) []string {
	src := SettingsSource{File: filepath.Join(d.dir, name, serverFile)}
	return src.membership(must(src.Load(slog.New(slog.DiscardHandler))), container).Files
}

func TestFreshCopyOfTheOnlyControllerHasARecordOnceTheClusterHasChanged(t *testing.T) {
	for _, change := range [][]string{{"--renew"}, {"--add", "n2"}, {"--replace", "1", "n2"}} {
		d := newInitDir(t, "n1")
		d.run(append(change, "--offline")...)
		if _, err := os.Stat(d.recordFiles("node-1", nil)[0]); (err == nil) != (change[0] != "--renew") {
			t.Errorf("%s: the record: %v", change[0], err)
		}
	}
}

func TestRecordIsOnlyWhereItOutlastsTheLogDirectory(t *testing.T) {
	d := newInitDir(t, "localhost")
	own := physicalPath(filepath.Join(d.dir, "node-1"))
	isOwn := func(file string) bool { return filepath.Dir(file) == own }
	files := d.recordFiles("node-1", nil)
	if len(files) < 2 || !isOwn(files[0]) {
		t.Errorf("on a host, the places are %q", files)
	}
	other := newInitDir(t, "localhost").recordFiles("node-1", nil)
	if filepath.Base(other[0]) == filepath.Base(files[0]) {
		t.Errorf("two clusters share the record %s", other[0])
	}
	if files := d.recordFiles("node-1", mounts{{target: own}}); len(files) != 1 || !isOwn(files[0]) {
		t.Errorf("in a container, the places are %q", files)
	}
	t.Setenv("HOME", filepath.Join(own, "data"))
	t.Setenv("XDG_CONFIG_HOME", "")
	inLogDir := func(file string) bool { return strings.HasPrefix(file, filepath.Join(own, "data")) }
	if files := d.recordFiles("node-1", nil); slices.ContainsFunc(files, inLogDir) {
		t.Errorf("with the home in the log directory, the places are %q", files)
	}
}
