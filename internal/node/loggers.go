package node

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"

	"ottla.dev/ottla/internal/broker/api"
)

// Logger names of a node's components. They are the names of the corresponding Apache Kafka
// classes, so that Kafka's tools and runbooks apply.
const (
	wireLogger          = "kafka.network.SocketServer"
	apiLogger           = "kafka.server.KafkaApis"
	nodeLogger          = "kafka.server.KafkaRaftServer"
	brokerLogger        = "kafka.server.ReplicaManager"
	quorumLogger        = "org.apache.kafka.controller.QuorumController"
	linkLogger          = "org.apache.kafka.server.BrokerLifecycleManager"
	auditLogger         = "kafka.authorizer.logger"
	storageLogger       = "org.apache.kafka.storage.internals.log.LogManager"
	rootLogger          = "root"
	inherits      int32 = -1 << 31 // pseudo level: use the root logger's level
)

var loggerNames = []string{
	auditLogger, wireLogger, apiLogger, nodeLogger, brokerLogger, quorumLogger, linkLogger, storageLogger, rootLogger,
}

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

// loggers holds a node's loggers. They share one handler, and each has a level that can be changed
// at run time. It implements api.Loggers.
type loggers struct {
	out slog.Handler
	// by maps each logger name to its level, or to inherits. The map is immutable. The root logger
	// always has a level.
	by map[string]*atomic.Int32
}

// newLoggers returns loggers whose root level is the lowest that the handler has enabled.
func newLoggers(out slog.Handler) *loggers {
	l := &loggers{out: out, by: make(map[string]*atomic.Int32, len(loggerNames))}
	for _, name := range loggerNames {
		l.by[name] = new(atomic.Int32)
		l.by[name].Store(inherits)
	}
	first := len(levels) - 1
	for i := first; i >= 0 && out.Enabled(context.Background(), levels[i].level); i-- {
		first = i
	}
	l.by[rootLogger].Store(int32(levels[first].level))
	return l
}

// part returns the logger of one component.
func (l *loggers) part(name string) *slog.Logger {
	return slog.New(leveled{l.out, l.by[name], l.by[rootLogger]})
}

var _ api.Loggers = (*loggers)(nil)

func (l *loggers) Names() []string { return loggerNames }

func (l *loggers) Levels() []string {
	var names []string
	for _, x := range levels {
		names = append(names, x.name)
	}
	return names
}

func (l *loggers) Level(name string) string {
	own := l.by[name]
	if own == nil {
		return ""
	}
	at := effective(own, l.by[rootLogger])
	for _, x := range slices.Backward(levels) {
		if x.level <= at {
			return x.name
		}
	}
	return levels[0].name
}

func (l *loggers) SetLevel(name, level string) bool {
	own := l.by[name]
	if own == nil || level == "" && name == rootLogger {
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
