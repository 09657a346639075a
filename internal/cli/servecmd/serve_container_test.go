package servecmd

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
)

func TestOnlyASingleNodeGetsSingleNodeDefaults(t *testing.T) {
	t.Setenv(containerVariable, "true")
	t.Setenv("KAFKA_LOG_DIRS", filepath.Join(t.TempDir(), "data"))
	file := ""
	load := func() *config.Config {
		s, err := (&SettingsSource{Env: true, File: file}).Load(slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	if s := load(); s.Listeners()[0].Host != "127.0.0.1" || s.String(config.OttlaHTTPListener) != "127.0.0.1:8080" {
		t.Errorf("a plain serve leaves loopback: %v", s.Static())
	}
	file = os.DevNull
	if s := load(); s.Advertised()[0].String() != "PLAINTEXT://localhost:9092" ||
		s.String(config.OttlaHTTPListener) != "0.0.0.0:8080" {
		t.Errorf("the image's defaults: %v", s.Static())
	}
	t.Setenv("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://host:9093")
	if s := load(); s.Listeners()[0].String() != "PLAINTEXT://0.0.0.0:9093" ||
		s.Int(config.GroupInitialRebalanceDelayMs) != 0 || s.String(config.OttlaHTTPListener) != "0.0.0.0:8080" {
		t.Errorf("with an advertised listener: %v", s.Static())
	}
	for name, value := range map[string]string{
		"PROCESS_ROLES":             "broker",
		"NODE_ID":                   "2",
		"CONTROLLER_LISTENER_NAMES": "C",
		"CONTROLLER_QUORUM_VOTERS":  "1@c:1",
	} {
		t.Setenv("KAFKA_"+name, value)
	}
	s := load()
	if s.Int(config.GroupInitialRebalanceDelayMs) == 0 || s.String(config.OttlaHTTPListener) != "" {
		t.Errorf("a broker of a cluster: %v", s.Static())
	}
	for _, step := range []struct{ id, want string }{
		{"one", ""}, {"one", ""}, {"", ""}, {"two", "cluster ID mismatch"},
	} {
		err := formatFromEnvironment(s, &config.Environment{ClusterID: step.id}, false, slog.New(slog.DiscardHandler))
		if (err == nil) != (step.want == "") || err != nil && !strings.Contains(err.Error(), step.want) {
			t.Errorf("CLUSTER_ID=%s: %v", step.id, err)
		}
	}
}

func TestTheDataOwnerNeedsEveryFileOfTheLogs(t *testing.T) {
	props := config.Default()
	dir := t.TempDir()
	props["log.dirs"] = dir
	segment := filepath.Join(dir, "t-0", "00000000000000000000.log")
	clutter := filepath.Join(dir, "lost+found", "a")
	for _, name := range []string{segment, clutter} {
		if err := errors.Join(os.Mkdir(filepath.Dir(name), 0o700), os.WriteFile(name, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	s, _, err := config.Load(props)
	if err != nil {
		t.Fatal(err)
	}
	if files := neededFiles(s); len(files) != 3 || files[segment] == 0 {
		t.Errorf("got %v, want the log directory, the partition and its segment", files)
	}
}

func TestBitnamiReadsJavaOptionsFromAFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "options")
	t.Setenv("KAFKA_CFG_NUM_PARTITIONS", "2")
	t.Setenv("KAFKA_OPTS", "-Dsource=variable")
	t.Setenv("KAFKA_OPTS_FILE", file)
	src := &SettingsSource{Env: true}
	log := slog.New(slog.DiscardHandler)
	if _, err := src.Load(log); err == nil || !strings.Contains(err.Error(), "KAFKA_OPTS_FILE") {
		t.Errorf("a missing file: %v", err)
	}
	if err := os.WriteFile(file, []byte("-Dsource=file\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := (&SettingsSource{Env: true}).Load(log)
	if err != nil {
		t.Fatal(err)
	}
	if got := s.JVM().Properties["source"]; got != "file" {
		t.Errorf("the options are from the %s", got)
	}
}
