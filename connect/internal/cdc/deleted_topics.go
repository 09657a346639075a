package cdc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/repair"
)

// Say a user deletes the topic of a captured table. The table's next change creates the topic again with that one row,
// and the task would look healthy. So the task checks its topics' IDs periodically, and treats a missing topic or a new
// ID as the fault MissingRows. The IDs are in the offset, because the topic can be deleted while the task is stopped.

const (
	topicCheckInterval = 2 * time.Second
	// topicIDDigits is how many hexadecimal digits of a topic's random ID are stored in each offset.
	topicIDDigits = 8
)

// knownTopics are the topics that existed at the last check, up to maxStoredTables.
type knownTopics struct {
	Cluster string            `json:"cluster"`
	IDs     map[string]string `json:"ids"`
}

// next takes the result of repair.TopicFinder, and returns the new state and the topics that were deleted.
func (k knownTopics) next(cluster string, ids map[string]string) (next knownTopics, deleted []string) {
	next = knownTopics{Cluster: cluster, IDs: map[string]string{}}
	// In another cluster, such as a promoted standby, complete copies of the topics can have other IDs.
	if cluster == k.Cluster {
		maps.Copy(next.IDs, k.IDs)
	}
	for topic, id := range ids {
		id = id[:min(len(id), topicIDDigits)]
		if before, existed := next.IDs[topic]; existed && before != id {
			deleted = append(deleted, topic)
			delete(next.IDs, topic)
		}
		if id != "" && len(next.IDs) < maxStoredTables {
			next.IDs[topic] = id
		}
	}
	return next, deleted
}

// checkTopics adds a warning, and thus a repair, for each table whose topic was deleted.
func (r *Repairs) checkTopics(ctx context.Context, db Database) error {
	if _, ok := r.worker.(repair.TopicFinder); !ok || r.now().Before(r.nextTopicCheck) {
		return nil
	}
	topics := r.watchedTopics()
	if len(topics) == 0 {
		return nil
	}
	isFirstCheck := r.nextTopicCheck.IsZero()
	r.nextTopicCheck = r.now().Add(topicCheckInterval)
	cluster, ids, err := r.topicIDs(ctx, topics)
	if err != nil {
		r.log.Debug("cannot check whether a topic was deleted; retrying", "error", err)
		r.nextTopicCheck = r.now().Add(markBackoff)
		return ctx.Err()
	}
	next, deleted := r.state.Topics.next(cluster, ids)
	if maps.Equal(next.IDs, r.state.Topics.IDs) && (len(next.IDs) == 0 || cluster == r.state.Topics.Cluster) {
		return nil
	}
	r.endDeletedAliases(deleted)
	tables, err := r.warnOfDeletedTopics(ctx, db, deleted)
	if err != nil {
		return err
	}
	r.state.Topics = next
	r.changed()
	// The producer would also bring back the topic of a dropped table, with its next request for metadata.
	for _, topic := range deleted {
		if id, wasFollowed := r.ended.tables[topic]; wasFollowed && !slices.Contains(tables, id) {
			tables = append(tables, id)
		}
	}
	if len(tables) == 0 || isFirstCheck {
		return nil
	}
	// The running producer keeps the ID and the sequence numbers of the deleted topic, and would let the broker create
	// the topic with default configs. A new attempt has a new producer, and applies the topic.creation properties.
	if err := r.commit(ctx, db); err != nil {
		return err
	}
	return fmt.Errorf("the topic of %s was deleted; the task restarts with a new producer", someOf(tables))
}

// topicIDs is repair.TopicFinder.TopicIDs. It returns no IDs if the worker is no TopicFinder.
func (r *Repairs) topicIDs(ctx context.Context, topics []string) (cluster string, ids map[string]string, _ error) {
	if finder, ok := r.worker.(repair.TopicFinder); ok {
		return finder.TopicIDs(ctx, topics)
	}
	return "", nil, nil
}

// watchedTopics returns the known topics, and the topics of the tables that the task has seen since its start.
func (r *Repairs) watchedTopics() []string {
	topics := slices.Collect(maps.Keys(r.state.Topics.IDs))
	if len(topics) >= maxStoredTables {
		return topics
	}
	for id := range r.emitter.topics.claimed {
		if topic := r.copyTopic(id); topic != "" {
			topics = append(topics, topic)
		}
	}
	topics = slices.AppendSeq(topics, maps.Keys(r.ended.tables)) // includes new tables without rows
	slices.Sort(topics)
	return slices.Compact(topics)
}

// warnOfDeletedTopics returns the tables that have lost their rows with the topics. Deleting the topic of a table that
// was dropped or is no longer captured is no fault.
func (r *Repairs) warnOfDeletedTopics(ctx context.Context, db Database, deleted []string) (tables []TableID, _ error) {
	if len(deleted) == 0 {
		return nil, nil
	}
	captured, err := db.Tables(ctx)
	if err != nil {
		return nil, err
	}
	for _, id := range captured {
		topic := r.route(id).Topic
		if !slices.Contains(deleted, topic) || r.Skipped(id) {
			continue
		}
		message := fmt.Sprintf("topic %s was deleted, and with it the rows of %s", topic, id)
		if !r.emitter.Warnings.Tolerate(Warning{Fault: MissingRows, Table: id, Message: message}) {
			return nil, MissingRows.Stop(errors.New(message))
		}
		tables = append(tables, id)
	}
	return tables, nil
}
