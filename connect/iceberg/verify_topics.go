package iceberg

import (
	"cmp"
	"context"
	"slices"

	"ottla.dev/ottla/connect"
)

// `ottla connect verify` reports by table. In the copy of a database, a topic whose table was never created or cannot
// be opened would then be absent from the report, and the copy would look complete. The functions here give every
// subscribed topic a result. Its Limits are the reasons why the comparison is not conclusive.

// topicsOf returns the subscribed topics that belong to a table.
func (v *verification) topicsOf(c *verifiedTable, subscribed []string) []string {
	// The copy of an empty source table has no records or offsets, and names its topic in a property.
	createdFor := v.originTopic(c.table.meta)
	return slices.DeleteFunc(slices.Clone(subscribed), func(topic string) bool {
		isRouted := topic == createdFor || slices.Contains(c.topics, topic) || c.table.hasReceived(topic)
		// Without routing, every table gets every topic.
		return !isRouted && !v.router.broadcasts()
	})
}

// limitsOfEmpty returns why topics in which no row was found may still have had rows.
func (v *verification) limitsOfEmpty(topics []string) (limits []string) {
	if expired := v.run.ExpiredTopics(topics); expired != "" {
		limits = append(limits, expired)
	}
	for _, topic := range topics {
		limits = append(limits, v.run.Unread(topic)...)
	}
	return limits
}

// accountForTopics adds the topics of a database that have no table, and the errors of single topics.
func (v *verification) accountForTopics(
	ctx context.Context, results []connect.Comparison, subscribed []string,
) []connect.Comparison {
	// Only the copy of a database promises a table for each topic.
	if v.database == nil {
		return results
	}
	for _, topic := range subscribed {
		hasTopic := func(c connect.Comparison) bool { return slices.Contains(c.Topics, topic) }
		if !slices.ContainsFunc(results, hasTopic) {
			topics := []string{topic}
			results = append(results, connect.Comparison{Table: topic, Topics: topics, Limits: v.limitsOfEmpty(topics)})
		}
		// A table that could not be opened has caused no error yet if its topic has no records, so try it again.
		err := cmp.Or(v.failed[topic], v.retryUnopened(ctx, topic))
		for i, c := range results {
			if err != nil && hasTopic(c) {
				// Drop the counts, because they would cover only a part of the topic.
				results[i] = connect.Comparison{Table: c.Table, Topics: c.Topics, Limits: []string{err.Error()}}
			}
		}
	}
	return results
}
