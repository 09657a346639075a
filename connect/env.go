package connect

import (
	"log/slog"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Env is what a plugin receives from the worker.
type Env struct {
	Connector string // the connector's name
	Task      int    // from 0; -1 outside a task
	Config    Config
	Log       *slog.Logger
	Host      Host
}

// Host gives a plugin controlled access to the worker's machine and cluster. Its methods are safe
// for concurrent use.
type Host interface {
	// Path returns the absolute form of a path that a configuration names, with symbolic links
	// resolved, or an error if the worker does not allow it. The file need not exist. A plugin
	// must open every such path with OpenFile or ReadFile, including those in URLs and those that
	// it finds in a directory. It calls Path itself only for a library that needs a path.
	Path(name string) (string, error)

	// LookupEnv returns an environment variable, if it is set and the worker allows it. A plugin
	// must not read the environment in any other way, nor let a library do so: that would hand the
	// worker's credentials to anyone who can create a connector.
	LookupEnv(name string) (value string, ok bool)

	// KafkaOptions returns the options of a Kafka client for Kafka's client properties
	// (bootstrap.servers, security.protocol, ssl.* and sasl.*). Without bootstrap.servers, the
	// client connects to the worker's own cluster as the connector's principal.
	KafkaOptions(properties map[string]string) ([]kgo.Opt, error)

	// Report replaces the task's progress in its status and metrics. It is cheap, but not meant to
	// be called for each record.
	Report(p Progress)
}

// Progress is what a task reports about its work. All fields are optional.
type Progress struct {
	// Activity is what the task is doing or waiting for, such as "snapshot of public.orders".
	Activity string
	// Streaming means that a change capture source is following its database's log, and not taking its first snapshot.
	Streaming bool
	// Done and Total measure a finite activity in Unit, such as "rows". Total may be an estimate,
	// and is 0 if it is unknown.
	Done, Total int64
	Unit        string
	// Gauges are the connector's own measurements by name, such as "retained_wal_bytes".
	Gauges map[string]float64
	// Warnings are current conditions that need an operator's attention, each with its remedy.
	Warnings []string
}
