package sink

import (
	"context"

	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/verify"
	rowchange "ottla.dev/ottla/internal/data/change"
)

// After the source's primary key has changed from id to (id, name), the topic still has records with the old key, which
// `ottla connect verify` cannot match with the rows of the copy. Ignoring them could hide rows that the source has not
// yet sent with the new key. So they go into a separate history, verifiedTable.former, and the table is compared only once
// the source has deleted all old keys.

// addFormer adds a change to the history of former keys if it writes a row with such a key, or may remove such a row.
// Every delete is added, because a delete's schema does not always show which key it has.
func (v *verification) addFormer(l *recordLayout, c verify.Change) error {
	// former is nil until a record has had another key than the table, which l.otherKey reports for this record.
	if l.copy.former == nil || (c.Op == rowchange.Upsert && !l.otherKey) {
		return nil
	}
	l.copy.addTopic(c.Record.Origin.Topic)
	// Only the existence of the rows matters. Their keys include the field names, because there can be several former
	// keys.
	c.Key = nil
	c.Row = nil
	for _, f := range c.ID {
		c.Key = appendKeyPart(appendKeyPart(c.Key, f.Name, false), convert.ToString(f.Value), false)
	}
	return l.copy.former.Add(&c)
}

// hasFormerRows reports whether the topics have a row whose key is not the table's.
func (c *verifiedTable) hasFormerRows(ctx context.Context) (found bool, err error) {
	if c.former == nil {
		return false, nil
	}
	// Versions yields the last change of each key, so an upsert is a row that the source has not deleted.
	err = c.former.Versions(ctx, "checking the former keys of "+c.id.String(), func(version *verify.Version) error {
		found = found || version.Op == rowchange.Upsert
		return nil
	})
	return found, err
}
