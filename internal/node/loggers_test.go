package node

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

func TestALoggerInheritsTheRootLevelUnlessSet(t *testing.T) {
	var out bytes.Buffer
	l := newLoggers(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if l.Level(rootLogger) != "WARN" || l.Level(apiLogger) != "WARN" || l.Level("no.such") != "" {
		t.Errorf("root %s, api %s", l.Level(rootLogger), l.Level(apiLogger))
	}
	api := l.part(apiLogger).With("part", "api")
	disk := l.part(storageLogger)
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
		{rootLogger, "FATAL", true, "a1 a2"},
		{apiLogger, "", true, ""},
		{rootLogger, "", false, ""},
		{rootLogger, "LOUD", false, ""},
		{"no.such", "INFO", false, ""},
		{rootLogger, "TRACE", true, "a1 a2 d1 d2"},
	} {
		if ok := l.SetLevel(step.name, step.level); ok != step.ok {
			t.Errorf("%s=%q: %v", step.name, step.level, ok)
		}
		say(step.say)
	}
	if newLoggers(slog.DiscardHandler).Level(rootLogger) != "FATAL" {
		t.Error("a handler that is never enabled has another level than the highest")
	}
}
