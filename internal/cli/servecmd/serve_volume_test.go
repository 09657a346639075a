package servecmd

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
)

// mountTable takes mounts as "SOURCE TARGET TYPE". ID stands for a name that an engine has generated.
func mountTable(lines ...string) mounts {
	text := "1 0 0:1 / / rw - overlay overlay rw\n"
	for _, line := range lines {
		f := strings.Fields(line)
		source := strings.ReplaceAll(f[0], "ID", strings.Repeat("0a", 32))
		text += "2 1 8:1 " + source + " " + f[1] + " rw shared:1 - " + f[2] + " device rw\n"
	}
	return parseMounts(text)
}

const anonymousMount = "/docker/volumes/ID/_data /var/lib/kafka/data ext4"

func TestTheDefaultLogDirectoryIsOnTheUsersVolume(t *testing.T) {
	dirs := []string{confluentDataDir, ottlaDataDir, bitnamiDataDir, "/tmp/kafka-logs"}
	for line, want := range map[string]string{
		"/ /tmp tmpfs": "",
		"/docker/volumes/shop_kafka/_data /data ext4":                ottlaDataDir,
		"/srv/our/kafka /bitnami ext4":                               bitnamiDataDir,
		"/volumes/ID/_data/volumes/kafka/_data /tmp/kafka-logs ext4": "/tmp/kafka-logs",
		"/volumes/ID/_data/local-path/pvc-1 /data ext4":              ottlaDataDir,
		"/volumes/ID/_data/volumes/ID/_data /data ext4":              "",
		"/containers/ID/volumes/ID /data ext4":                       "",
		"/overlay-containers/ID/userdata/mounts/data /data xfs":      "",
	} {
		if got := mountTable(anonymousMount, line).firstMounted(dirs); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func TestDataOutsideAVolumeGivesAWarning(t *testing.T) {
	volume := physicalPath(t.TempDir())
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(volume, link); err != nil {
		t.Fatal(err)
	}
	all := mountTable("/a /disk ext4", `/b /my\040disk ext4`, "/c "+volume+" ext4", "/ /memory tmpfs",
		"/d /kafka ext4", "/volumes/ID/_data /kafka/data ext4")
	for _, c := range []struct{ key, value, want string }{
		{"log.dirs", "/disk/a,/my disk", ""},
		{"log.dirs", link + "/new", ""},
		{"log.dirs", "/disk,/disk2", "dir=/disk2"},
		{"log.dirs", "/memory/logs", "/memory is in memory"},
		{"log.dirs", "/kafka/data", "/kafka/data is an anonymous volume"},
		{"metadata.log.dir", "/metadata", "dir=/metadata"},
		{"ottla.tier.url", "file:///backups", "dir=/backups"},
		{"ottla.tier.url", "s3://backups", ""},
		{"ottla.iceberg.warehouse", "file:///tables", "dir=/tables"},
	} {
		props := config.Default()
		props["log.dirs"] = "/disk"
		props[c.key] = c.value
		s, _, err := config.Load(props)
		if err != nil {
			t.Fatal(err)
		}
		var logged strings.Builder
		warnOutsideVolumes(s, all, slog.New(slog.NewTextHandler(&logged, nil)))
		if got := logged.String(); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s=%s: got %q, want %q", c.key, c.value, got, c.want)
		}
	}
}
