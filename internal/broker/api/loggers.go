package api

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
)

// An operator can change a running node's log levels, for example to see the authorizer's DEBUG lines, through the
// config resource BROKER_LOGGER (KIP-412). Its keys are logger names, and its values are levels. Unlike other configs,
// they are not sent to the controller: they affect only the node that receives the request.

// rootLogger is the logger whose level is inherited by loggers without their own.
const rootLogger = "root"

// Loggers reads and sets this node's log levels, using Kafka's level names: TRACE, DEBUG, INFO,
// WARN, ERROR and FATAL.
type Loggers interface {
	// Names returns the sorted names of all loggers, including root.
	Names() []string
	// Level returns a logger's effective level, or "" if the logger does not exist.
	Level(name string) string
	// SetLevel sets a logger's level; "" makes it inherit the root level again. It returns false
	// and changes nothing if the logger or level does not exist, or if the root level would be
	// unset.
	SetLevel(name, level string) (ok bool)
	// Levels returns the valid level names.
	Levels() []string
}

// loggerEntries returns the levels of this node's loggers as config entries.
func (c call) loggerEntries() []config.Entry {
	var entries []config.Entry
	for _, name := range c.s.cfg.Loggers.Names() {
		entries = append(entries, config.Entry{
			Name:   name,
			Value:  c.s.cfg.Loggers.Level(name),
			Source: config.SourceLogger,
		})
	}
	return entries
}

// alterLoggers applies either all of the requested changes or none. The changes are not persisted: a restart restores
// the levels from the command line.
func (c call) alterLoggers(r *kmsg.IncrementalAlterConfigsRequestResource, validateOnly bool) error {
	if err := c.checkNodeID(r.ResourceName); err != nil {
		return err
	}
	seen := make(map[string]bool, len(r.Configs))
	for _, k := range r.Configs {
		if seen[k.Name] {
			return reject(kerr.InvalidRequest, "Error due to duplicate config keys: %s", k.Name)
		}
		seen[k.Name] = true
		if err := c.validateLogger(k); err != nil {
			return err
		}
	}
	if validateOnly {
		return nil
	}
	for _, k := range r.Configs {
		level := "" // a deletion makes the logger inherit the root level
		if k.Op == kmsg.IncrementalAlterConfigOpSet {
			level = *k.Value
		}
		c.s.cfg.Loggers.SetLevel(k.Name, level) // cannot fail after validateLogger
	}
	return nil
}

func (c call) validateLogger(k kmsg.IncrementalAlterConfigsRequestResourceConfig) error {
	loggers := c.s.cfg.Loggers
	unknown := loggers.Level(k.Name) == ""
	switch k.Op {
	case kmsg.IncrementalAlterConfigOpSet:
		switch {
		case k.Value == nil:
			return reject(kerr.InvalidRequest, "Null value not supported for : %s", k.Name)
		case unknown:
			return reject(kerr.InvalidConfig, "Logger %s does not exist!", k.Name)
		case !slices.Contains(loggers.Levels(), *k.Value):
			return reject(kerr.InvalidConfig,
				"Cannot set the log level of %s to %s as it is not a supported log level. Valid log levels are %v",
				k.Name, *k.Value, loggers.Levels())
		}
		return nil
	case kmsg.IncrementalAlterConfigOpDelete:
		switch {
		case k.Name == rootLogger:
			return reject(kerr.InvalidRequest, "Removing the log level of the root logger is not allowed")
		case unknown:
			return reject(kerr.InvalidConfig, "Logger %s does not exist!", k.Name)
		}
		return nil
	}
	return reject(kerr.InvalidRequest, "%s operation is not allowed for the BROKER_LOGGER resource", k.Op)
}
