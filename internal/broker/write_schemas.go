package broker

import (
	"ottla.dev/ottla/internal/broker/schemacheck"
	"ottla.dev/ottla/internal/kafka/batch"
)

// admitWithSchemas is the end of admit for a topic with schema validation. If a record has a schema ID that is not
// cached, it blocks for a lookup, so that no later batch of the connection overtakes this batch.
func (w *Write) admitWithSchemas(p *Partition, s *Settings, b batch.Batch, rules batch.Rules) error {
	rules.Schemas = w.Schemas.Rules(p.Topic.Name, s.ValidateKeys, s.ValidateValues, s.Subjects)
	err := w.validate(p, b, rules)
	if err == nil || schemacheck.Faults(err) == 0 {
		return err
	}
	// The replication of other producers' batches must not be deferred until this write returns.
	if w.More {
		p.batching.Add(-1)
		defer p.batching.Add(1)
	}
	err = w.Schemas.Recheck(err, func() error { return w.validate(p, b, rules) })

	// Say a batch was stored, its response was lost, and validation was turned on before the retry. The producer must
	// not learn that a stored batch has failed, and only the log can recognize the retry. An outage is no such fault: it
	// is returned at once, so that the connection records the gap before it starts the next batch.
	if schemacheck.Faults(err) != 0 && b.Producer().ID >= 0 {
		w.Append.Batch = b
		w.Append.Rejection = err
		return nil
	}
	return err
}
