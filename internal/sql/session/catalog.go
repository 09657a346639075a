package session

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/catalog"
)

// readCatalog returns the current catalog, which must exist, and warns if it may lack entries.
func (c *call) readCatalog(ctx context.Context) (found *catalog.Catalog, err error) {
	err = c.retry(ctx, func() error {
		found, err = catalog.Read(ctx, c.source())
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("cannot read the catalog of SQL views: %w", err)
	}
	if found.Gap != nil {
		c.warnOfLoss(found.Gap.Problem(), found.Gap.Remedy())
	}
	return found, nil
}

// readEntries is readCatalog for a caller that needs only the entries.
func (c *call) readEntries(ctx context.Context) ([]catalog.Entry, error) {
	found, err := c.readCatalog(ctx)
	if err != nil {
		return nil, err
	}
	return found.Entries(), nil
}

// listsCatalog reports whether the catalog is among the topics that the user may describe, and warns if it was deleted.
func (c *call) listsCatalog(ctx context.Context, topics []string) bool {
	if slices.Contains(topics, catalog.Topic) {
		return true
	}
	if slices.Contains(topics, catalog.ReportTopic) {
		if a, err := c.access(ctx, catalog.Topic); err == nil && a.read && !a.exists {
			c.warnIfDeleted(ctx)
		}
	}
	return false
}

// warnIfDeleted is for a call that has found that there is no catalog.
func (c *call) warnIfDeleted(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	if lost := catalog.Deleted(ctx, c.client); lost != nil {
		c.warnOfLoss(lost.Error(), "restore it with `ottla topic undelete "+catalog.Topic+"`, or create them again")
	}
}

// warnOfLoss is no error, because the user must be able to create the entries again. A query fails only if it reads a
// plain topic; see inputs.lost.
func (c *call) warnOfLoss(problem, remedy string) {
	c.lossWarning.Do(func() {
		c.catalogLoss = problem + "; " + remedy
		c.options.Warn(problem + "; views and declared tables may be lost; " + remedy)
	})
}

// prepareCatalog makes sure that the catalog can keep a new entry, and reports whether one of its topics was missing.
func (c *call) prepareCatalog(ctx context.Context) (created bool, _ error) {
	reports, err := c.access(ctx, catalog.ReportTopic)
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	var once sync.Once
	waiting := func(cause error) { once.Do(func() { c.options.Warn(cause.Error()) }) }
	if !reports.exists {
		err = catalog.CreateReports(ctx, c.client, waiting)
	}
	if err == nil {
		created, err = catalog.Prepare(ctx, c.client, c.Connect, waiting)
	}
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return false, sqlstate.Errorf(sqlstate.InsufficientPrivilege, "permission denied: creating views, persistent "+
			"queries and tables needs All on the topics and groups with the prefix %s, which includes %s",
			catalog.Topic, catalog.ReportTopic)
	}
	return created || !reports.exists, err
}

// write stores an entry or its tombstone, and returns the offset.
func (c *call) write(ctx context.Context, e catalog.Entry, remove bool) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	offset, err := catalog.Write(ctx, c.Connect, e, remove)
	c.hasWritten = c.hasWritten || err == nil
	if errclass.Denied(err) {
		return 0, errNotAdministrator
	}
	return offset, err
}
