package session

import (
	"context"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
)

// On Apache Kafka, a user with Read on one topic cannot even learn whether the cluster has a catalog, and mostly it has
// none. Such a user must be able to query a topic of events. So a query fails only if the topic looks like a table.

// addPossibleTables checks the topics of a user who can get neither their definitions nor their states.
func (c *call) addPossibleTables(ctx context.Context, topics []string, found *inputProblems) {
	for _, topic := range topics {
		if c.mayBeTable(ctx, topic) {
			found.addUnknown(sqlstate.InsufficientPrivilege,
				"cannot tell whether %s is a declared table, whose old versions and deletions would count as rows: "+
					"that needs Read on the topic %s, and on %s", topic, catalog.Topic, catalog.ReportTopic)
		} else {
			found.warnf("each record of %s is read as a row; finding declared tables needs Read on the topic %s",
				topic, catalog.Topic)
		}
	}
}

// mayBeTable reports whether a topic is known to be compacted, or its last records are like those of a keyed table.
func (c *call) mayBeTable(ctx context.Context, topic string) bool {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	// The query reports why a topic cannot be read, such as a missing right.
	if isLikeTable, _ := sql.HasRecordsOfTable(ctx, c.source(), topic); isLikeTable {
		return true
	}
	// Read does not include the right to see configs. Asking first keeps a denial out of the cluster's audit log.
	rights, _ := admin.ReadTopicRights(ctx, c.client, topic)
	if len(rights) != 1 || !rights[0].Allows(kmsg.ACLOperationDescribeConfigs) {
		return false
	}
	described, _ := kadm.NewClient(c.client).DescribeTopicConfigs(ctx, topic)
	return len(described) == 1 && slices.ContainsFunc(described[0].Configs, func(config kadm.Config) bool {
		return config.Key == "cleanup.policy" && strings.Contains(config.MaybeValue(), "compact")
	})
}
