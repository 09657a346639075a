package loglevel

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

func TestALoggerInheritsTheRootLevelUnlessSet(t *testing.T) {
	const (
		apiLogger     = "api"
		storageLogger = "storage"
	)
	var out bytes.Buffer
	l := New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelWarn}), apiLogger, storageLogger)
	if l.Level(Root) != "WARN" || l.Level(apiLogger) != "WARN" || l.Level("no.such") != "" {
		t.Errorf("root %s, api %s", l.Level(Root), l.Level(apiLogger))
	}
	api := l.Logger(apiLogger).With("part", "api")
	disk := l.Logger(storageLogger)
	say := func(want string) {
		t.Helper()
		out.Reset()
		api.Debug("a1")
		api.Error("a2")
		disk.Debug("d1")
		disk.Warn("d2")
		var got []string
		for _, word := range []string{"a1", "a2", "d1", "d2"} {
			if strings.Contains(out.String(), "msg="+word) {
				got = append(got, word)
			}
		}
		if text := strings.Join(got, " "); text != want {
			t.Errorf("%q came, want %q", text, want)
		}
	}
	say("a2 d2")
	for _, step := range []struct {
		name, level string
		ok          bool
		say         string
	}{
		{apiLogger, "DEBUG", true, "a1 a2 d2"},
		{Root, "FATAL", true, "a1 a2"},
		{apiLogger, "", true, ""},
		{Root, "", false, ""},
		{Root, "LOUD", false, ""},
		{"no.such", "INFO", false, ""},
		{Root, "TRACE", true, "a1 a2 d1 d2"},
	} {
		if ok := l.SetLevel(step.name, step.level); ok != step.ok {
			t.Errorf("%s=%q: %v", step.name, step.level, ok)
		}
		say(step.say)
	}
	if New(slog.DiscardHandler).Level(Root) != "FATAL" {
		t.Error("a handler that is never enabled has another level than the highest")
	}
}
