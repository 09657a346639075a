package connectcmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/internal/worker/spec"
)

// This file handles `ottla connect capture --remove`. The topic of a removed table stays, and still matches the pattern
// of a sink. Each sink must exclude the topic, or else a record that it cannot write would go on waiting, and verify
// would go on comparing the table.

// checkRemoved rejects a name that selects nothing. After a typing error, the user would believe that a table with
// secrets is left out. A table that has been dropped is known by its topic.
func (c *captureCommand) checkRemoved(ctx context.Context, topics []string) error {
	unknown := slices.DeleteFunc(slices.Clone(c.removed), func(s selector) bool {
		hasTopic := func(topic string) bool { return matchesWhole(s.topicExpression(c.config), topic) }
		wasRemoved := slices.ContainsFunc(splitList(c.existing[removedProperty]), s.isWrittenAs)
		return s.isPattern() || wasRemoved || slices.ContainsFunc(topics, hasTopic)
	})
	if len(unknown) == 0 {
		return nil
	}
	// Only the database knows a table without a topic, and the first validation has left out the removed tables.
	unfiltered := overridden(c.config, map[string]string{removedProperty: "", skipUnfitProperty: "true"})
	_, found, err := validateWith(ctx, c.worker, connectorFile{Name: c.name, Config: unfiltered}, true)
	if err != nil {
		return err
	}
	var faults []string
	for _, s := range unknown {
		if len(s.filter(found)) == 0 {
			faults = append(faults, fmt.Sprintf("--remove: %s is not a table of connector %s", s, c.name))
		}
	}
	return invalid(faults)
}

// topicNames lists the cluster's topics, if the source has or had removed tables.
func (c *captureCommand) topicNames(ctx context.Context) ([]string, error) {
	if c.existing[removedProperty]+c.config[removedProperty] == "" {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.connection.Timeout())
	defer cancel()
	topics, err := c.admin.ListTopics(ctx)
	return topics.Names(), err
}

// excludeRemoved makes a sink's config exclude the topics of the tables that are removed, and no others of the source.
func (c *captureCommand) excludeRemoved(sink map[string]string, topics []string) {
	withdrawPending(sink) // of an interrupted command; planStart decides again
	isCaptured := func(topic string) bool {
		return slices.ContainsFunc(c.found, func(t worker.CapturedTable) bool { return t.Topic == topic })
	}
	for _, topic := range spec.RenamedStarts(sink) {
		if isCaptured(topic) {
			includeTopic(sink, topic, spec.StartRenamed)
		}
	}
	excluded := splitList(sink[excludedTopicsProperty])
	reads := subscriptionOf(sink)
	for _, topic := range topics {
		if reads(topic) && c.isOfRemovedTable(topic) {
			excluded = append(excluded, topic)
		}
	}
	setList(sink, excludedTopicsProperty, slices.DeleteFunc(excluded, isCaptured))
}

func (c *captureCommand) isOfRemovedTable(topic string) bool {
	isRemovedNow := func(s selector) bool { return matchesWhole(s.topicExpression(c.config), topic) }
	// Of an earlier --remove, the config has only the expression for the table's name.
	table := strings.TrimPrefix(topic, c.config["topic.prefix"]+".")
	return slices.ContainsFunc(c.removed, isRemovedNow) || filterMatches(c.config[removedProperty], table)
}

// updateOtherSinks applies excludeRemoved to the source's sinks that the command does not name.
func (c *captureCommand) updateOtherSinks(ctx context.Context, topics []string) error {
	if topics == nil {
		return nil
	}
	configs, err := c.allConfigs(ctx)
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		isNamed := c.sink != nil && c.sink.name == name
		if isNamed || configs[name][copyOfProperty] != c.name {
			continue
		}
		config := maps.Clone(configs[name])
		c.excludeRemoved(config, topics)
		if err == nil && !maps.Equal(config, configs[name]) {
			err = c.updateOtherSink(ctx, name, configs[name], config)
		}
	}
	return err
}

// updateOtherSink also handles a table that is captured again, and that was removed before the sink was created.
func (c *captureCommand) updateOtherSink(ctx context.Context, name string, existing, config map[string]string) error {
	late, err := c.planStart(ctx, name, existing, config)
	if err == nil {
		err = c.store(ctx, name, existing, config, nil)
	}
	if err != nil {
		return err
	}
	return c.startLate(ctx, late)
}

func (c *captureCommand) printRemoved() {
	for _, s := range c.removed {
		if c.existing != nil && !slices.ContainsFunc(splitList(c.existing[removedProperty]), s.isWrittenAs) {
			fmt.Fprintf(c.h.Out, "removed %s; its topic, SQL table and copies stay, and no longer follow it\n",
				output.Escape(s.String()))
		}
	}
}
