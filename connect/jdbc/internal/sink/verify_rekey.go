package sink

import (
	"context"

	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/verify"
	rowchange "ottla.dev/ottla/internal/data/change"
)

// After a change of the source's primary key, a topic has rows whose key is not their replica's. They have a history of
// their own, and the table can be compared once the source has deleted all of them.

// addFormer adds a change to that history if it is such a row, or may remove one.
func (v *verification) addFormer(l *recordLayout, c verify.Change) error {
	if l.copy.former == nil || (c.Op == rowchange.Upsert && !l.otherKey) {
		return nil
	}
	l.copy.addTopic(c.Record.Origin.Topic)
	c.Key = nil
	c.Row = nil
	for _, f := range c.ID {
		c.Key = appendKeyPart(appendKeyPart(c.Key, f.Name, false), convert.ToString(f.Value), false)
	}
	return l.copy.former.Add(&c)
}

// hasFormerRows reports whether the topics have a row whose key is not the table's.
func (c *tableCopy) hasFormerRows(ctx context.Context) (found bool, err error) {
	if c.former == nil {
		return false, nil
	}
	err = c.former.Versions(ctx, "checking the former keys of "+c.id.String(), func(version *verify.Version) error {
		found = found || version.Op == rowchange.Upsert
		return nil
	})
	return found, err
}
