package session

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/catalog"
)

// createInsert registers an INSERT with --follow, unless the same statement has already written to the target. A
// script that runs twice would otherwise double all rows.
func (c *call) createInsert(ctx context.Context, e catalog.Entry) error {
	found, err := c.readCatalog(ctx)
	if err != nil {
		return err
	}
	digest, err := c.insertDigest(ctx, e, found.Entries())
	if err != nil {
		return err
	}
	if found.WasInserted(digest) && c.mayHaveRecords(ctx, e.Table.Topic) {
		return sqlstate.Errorf(sqlstate.ObjectNotInPrerequisiteState,
			"this INSERT has been created before, and would write its rows to %s a second time; if SHOW QUERIES no "+
				"longer lists it, add a condition that skips these rows, such as one on _offset, or add "+
				"WHERE true to write them again", e.Table.Topic)
	}
	if err := c.register(ctx, e); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	if err := catalog.MarkInserted(ctx, c.Connect, digest); err != nil { // the query runs, so the statement has succeeded
		c.options.Warn(fmt.Sprintf("cannot record the statement, so a repetition of it will not be noticed: %v", err))
	}
	return nil
}

// insertDigest identifies the rows of an INSERT in its target. It changes if one of the topics is created again, or if
// a table is emptied.
func (c *call) insertDigest(ctx context.Context, e catalog.Entry, entries []catalog.Entry) (string, error) {
	ids, err := c.topicIDs(ctx, append([]string{e.Table.Topic}, e.Inputs...))
	if err != nil {
		return "", err
	}
	hash := sha256.New()
	_, _ = fmt.Fprintf(hash, "%q %x", strings.Fields(e.Text), ids) // fmt sorts a map by its keys
	for _, read := range e.Reads {
		_, _ = fmt.Fprintf(hash, " %s/%d", read.ID, read.Revision)
	}
	for _, table := range entries {
		if table.Kind == catalog.Table && table.Table.Topic == e.Table.Topic && table.Table.Start != nil {
			_, _ = fmt.Fprintf(hash, " %s/%d", table.ID, table.Revision)
		}
	}
	return fmt.Sprintf("%x", hash.Sum(nil)), nil
}

// mayHaveRecords is false only if a topic is known to be empty.
func (c *call) mayHaveRecords(ctx context.Context, topic string) (found bool) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	admin := kadm.NewClient(c.client)
	starts, startErr := admin.ListStartOffsets(ctx, topic)
	ends, endErr := admin.ListEndOffsets(ctx, topic)
	ends.Each(func(end kadm.ListedOffset) {
		start, _ := starts.Lookup(topic, end.Partition)
		found = found || end.Offset > start.Offset
	})
	return found || cmp.Or(startErr, endErr, starts.Error(), ends.Error()) != nil
}
