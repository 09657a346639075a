// Package loglevel has the named loggers of a node, whose levels can change while it runs. An operator sets them as in
// Apache Kafka, with the config resource BROKER_LOGGER and log4j's names for the levels (KIP-412).
package loglevel

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
)

// Root is the name of the logger whose level the others inherit.
const Root = "root"

// inherits is the pseudo level of a logger that uses the root logger's level.
const inherits int32 = -1 << 31

// levels maps Kafka's log level names to slog levels.
var levels = []struct {
	name  string
	level slog.Level
}{
	{"TRACE", slog.LevelDebug - 4},
	{"DEBUG", slog.LevelDebug},
	{"INFO", slog.LevelInfo},
	{"WARN", slog.LevelWarn},
	{"ERROR", slog.LevelError},
	{"FATAL", slog.LevelError + 4},
}

// Loggers holds a node's loggers. They share one handler, and each has a level that can be changed
// at run time. It implements api.Loggers.
type Loggers struct {
	out   slog.Handler
	names []string
	// by maps each logger name to its level, or to inherits. The map is immutable. The root logger
	// always has a level.
	by map[string]*atomic.Int32
}

// New returns the named loggers and a root logger, whose level is the lowest that the handler has enabled.
func New(out slog.Handler, names ...string) *Loggers {
	l := &Loggers{out: out, names: append(slices.Clone(names), Root), by: make(map[string]*atomic.Int32)}
	for _, name := range l.names {
		l.by[name] = new(atomic.Int32)
		l.by[name].Store(inherits)
	}
	first := len(levels) - 1
	for i := first; i >= 0 && out.Enabled(context.Background(), levels[i].level); i-- {
		first = i
	}
	l.by[Root].Store(int32(levels[first].level))
	return l
}

// Logger returns the logger of one component.
func (l *Loggers) Logger(name string) *slog.Logger {
	return slog.New(leveled{l.out, l.by[name], l.by[Root]})
}

func (l *Loggers) Names() []string { return l.names }

func (l *Loggers) Levels() []string {
	var names []string
	for _, x := range levels {
		names = append(names, x.name)
	}
	return names
}

func (l *Loggers) Level(name string) string {
	own := l.by[name]
	if own == nil {
		return ""
	}
	at := effective(own, l.by[Root])
	for _, x := range slices.Backward(levels) {
		if x.level <= at {
			return x.name
		}
	}
	return levels[0].name
}

func (l *Loggers) SetLevel(name, level string) bool {
	own := l.by[name]
	if own == nil || level == "" && name == Root {
		return false
	}
	if level == "" {
		own.Store(inherits)
		return true
	}
	for _, x := range levels {
		if x.name == level {
			own.Store(int32(x.level))
			return true
		}
	}
	return false
}

func effective(own, root *atomic.Int32) slog.Level {
	if at := own.Load(); at != inherits {
		return slog.Level(at)
	}
	return slog.Level(root.Load())
}

// leveled is a slog.Handler whose level can change at run time.
type leveled struct {
	slog.Handler
	own, root *atomic.Int32
}

func (h leveled) Enabled(_ context.Context, level slog.Level) bool {
	return level >= effective(h.own, h.root)
}

func (h leveled) WithAttrs(attrs []slog.Attr) slog.Handler {
	return leveled{h.Handler.WithAttrs(attrs), h.own, h.root}
}

func (h leveled) WithGroup(name string) slog.Handler {
	return leveled{h.Handler.WithGroup(name), h.own, h.root}
}

// Audited returns a handler that passes the named logger's lines of level INFO and above to out, however quiet the root
// logger is. The audit topic gets its denials that way. Only a level that is set on that logger itself turns them off.
func (l *Loggers) Audited(name string, out slog.Handler) slog.Handler {
	return auditHandler{leveled{out, l.by[name], l.by[Root]}}
}

type auditHandler struct{ leveled }

func (h auditHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.own.Load() == inherits && level >= slog.LevelInfo || h.leveled.Enabled(ctx, level)
}

func (h auditHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return auditHandler{leveled{h.Handler.WithAttrs(attrs), h.own, h.root}}
}

func (h auditHandler) WithGroup(name string) slog.Handler {
	return auditHandler{leveled{h.Handler.WithGroup(name), h.own, h.root}}
}
