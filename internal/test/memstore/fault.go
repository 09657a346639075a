package memstore

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"
)

// An Op is a set of kinds of call.
type Op uint8

// The kinds of call. They can be combined with |.
const (
	OpPut Op = 1 << iota
	OpGet
	OpStat
	OpList
	OpDelete
	OpAbort
)

// ErrDown is an error for a Rule: the store is unavailable.
var ErrDown = errors.New("the store is unavailable (injected fault)")

// A Rule makes attempts on a Memory fail or wait. Since a call is retried, it fails only if
// 1+Policy.Retries attempts do, or if Err is [objstore.Permanent].
type Rule struct {
	Op       Op     // 0 matches all
	Contains string // part of the key, or of the prefix of a listing
	After    int    // matching attempts that pass before the first fault
	Times    int    // attempts with the fault after that; 0 means no limit

	Delay time.Duration // latency
	Stall bool          // the attempt waits until the rule is removed or the attempt is canceled
	Err   error
	// LostReply lets a Put or Delete take effect at once; the fault hits its reply. Err defaults to ErrDown.
	LostReply bool
	// Late makes a Put or Delete fail, and take effect after this time. Err defaults to ErrDown.
	Late time.Duration
	// InBody moves the fault of a Get to the middle of its body.
	InBody bool
}

type activeRule struct {
	Rule
	seen    int
	removed chan struct{}
}

// Inject activates a rule, and returns an idempotent function that removes it. If several rules apply to an
// attempt, the latest wins.
func (m *Memory) Inject(rule Rule) (remove func()) {
	if rule.LostReply || rule.Late > 0 {
		rule.Err = cmp.Or(rule.Err, ErrDown)
	}
	active := &activeRule{Rule: rule, removed: make(chan struct{})}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rules = append(m.rules, active)
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if i := slices.Index(m.rules, active); i >= 0 {
			m.rules = slices.Delete(m.rules, i, i+1)
			close(active.removed)
		}
	}
}

// Down makes every call fail until up is called.
func (m *Memory) Down() (up func()) {
	return m.Inject(Rule{Err: ErrDown})
}

// Heal removes all rules.
func (m *Memory) Heal() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, rule := range m.rules {
		close(rule.removed)
	}
	m.rules = nil
}

// match counts an attempt, and returns the rule that applies to it, or nil.
func (m *Memory) match(op Op, keys ...string) *activeRule {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counts.add(op)
	for _, rule := range slices.Backward(m.rules) {
		named := slices.ContainsFunc(keys, func(key string) bool { return strings.Contains(key, rule.Contains) })
		if !named || rule.Op != 0 && rule.Op&op == 0 {
			continue
		}
		rule.seen++
		if rule.seen > rule.After && (rule.Times == 0 || rule.seen <= rule.After+rule.Times) {
			return rule
		}
	}
	return nil
}

func (c *Counts) add(op Op) {
	switch op {
	case OpPut:
		c.Puts++
	case OpGet:
		c.Gets++
	case OpStat:
		c.Stats++
	case OpList:
		c.Lists++
	case OpDelete:
		c.Deletes++
	case OpAbort:
		c.Aborts++
	}
}

// apply runs the effect of an attempt as the rule allows, and returns the attempt's error. r may be nil.
func (r *activeRule) apply(ctx context.Context, effect func()) error {
	if r == nil {
		effect()
		return nil
	}
	if r.Late > 0 {
		time.AfterFunc(r.Late, effect)
	} else if r.LostReply {
		effect()
	}
	if r.Delay > 0 {
		select {
		case <-time.After(r.Delay):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if r.Stall {
		select {
		case <-r.removed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if r.Err == nil {
		effect()
	}
	return r.Err
}
