package task

import (
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/repair"
)

// A transform such as ExtractNewRecordState drops a truncate event, because the event has no row. A sink that keeps a
// copy of the table would then keep the truncated rows. So the pipeline of such a sink takes the event past the
// remaining transforms, which expect rows, and lets them choose only its topic. Other sinks, such as an archive, do not
// get the event.

// A truncationKeeper is a transform that drops truncate events only because they have no row.
type truncationKeeper interface {
	// KeepTruncation reports whether a record that Apply has dropped is a truncate event that a sink should get, and
	// then changes it to the form for the sink. The error is why a sink that takes the event must not apply it.
	KeepTruncation(r *connect.Record, topic string) (bool, error)
}

// A truncationTaker is a sink for which NeedsAllRows does not tell whether it handles the truncate events of a topic.
type truncationTaker interface {
	TakesTruncations(topic string) bool
}

// keepTruncation reports whether a sink gets a record although the step at an index has dropped it.
func (p *pipeline) keepTruncation(r *connect.Record, from *connect.Origin, index int) (bool, *RecordError) {
	dropping := &p.steps[index]
	keeper, canKeep := dropping.transform.(truncationKeeper)
	if from == nil || !canKeep {
		return false, nil
	}
	isTruncation, ambiguous := keeper.KeepTruncation(r, from.Topic)
	if !isTruncation {
		return false, nil
	}
	fail := func(err error) (bool, *RecordError) {
		return false, &RecordError{Stage: "TRANSFORMATION", Class: dropping.Transform.Class, Err: err}
	}
	if p.takesTruncations != nil {
		if takes, err := p.takesTruncations(from.Topic); err != nil {
			return fail(connect.Retriable{Err: err})
		} else if !takes {
			return false, nil
		}
	}
	if ambiguous != nil {
		return fail(ambiguous)
	}
	for i, s := range p.steps[index:] {
		if s.predicate != nil && s.predicate.Test(r) == s.Negate {
			continue
		}
		if router, isRouter := s.transform.(repair.ContentRouter); isRouter && router.RoutesByContent() {
			return fail(fmt.Errorf("the record is a truncate event, and transform %s spreads the rows of its table "+
				"over several targets; delete the rows there, and set transforms.%s.ottla.drop.truncations=true",
				s.Alias, dropping.Alias))
		}
		if i == 0 {
			continue
		}
		// A transform that needs a key or a column fails, and leaves the topic as it is.
		routed := *r
		if keep, err := s.transform.Apply(&routed, from); err == nil && !keep {
			return false, nil
		} else if err == nil {
			r.Topic = routed.Topic
		}
	}
	return true, nil
}

// takesTruncations reports whether the sink handles the truncate events of a topic.
func (s *sink) takesTruncations(topic string) (bool, error) {
	switch target := s.sink.(type) {
	case truncationTaker:
		return target.TakesTruncations(topic), nil
	case connect.TableSink:
		return target.NeedsAllRows(s.workCtx, topic)
	}
	return false, nil
}
