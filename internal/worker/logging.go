package worker

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"time"
)

// This file wraps the worker's slog handler for two purposes. It applies the levels set through Kafka Connect's
// /admin/loggers, so that an operator can turn on DEBUG for a single connector without a restart. And it removes each
// connector's secrets from everything that the connector logs.

// The Log4j levels that slog lacks, in slog's steps of four.
const (
	levelTrace = slog.LevelDebug - 4
	levelFatal = slog.LevelError + 4
	levelOff   = slog.LevelError + 8
)

// loggerLevel is the level of a logger in the REST interface.
type loggerLevel struct {
	Level        string `json:"level"`
	LastModified *int64 `json:"last_modified"` // Unix milliseconds; null for a level that was never set
}

// levels has the log levels that were set through the REST interface. A logger is "root", the name
// of a connector, or a prefix of a connector class.
type levels struct {
	mu  sync.Mutex
	set map[string]loggerLevel
}

// parseLevel translates the name of a Log4j level, which is what Kafka Connect's clients send.
func parseLevel(name string) (slog.Level, bool) {
	level, ok := map[string]slog.Level{
		"ALL":   levelTrace,
		"TRACE": levelTrace,
		"DEBUG": slog.LevelDebug,
		"INFO":  slog.LevelInfo,
		"WARN":  slog.LevelWarn,
		"ERROR": slog.LevelError,
		"FATAL": levelFatal,
		"OFF":   levelOff,
	}[name]
	return level, ok
}

// put sets the level of a logger. It ignores an unknown level, because levels also arrive in records of the config
// topic, which are not validated.
func (l *levels) put(logger, level string) {
	if _, ok := parseLevel(level); !ok {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.set == nil {
		l.set = map[string]loggerLevel{}
	}
	l.set[logger] = loggerLevel{level, new(time.Now().UnixMilli())}
}

func (l *levels) all() map[string]loggerLevel {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.set)
}

// find returns the level that is set for the first of the names, or for a prefix of it. It then tries the other names,
// and finally "root".
func (l *levels) find(names []string) (loggerLevel, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range names {
		// As in Log4j, a.b.c inherits from a.b and then from a.
		for ; name != ""; name = name[:max(0, strings.LastIndexByte(name, '.'))] {
			if level, ok := l.set[name]; ok {
				return level, true
			}
		}
	}
	level, ok := l.set["root"]
	return level, ok
}

// logger returns a logger that removes secrets and follows the levels set for names.
func (rt *runtime) logger(redact func(string) string, names ...string) *slog.Logger {
	return slog.New(logHandler{rt.cfg.Log.Handler(), rt.levels, names, redact})
}

// logHandler redacts each message and attribute, because connectors and their drivers may log a URL
// or an error that contains a password.
type logHandler struct {
	next   slog.Handler
	levels *levels
	names  []string
	redact func(string) string
}

func (h logHandler) Enabled(ctx context.Context, level slog.Level) bool {
	if set, ok := h.levels.find(h.names); ok {
		lowest, _ := parseLevel(set.Level)
		return level >= lowest
	}
	return h.next.Enabled(ctx, level)
}

func (h logHandler) Handle(ctx context.Context, r slog.Record) error {
	clean := slog.NewRecord(r.Time, r.Level, h.redact(r.Message), r.PC)
	r.Attrs(func(a slog.Attr) bool {
		clean.AddAttrs(h.clean([]slog.Attr{a})...)
		return true
	})
	return h.next.Handle(ctx, clean)
}

// clean redacts attributes. A value without a secret keeps its type.
func (h logHandler) clean(attrs []slog.Attr) []slog.Attr {
	clean := make([]slog.Attr, len(attrs))
	for i, a := range attrs {
		switch a.Value = a.Value.Resolve(); a.Value.Kind() {
		case slog.KindGroup:
			a.Value = slog.GroupValue(h.clean(a.Value.Group())...)
		case slog.KindString, slog.KindAny:
			text := fmt.Sprint(a.Value.Any())
			if redacted := h.redact(text); redacted != text {
				a.Value = slog.StringValue(redacted)
			}
		}
		clean[i] = a
	}
	return clean
}

func (h logHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.next = h.next.WithAttrs(h.clean(attrs))
	return h
}

func (h logHandler) WithGroup(name string) slog.Handler {
	h.next = h.next.WithGroup(name)
	return h
}
