package opensearch

import (
	"context"
	"errors"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/logical"
	"ottla.dev/ottla/internal/data/change"
)

// This file makes the action of a record, and first learns what that depends on from the record's index.

// errUndecided is the error of a tombstone if the config leaves open whether the index is a copy or an archive.
var errUndecided = errors.New("the record is a tombstone; set behavior.on.null.values=delete to delete its document, " +
	"or behavior.on.null.values=ignore to keep it")

func (s *sink) topic(r *connect.SinkRecord) (*topic, error) {
	if t := s.topics.Entries[r.Topic]; t != nil {
		return t, nil
	}
	settings, err := s.forTopic(r.Topic)
	if err != nil {
		return nil, err
	}
	t := &topic{topicSettings: settings, origin: r.Origin.Topic}
	t.origins = map[string]origin{}
	t.conversion = conversion{mode: s.cfg.String(logical.Property), ignoreSchema: t.ignoreSchema}
	t.useMappings(nil)
	s.topics.Put(r.Topic, t, 3*len(r.Topic))
	return t, nil
}

// useMappings makes the documents of a topic fit the mappings of its indexes.
func (t *topic) useMappings(mappings []object) {
	for _, mapping := range mappings {
		t.dates = t.dates.with(mapping)
	}
	t.conversion.mappings = mappings
	t.records = t.conversion.converter(false)
	t.envelopes = t.conversion.converter(true)
}

// prepare returns the action of a record, if it has one, and creates its index.
func (s *sink) prepare(ctx context.Context, r *connect.SinkRecord) (*action, error) {
	t, err := s.topic(r)
	if err != nil {
		return nil, s.bad.Fail(ctx, r, err)
	}
	if err := s.probe(ctx, r, t); err != nil {
		return nil, fmt.Errorf("cannot read the mapping of index %s: %w", t.index, err)
	}
	a, e, err := s.action(r, t)
	switch {
	case errors.As(err, new(errNotObject)):
		return nil, s.malformed(ctx, r, err)
	case errors.Is(err, errUndecided):
		return nil, s.bad.Fail(ctx, r, err)
	case err != nil && s.cfg.Bool("drop.invalid.message"):
		return nil, s.bad.Skip(ctx, r, err, true)
	case err != nil:
		return nil, s.bad.Fail(ctx, r,
			fmt.Errorf("invalid record: %w; to skip such records, set drop.invalid.message=true", err))
	case a == nil && e.op == change.Patch:
		s.skipPatch(r, t.index)
		return nil, nil
	case a == nil:
		return nil, nil
	}
	changed, err := s.prepareIndex(ctx, r, t, a, e)
	switch {
	case err != nil:
		return nil, err
	case changed:
		return s.prepare(ctx, r)
	case a.unique:
		s.checkCollision(r, t)
	}
	return a, nil
}

// prepareIndex creates the index of an action and its mapping. It reports whether the action must be made again, because
// the forms of its values or its generation were not known yet.
func (s *sink) prepareIndex(ctx context.Context, r *connect.SinkRecord, t *topic, a *action, e edit) (bool, error) {
	if !t.created {
		if err := s.create(ctx, t.index); err != nil {
			return false, fmt.Errorf("cannot prepare index %s: %w", t.index, err)
		}
		t.created = true
	}
	hasStruct := e.op == change.Upsert && e.schema != nil && e.schema.Type == connect.TypeStruct
	if !t.mapped && hasStruct && (!t.ignoreSchema || a.record != r) {
		mappings, err := s.mappingsFor(ctx, r, t, e.schema != a.record.ValueSchema)
		if err != nil {
			return false, err
		}
		t.useMappings(mappings)
		t.mapped = true
		return true, nil
	}
	if t.hasNumerics && !t.knowsMappings {
		mappings, err := s.existingMappings(ctx, t)
		t.useMappings(mappings)
		t.knowsMappings = err == nil
		return true, err
	}
	isDynamic := !t.mapped || t.ignoreSchema
	if isDynamic && !t.hasDoubles && e.op == change.Upsert && t.conversion.mode != logical.Off {
		if err := s.preferDoubles(ctx, t.index, t.probed || isDocumentKey(r.Key)); err != nil {
			return false, fmt.Errorf("cannot prepare the mapping of index %s: %w", t.index, err)
		}
		t.hasDoubles = true
	}
	if a.unique || a.usesGTE {
		return s.checkOrigin(ctx, r, t, false)
	}
	return false, nil
}

// mappingsFor returns the mappings of a topic's indexes. Unless the schema is ignored, it creates a missing one.
func (s *sink) mappingsFor(ctx context.Context, r *connect.SinkRecord, t *topic, isEnvelope bool) ([]object, error) {
	if t.ignoreSchema {
		return s.existingMappings(ctx, t)
	}
	schema := r.ValueSchema
	if isEnvelope {
		schema = schema.Fields[schema.Index("after")].Schema
	}
	mappings, err := s.createMapping(ctx, t.index, schema, mapper{
		compact: s.cfg.Bool("compact.map.entries"),
		// A migration can widen a column, but a mapping never changes. Other records keep the Java connector's types.
		widens:    isEnvelope,
		tolerates: t.conversion.mode != logical.Off,
		converts:  func(kind logical.Kind) bool { return t.conversion.wants(kind, isEnvelope) },
	})
	if err != nil {
		return nil, fmt.Errorf(
			"cannot create the mapping of index %s: %w; create one yourself, or set schema.ignore=true", t.index, err)
	}
	return mappings, nil
}

// existingMappings returns none if the user may not read them, which a sink that creates no mapping does not require.
func (s *sink) existingMappings(ctx context.Context, t *topic) ([]object, error) {
	mappings, _, err := s.readMappings(ctx, t.index)
	if err != nil && !errors.As(err, new(refusal)) {
		return nil, fmt.Errorf("cannot read the mapping of index %s: %w", t.index, err)
	}
	return mappings, nil
}

// withNumerics applies conversion.withNumerics to a record without a schema.
func (t *topic) withNumerics(r *connect.SinkRecord) *connect.SinkRecord {
	converted := t.conversion.withNumerics(r.Value)
	if converted == nil {
		return r
	}
	if fields := scan(r.Value); !fields.IsEnvelope() {
		return r
	}
	t.hasNumerics = true
	r = new(*r)
	r.Value = converted
	return r
}

// checkCollision warns of two topics that have one name in the IDs of an index. See origin.Named.
func (s *sink) checkCollision(r *connect.SinkRecord, t *topic) {
	if t.origin == r.Origin.Topic || t.collides || t.origins[t.origin].Named || t.origins[r.Origin.Topic].Named {
		return
	}
	t.collides = true
	s.losses.Report(r, lossCollision, fmt.Sprintf(
		"topics %s and %s are both renamed to %s, so records with the same partition and offset get the same "+
			"document ID and only one is kept; use keys as IDs, or map the topics to the index instead of renaming them",
		t.origin, r.Origin.Topic, r.Topic))
}

// probe finds out, at the first envelope of a topic, whether its index has been storing envelopes.
func (s *sink) probe(ctx context.Context, r *connect.SinkRecord, t *topic) (err error) {
	if t.probed || !s.mayApply(&t.topicSettings) {
		return nil
	}
	if fields := scan(r.Value); fields.IsEnvelope() {
		if s.cfg.String(changeProperty) == changeAuto {
			t.stores, err = s.hasEnvelopes(ctx, t.index)
		}
		t.probed = err == nil
	}
	return err
}

// action returns the meaning of a record, and its action if it has one. The action has the converted record.
func (s *sink) action(r *connect.SinkRecord, t *topic) (_ *action, e edit, err error) {
	applies := s.mayApply(&t.topicSettings) && !t.stores
	converter := t.records
	if applies && t.probed && r.ValueSchema != nil {
		if fields := scan(r.Value); fields.IsEnvelope() {
			converter = t.envelopes
		}
	}
	if r, err = converter.Record(r); err != nil {
		return nil, e, err
	}
	if applies && t.probed && r.ValueSchema == nil {
		r = t.withNumerics(r)
	}
	if applies {
		e, err = s.interpret(r)
	} else {
		e, err = s.verbatim(r)
	}
	if r.Value == nil && r.Key != nil && t.id == idKey && !s.stream && !s.cfg.IsSet(nullProperty) {
		switch {
		case applies && t.probed: // it follows a delete event
			e = edit{op: change.Delete, key: rowID(r.Key)}
			err = nil
		case e.op == change.None && !s.ignoresTombstones:
			err = errUndecided
		}
	}
	isUntyped := e.schema == nil || e.schema.Type == connect.TypeString
	if err == nil && e.op == change.Upsert && t.id == idKey && isUntyped {
		e.schema = nil
		e.value, err = sourceDocument(r.Key, e.value)
	}
	switch {
	case err != nil, e.op == change.None, e.op == change.Delete && t.id != idKey:
		return nil, e, err
	case e.op == change.Patch && (e.value == nil || s.routeByField != nil):
		return nil, e, nil
	case e.op == change.Truncate && s.versionHeader != "": // the event has no such header
		return &action{record: r, document: document{index: t.index}, op: opTruncate}, e, nil
	}
	a, err := s.builder.build(r, e, &t.topicSettings)
	return a, e, err
}
