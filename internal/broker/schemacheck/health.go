package schemacheck

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
)

// MaintainInterval is the pause between two calls of Maintain.
const MaintainInterval = 15 * time.Second

// Maintain drops the subjects that no topic needs, and reads the old and the failed subjects again. It also probes the
// registry, so that an outage is reported before a producer needs a new ID. Without a validating topic it does no I/O.
func (c *Checker) Maintain() {
	needed := make(map[config.SchemaRule]bool)
	if c.cfg.Enabled() {
		for _, rule := range c.cfg.Rules() {
			needed[rule] = true
		}
	}
	c.mu.Lock()
	maps.DeleteFunc(c.subjects, func(rule config.SchemaRule, _ *subject) bool { return !needed[rule] })
	c.mu.Unlock()
	if len(needed) == 0 {
		c.probed.Store(nil)
		return
	}
	err := c.registry.Load().probe(c.ctx)
	c.probed.Store(&err)
	if err != nil {
		return
	}
	for _, s := range c.cached() {
		if latest := s.latest.Load(); latest.err != nil || time.Since(latest.loaded) >= maxAge {
			<-c.refresh(s) // one subject at a time, to spare the registry
		}
	}
}

// cached returns the subjects, sorted by name.
func (c *Checker) cached() []*subject {
	c.mu.RLock()
	defer c.mu.RUnlock()
	byName := func(a, b *subject) int { return strings.Compare(a.name, b.name) }
	return slices.SortedFunc(maps.Values(c.subjects), byName)
}

// Parts describes schema validation for the node's health, if a topic validates. It does no I/O.
func (c *Checker) Parts() []condition.Part {
	needed := c.cfg.Rules()
	if len(needed) == 0 {
		return nil
	}
	part := condition.Part{Kind: condition.Service, Name: "schema-validation", State: condition.Idle}
	if !c.cfg.Enabled() {
		part.State = condition.Degraded
		part.Cause = "topics have schema validation, but enable_schema_id_validation=none accepts every record"
		part.Fix = "remove that property, or turn off the validation of the topics"
		return []condition.Part{part}
	}
	var problem error
	if probed := c.probed.Load(); probed != nil {
		part.State = condition.Working
		problem = *probed
	}
	if problem != nil {
		part.State = condition.Degraded // no producer is known to be affected yet
	}
	for _, s := range c.cached() {
		if err := s.latest.Load().err; err != nil && slices.Contains(needed, s.rule) {
			part.State = condition.Failed
			problem = err
			break
		}
	}
	if problem != nil {
		part.PublicCause = "validating topics accept only cached schema IDs"
		part.Cause = part.PublicCause + ": " + problem.Error()
		part.Fix = "start the schema registry, or correct the broker's confluent.* properties; producers retry meanwhile"
	}
	if errors.Is(problem, errNoRegistry) {
		part.Fix = "restart the broker with one of these properties, or turn off the validation of the topics"
	}
	return []condition.Part{part}
}
